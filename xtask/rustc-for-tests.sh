#!/bin/sh
# Cargo calls this with rustc's command line when `cargo xtask` builds the tests. It does what a profile cannot.

# A first build has nothing to reuse. A crate compiles up to a third faster as one codegen unit than incrementally.
# Cargo does not see these flags, so it does not rebuild the crate next time.
if [ -n "${RINGFORT_FIRST_BUILD:-}" ]; then
    for argument; do
        shift
        case $argument in incremental=*) argument=codegen-units=1 ;; esac
        set -- "$@" "$argument"
    done
    set -- "$@" -C codegen-units=1
fi

# A crate's unit tests are the whole crate once more, and optimising that takes minutes to save seconds. The simulation
# is the exception: it computes.
case " $* " in
*" --crate-name sim "*) exec "$@" ;;
*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
