//! The sentences that are part of a format: those in stored rows and files, and those that release
//! 0.9.0 sends or searches during an upgrade.
//!
//! This is the only module that looks inside a message of kvfs. Its readers turn a sentence into a
//! value, and all other code decides by that value.
//!
//! The words of its writers must not change. The members of a group compare the hashes of their
//! rows, so a log entry must write the same bytes in every release. For the same reason, these
//! sentences still name commands, which the lower crates otherwise leave to their callers.

mod addresses;
mod advice;
mod hold;
mod losses;
pub mod refusals;
pub mod regression;
mod silent_nodes;
mod tls;

pub use addresses::{name_disks, source_failure_sentence};
pub use advice::{node_error_for_servers, regression_without_advice, waits_for_new_disks};
pub(crate) use hold::optional_hold;
pub use hold::{StoredHold, hold_sentence, hold_sentence_after_data_restore, parse_hold};
pub use losses::neutral_loss_cause;
pub use silent_nodes::{is_about_node, silent_node_sentence};
pub use tls::TlsProblem;
