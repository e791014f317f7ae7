//! An empty crate in the place of `chrono-tz`.
//!
//! Openraft depends on it through `display-more`, which never uses it. Its build script needs a
//! second build of `regex` and seven other crates. If a later version uses it, the build fails.
