//! Copies between local directories and folders (key prefixes) of one kvfs store, for `cp`, `sync`,
//! `mv`, `put` and `get`.
//!
//! A [`Plan`] lists both sides to their end before anything changes. A file counts as equal to an
//! object if their sizes and ETags match. Timestamps are not compared. Equal files are skipped by
//! default, so repeating an interrupted copy continues it.
//!
//! **Guarantees:** no key leads to a path outside of the directory (see `directory`). Nothing is
//! deleted unless the whole source was listed. The directories in which a kvfs server keeps its
//! data are never entered. Each entry that is left out is reported, unless a filter excludes it.
//!
//! Cost: both lists are in memory. A file that has the same size as its object is read, to compute
//! its ETag.

mod description;
mod directory;
mod etag;
mod filter;
mod new_file;
mod objects;
mod plan;
mod proof;
mod report;
mod run;
mod side;
mod source_file;
mod spelling;
mod store;
mod upload;
mod walk;
mod warnings;

pub use crate::labels::Labels;
pub use crate::parts::is_md5;
pub use crate::unfinished::{Unfinished, clean_up};
pub use description::{Description, Likeness};
pub use directory::Directory;
pub use etag::has_etag;
pub use filter::Filter;
pub use new_file::NewFile;
pub use objects::{Listed, Objects};
pub use plan::{Plan, Rules};
pub use report::CopyReport;
pub use run::{CopyOptions, S3Uploads, Step};
pub use side::{Location, Side};
pub use source_file::SourceFile;
pub use store::Store;
pub use upload::Uploader;

use crate::error::{Result, TransferError};

/// Maximum number of files or objects on one side of a copy. Each takes about 400 bytes.
const MAX_ENTRIES: usize = 10_000_000;

/// A file or an object in a list.
#[derive(Clone, Default)]
struct Entry {
    bytes: u64,
    /// Empty for a file.
    etag: String,
}

/// The contents of a directory or a folder, by their names below it.
#[derive(Default)]
struct Contents {
    entries: std::collections::BTreeMap<Vec<u8>, Entry>,
    /// The entries that are not copied, each with the reason: links, devices, pipes, and the data
    /// directories of a kvfs server.
    skipped: std::collections::BTreeMap<Vec<u8>, &'static str>,
    /// The empty directories, with a slash at the end.
    empty: Vec<Vec<u8>>,
    /// The errors that have left this list incomplete.
    problems: Vec<String>,
}

impl Contents {
    fn check_size(&self) -> Result<()> {
        if self.entries.len() + self.skipped.len() + self.empty.len() + self.problems.len()
            > MAX_ENTRIES
        {
            return Err(TransferError::Invalid(format!(
                "one side has more than {MAX_ENTRIES} files; copy its folders one by one"
            )));
        }
        Ok(())
    }
}

/// Runs work with files outside of the runtime's threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(std::io::Error::from)?
}
