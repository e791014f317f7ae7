//! Repair without an operator.
//!
//! Nodes, disks, files and coordinators fail while objects are written. The store must repair
//! everything by itself, and never say that it is safe when it is not. `kvfs fsck`, which shares no
//! code with the repairs, compares all records with all files.

mod fleet;
mod flips;
mod lost_coordinator;
mod rebuild;
mod scale;
mod status_matches_fsck;
