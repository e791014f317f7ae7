//! What identifies a server and its disks from one start to the next: `server.toml`, the labels on
//! the disks, and the cluster secret.

pub mod disk_labels;
pub mod inspection;
pub mod keys;
pub mod server_file;
