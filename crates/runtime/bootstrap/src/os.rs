//! The calls that differ between operating systems.
//!
//! `linux` uses the system calls of Linux, `/proc` and `/sys`. `portable` has the same functions
//! for macOS, where kvfs runs for development. Each of them does the same work in a slower way,
//! skips an optimization, or reports that the system lacks the feature.
//!
//! The cargo feature `portable` selects that module on Linux too. `cargo xtask portable` tests it
//! in this way.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;
mod syncs;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
pub use syncs::{sync_all, sync_data};

/// Whether this build uses the portable module. It then cannot sync a whole file system, change its
/// user or create namespaces, and must expect file names that ignore case.
pub const IS_PORTABLE: bool = cfg!(any(not(target_os = "linux"), feature = "portable"));
