//! The commands for objects.

pub(crate) mod api;
mod attributes;
mod copying;
pub(crate) mod cp;
pub(crate) mod du;
mod files;
mod filters;
pub(crate) mod get;
pub(crate) mod ls;
pub(crate) mod put;
mod ranking;
pub(crate) mod removal;
mod results;
pub(crate) mod rm;
pub(crate) mod rows;
mod search;
pub(crate) mod share;
pub(crate) mod sides;
pub(crate) mod sign;
pub(crate) mod stat;
pub(crate) mod tag;
pub mod target;
mod upload_api;
