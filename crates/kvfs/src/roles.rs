//! `kvfs up` and the separate roles `dn`, `coord` and `edge`. They also accept the command lines
//! and variables of the older Go program of the same name.
//!
//! The end-to-end tests `roles`, `processes` and `first_steps::go_version` cover these commands.

pub mod certs;
pub mod config;
mod go_settings;
pub mod processes;
pub mod up;
