//! The places from which new metadata comes. Each supplies a [`Candidate`](crate::Candidate).
//!
//! | Source | Modules |
//! |---|---|
//! | the disks | `survey` finds them, `backups` and `log_replicas` read them, `proof` judges them |
//! | a survivor | `candidate` copies its tables, and `choice` compares them with the disks |
//! | a restore point | `restore_point` has the traits that the crate `offsite` implements |
//! | a file | `file` |

pub mod backups;
pub mod candidate;
pub mod changes;
pub mod choice;
mod divergence;
pub mod file;
pub mod file_blocks;
mod kind;
mod log_replicas;
pub mod proof;
pub mod restore_point;
pub mod survey;

pub use kind::Source;
