//! `kvfs backup`: a copy of a whole store at another site (ADR 175).
//!
//! Chunks never change, and the backups of the metadata are chunks too. So a *point*, a moment that
//! can be restored, is only a reference to one such backup. Everything else is in *packs*.
//!
//! | Module | Job |
//! |---|---|
//! | `format`, `keys` | the files of a target; see `docs/internals/backup-format.md` |
//! | `packs`, `repository` | what a target contains |
//! | `round` | pulls one point |
//! | `check`, `prune` | verify a target, and delete what has expired |
//! | `runner` | decides when each of these is due |
//! | `restore`, `fill` | bring back the metadata, and then the chunks |

mod check;
mod context;
mod fill;
mod format;
mod index;
mod keys;
mod packs;
mod prune;
mod repository;
mod restore;
mod round;
mod runner;
mod source;
mod target;

pub use check::{Checked, Depth, check};
pub use context::Context;
pub use fill::{Filled, fill};
pub use format::{Name, Point};
pub use keys::KEYS;
pub use prune::Pruned;
pub use repository::Repository;
pub use restore::{Restored, restore};
pub use round::Pulled;
pub use runner::{Options, Outcome, Runner};
pub use source::Store;
pub use target::{Directory, Target};
