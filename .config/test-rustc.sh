#!/bin/sh
# Compiles a crate of this workspace for `cargo xtask test`. Clippy is the compiler, so that the
# code needs no second pass. A profile cannot hold the flags below, because they are only for some
# targets of a package. Cargo does not notice a change of this file, so run `cargo clean` after one.

case " $* " in
*" --test "*)
    # A binary with unit tests compiles its crate a second time. Optimizing that copy only pays for
    # tests that compute a lot. The last level on the command line counts.
    case "${CARGO_PKG_NAME-}/${CARGO_CRATE_NAME-}" in
    dn/dn | domain/* | erasure/* | lanes/* | meta/it) ;;
    *) set -- "$@" -C opt-level=0 ;;
    esac
    ;;
*" --crate-name kvfs "*)
    # The tests start this binary thousands of times. At a fixed address, it starts sooner, because
    # the loader does not have to adjust its pointers.
    set -- "$@" -C relocation-model=static
    ;;
esac
exec clippy-driver "$@"
