//! The commands for objects, which use the native API.

pub(crate) mod cp;
mod files;
pub(crate) mod get;
pub(crate) mod ls;
pub(crate) mod put;
pub(crate) mod rm;
pub(crate) mod sign;
pub(crate) mod stat;
pub mod target;
