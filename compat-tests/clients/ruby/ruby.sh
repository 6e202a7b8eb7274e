#!/bin/sh
# Runs the Ruby that `cargo xtask install clients` has unpacked beside this file's copy, with its own C library and gems.
set -eu
usr="$(dirname "$0")/root/usr"
libraries=$(dirname "$usr"/lib/*/libc.so.6)
joined() { (IFS=:; echo "$*"); }
RUBYLIB=$(joined "$usr"/lib/ruby/vendor_ruby "$usr"/lib/ruby/[0-9]* "$libraries"/ruby/[0-9]*)
GEM_PATH=$(joined "$usr"/lib/ruby/gems/* "$usr"/share/rubygems-integration/* "$libraries"/rubygems-integration/*)
export RUBYLIB GEM_PATH
exec "$libraries"/ld-linux-*.so.* --library-path "$libraries" "$usr/bin/ruby" "$@"
