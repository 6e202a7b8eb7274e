#!/bin/sh
# Cargo calls this with rustc's command line when `cargo xtask` builds the tests.
#
# A crate's unit tests are the whole crate once more, and optimising that takes minutes to save seconds. A profile
# cannot tell them from the library, which the programs need optimised. The simulation is the exception: it computes.
case " $* " in
*" --crate-name sim "*) exec "$@" ;;
*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
