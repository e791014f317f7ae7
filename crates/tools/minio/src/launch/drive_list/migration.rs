//! Keeps the directories and the protocol of a store that release 0.6 has created.
//!
//! kvfs 0.6 preferred the command line to the variables, did not know `MINIO_ARGS`, and padded
//! ranges in another way. A store must never change its directories because of an upgrade, so both
//! readings are computed, and an existing store decides between them.

use super::{COMMAND, DriveList, IMAGE, OWN, Sources, has_current_rules, has_store, is_marked};
use crate::launch::disks::Disks;
use crate::launch::ranges::Padding;

/// The order of the sources in kvfs 0.6.
const FORMER_ORDER: [&str; 5] = [COMMAND, OWN, "MINIO_VOLUMES", "MINIO_DATA_DIR", IMAGE];

/// Returns the list of the former reading, if the store is there and not in the `current` list.
pub(super) fn former_list(sources: &Sources, current: Option<&DriveList>) -> Option<DriveList> {
    let former = sources.first_of(&FORMER_ORDER, Padding::ToFirst).ok()?;
    let is_current = |current: &DriveList| {
        current.drives == former.drives
            || (current.any_directory(has_store) && current.any_directory(is_marked))
    };
    (former.any_directory(has_store) && !current.is_some_and(is_current)).then_some(former)
}

/// Expands `patterns` with the former padding, if release 0.6 has created a store there.
pub fn former_drives(source: &'static str, patterns: &[String]) -> Option<Vec<String>> {
    let former = DriveList::new(source, patterns.to_vec(), Padding::ToFirst).ok()?;
    (former.any_directory(has_store) && !former.any_directory(is_marked)).then_some(former.drives)
}

/// Returns whether the clients of a store may rely on plain HTTP. Without a certificate, kvfs 0.6
/// served plain HTTP even if the URLs of the drives began with `https://`.
pub(in crate::launch) fn may_rely_on_plain_http(disks: &Disks) -> bool {
    !has_current_rules(disks)
}
