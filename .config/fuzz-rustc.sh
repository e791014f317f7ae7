#!/bin/sh
# The RUSTC_WRAPPER of `cargo xtask fuzz`, because stable cargo has no flags for single packages.
# Cargo does not notice a change of this file, so remove target/fuzz/debug after one.

# The last level on the command line counts. Optimizing more takes longer than it saves.
case "${CARGO_PKG_NAME-}" in
base64 | bytes | memchr | quick-xml | sha1 | sha2) level=1 ;;
*) level=0 ;;
esac

# The fuzzer reads all counters after each input. So only the crates under test get them, and the
# libraries that parse for them.
case "${CARGO_PKG_NAME-} $* " in
"admin-api "* | "api "* | "domain "* | "iam "* | "quick-xml "* | "s3 "* | "s3-wire "* | *" --test "*)
    set -- "$@" -Cpasses=sancov-module \
        -Cllvm-args=-sanitizer-coverage-level=3 \
        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
        -Cllvm-args=-sanitizer-coverage-pc-table \
        -Cllvm-args=-sanitizer-coverage-trace-compares
    ;;
esac
exec "$@" "-Copt-level=$level"
