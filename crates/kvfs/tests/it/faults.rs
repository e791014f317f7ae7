//! Operational faults that once lost data or stopped the store.
//!
//! Each test is an ordinary event, such as a restored disk image, a swapped address or a slow
//! client. It checks that acknowledged objects survive and that the rest of the store still works.

mod adopted_directory;
mod bad_entry;
mod bytes_read;
mod connection_limit;
mod dead_disk;
pub mod full_file_system;
mod hanging_node;
mod hung_leader;
mod open_files;
mod redundancy;
mod restored_metadata;
mod rolled_back_coordinator;
mod slow_names;
mod swapped_addresses;
