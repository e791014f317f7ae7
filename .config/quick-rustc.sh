#!/bin/sh
# Compiles a crate of this workspace for `cargo xtask quick`. With many small units, an edit
# compiles only the few that it changes.
exec "$@" -C codegen-units=256 -C incremental="$QUICK_CACHE"
