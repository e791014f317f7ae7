//! Makes a bucket equal to one in another S3 store.
//!
//! There is no list of what was copied, and no clock decides anything. Each copy has a *source
//! mark*, which names the version that it was made from. A round lists both buckets side by side,
//! and compares the versions of each key with these marks (`plan`). So a transfer can be killed and
//! repeated at any time, while clients write on both sides:
//!
//! - A version of the source without a marked copy is missing, and is copied.
//! - A marked copy whose version is gone from the source is surplus. It is deleted on request.
//! - A version in the target without a mark was written by a client. It is kept, and reported.
//!
//! Rounds repeat until one changes nothing. [`Report::is_equal`] describes that last round.
//!
//! A *lazy* import creates the same versions without their bytes (`lazy`), and records what it has
//! taken over ([`originals`]), so that the store can fetch the bytes and free the source later.
//!
//! Cost: a round lists both buckets, and holds one page of each. If the source's list lacks tags
//! and locks, they are requested separately for each version.
//!
//! [`copier`] has the parts of a mirror that the crate `replication` uses as well.
//! [`files`] uses the same lists, retries and multipart uploads for local directories.
//! [`equality`] decides when two settings of a bucket are equal.
//! [`source`] is the client with which a gateway reads and frees the source of a move.

mod both_lists;
mod bucket;
mod content;
pub mod copier;
mod deletions;
mod encryption;
mod encryption_choice;
pub mod equality;
mod error;
pub mod files;
mod headers;
mod interrupted;
mod job;
mod key;
mod labels;
mod lazy;
mod listing;
mod mirror;
pub mod originals;
mod parts;
mod plan;
mod properties;
mod property_requests;
mod remedy;
pub mod remote;
mod report;
mod settings;
pub mod source;
pub mod stamp;
mod surplus;
mod survey;
mod unfinished;

pub use bucket::{buckets, count, dated_buckets, transfer};
pub use deletions::{Deletions, mass_deletion};
pub use error::{Result, TransferError};
pub use job::{Options, SkipSyntax, Skipped, Transfer};
pub use listing::UNNAMED;
pub use mirror::{Mirror, MirrorOptions, Round};
pub use parts::Written;
pub use report::{Amount, Report, Tally};
pub use surplus::surplus_buckets;
pub use survey::{Beginning, Surveyed, read_beginning, survey};
