//! Compares the space that a data restore needs with the free space of the store's disks.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::endpoints::STATUS;
use admin_api::recovery::offsite::SpaceNeeded;
use admin_api::status::ClusterStatus;
use anyhow::{Result, bail};
use bootstrap::sizes::human;
use client::backups::StoreClient;
use domain::view::Health;
use tokio::time::Instant;

use super::{POLL_INTERVAL, compare_disks_anew};

/// Time to wait for enough free space. The leader learns of new disks and of freed space by probes,
/// which can take a few seconds.
const FREE_SPACE_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if the data cannot fit, and then names the amounts and the ways to get more space.
pub async fn ensure_free_space(
    store: &StoreClient,
    needed: SpaceNeeded,
    show_progress: &dyn Fn(&str),
) -> Result<()> {
    let mut short_since: Option<Instant> = None;
    let free = loop {
        let free = free_bytes(&store.fetch_with_retries(&STATUS).await?);
        if needed.fits(&free) {
            return Ok(());
        }
        // Count from the first response, because a new leader has not yet probed the disks.
        if short_since.get_or_insert_with(Instant::now).elapsed() >= FREE_SPACE_TIMEOUT {
            break free;
        }
        show_progress("waiting for free space on the disks");
        tokio::time::sleep(10 * POLL_INTERVAL).await;
    };

    let mut text = format!(
        "the missing data needs {} with its copies and parity, but the disks that are up have only \
         {} free. Start all servers or add disks, and run this command again",
        human(needed.full_bytes),
        human(free.iter().sum())
    );
    let inventory = compare_disks_anew(store, show_progress).await?;
    if inventory.copies_unknown > 0 {
        let release = match inventory.hold {
            Some(_) => "`kvfs meta release-hold --force` and then ",
            None => "",
        };
        text += &format!(
            ". The disks also hold {} files that were written after the restore point. To delete \
             those permanently and use their space, run {release}`kvfs gc --apply`",
            inventory.copies_unknown
        );
    }
    bail!(AdminError::Unavailable(text))
}

/// Returns the free bytes of each file system that has a working disk.
fn free_bytes(status: &ClusterStatus) -> Vec<u64> {
    let mut file_systems = BTreeMap::new();
    for node in status
        .nodes
        .iter()
        .filter(|node| node.health != Health::Down)
    {
        // Disks with the same pool are directories in one file system, and share its space.
        let file_system = (&node.domain, node.pool.ok_or(node.id));
        file_systems.insert(
            file_system,
            node.writable_bytes.or(node.free_bytes).unwrap_or(0),
        );
    }
    file_systems.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_fits_with_all_copies_or_on_one_disk() {
        #[rustfmt::skip]
        let cases = [
            // case                              minimum full free              fits
            ("nothing is missing",               0,      0,   vec![],           true),
            ("parity exceeds the disk",          90,     90,  vec![84],         false),
            ("shards spread over disks",         90,     90,  vec![45, 45],     true),
            ("copies fill all disks together",   60,     180, vec![50, 50, 50], false),
            ("one disk takes a copy of all",     60,     120, vec![10, 60],     true),
        ];
        for (case, minimum_bytes, full_bytes, free, fits) in cases {
            let needed = SpaceNeeded {
                minimum_bytes,
                full_bytes,
            };
            assert_eq!(needed.fits(&free), fits, "{case}");
        }
    }
}
