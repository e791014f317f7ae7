//! The disks of a running server: what is at their paths, and their entries in the registry.
//!
//! Each disk has a [`watcher`], which lets go of the disk and opens the next one at its path.

pub mod attachment;
pub mod drives;
pub mod minio_drives;
pub mod mounts;
pub mod redundancy;
pub mod registration;
pub mod slot_states;
pub mod watcher;
