//! Disk space of an object: with three copies, and with stripes of two shapes.

use anyhow::{Result, ensure};

use super::striped;
use crate::content::Content;
use crate::report::number;

/// A put that is slow gets a copy on one more node. These settings remove it soon.
const EAGER: [(&str, &str); 3] = [
    ("COORD_REBALANCE_AFTER", "1s"),
    ("COORD_SWEEP_INTERVAL", "10s"),
    ("COORD_SWEEP_DELAY", "0s"),
];

/// The section.
pub async fn run(quick: bool) -> Result<()> {
    let content = Content {
        seed: 60,
        size: if quick { 64 << 20 } else { 1 << 30 },
    };

    for (scheme, ideal) in [("", 3.0), ("4+2", 1.5), ("10+4", 1.4)] {
        let home = tempfile::tempdir()?;
        let cluster = striped::start_with(home.path(), 14, "10+4", &EAGER).await?;
        let before = striped::bytes_on_disk(&cluster)?;
        striped::put(&cluster, "object", scheme, content).await?;
        striped::until_nothing_is_degraded(&cluster).await?;
        let needed = (ideal * content.size as f64) as u64;
        let bytes = harness::eventually("only the needed copies are left", || async {
            let bytes = striped::bytes_on_disk(&cluster)?;
            // Shards are rounded up to at most 64 KiB.
            ensure!(
                (needed..before + needed + needed / 200).contains(&bytes),
                "{scheme:?}: {bytes} bytes, and {needed} are needed"
            );
            Ok(bytes - before)
        })
        .await?;
        let ratio = bytes as f64 / content.size as f64;
        let name = if scheme.is_empty() { "R=3" } else { scheme };
        number(
            &format!("{name}: bytes on disk for {} MiB", content.size >> 20),
            format!("{bytes}, {ratio:.4} times"),
        );
    }

    Ok(())
}
