//! The first minutes of a user: settings, and habits from the Go version.

mod go_version;
pub mod sandbox;
mod settings;
