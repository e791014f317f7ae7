//! Draws a sample of the bytes that an import copies, and estimates from it what compression saves.
//!
//! Each draw picks a version with a probability that is proportional to its length. The total is
//! not known beforehand, so a version replaces the earlier pick with the probability of its share
//! of all bytes so far (reservoir sampling). The memory does not grow with the number of versions.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use domain::moving::SourceVersion;

/// The number of draws. If half of the data shrinks, the standard error is 6 % of the data.
const DRAWS: usize = 64;

/// A version in the source.
pub(super) struct Picked {
    pub bucket: String,
    pub original: SourceVersion,
}

/// The draws from all versions so far.
#[derive(Clone, Default)]
pub(super) struct Sample {
    /// The length of all versions.
    pub total_bytes: u64,
    draws: Vec<Draw>,
}

#[derive(Clone)]
struct Draw {
    picked: Arc<Picked>,
    /// The version with which the total exceeds this number replaces the pick.
    lasts_until: u64,
}

/// What was found out about one draw.
#[derive(Clone, Copy)]
pub(super) struct Finding {
    /// The bytes on the disks for each stored byte of the version.
    pub cost: f64,
    /// The share of its length that the version keeps.
    pub share: f64,
}

/// The share of their space on the disks that all versions keep when they are compressed.
pub(super) struct Share {
    pub likely: f64,
    /// The same without two standard errors. The real share is rarely smaller.
    pub least: f64,
}

impl Sample {
    /// Adds a version.
    pub fn add(&mut self, bucket: &str, original: SourceVersion) {
        let before = self.total_bytes;
        let total = before.saturating_add(original.size);
        self.total_bytes = total;
        let is_over = |draw: &Draw| draw.lasts_until < total;
        if total == before || before > 0 && !self.draws.iter().any(is_over) {
            return;
        }

        let picked = Arc::new(Picked {
            bucket: bucket.into(),
            original,
        });
        let first = Draw {
            picked: picked.clone(),
            lasts_until: 0,
        };
        self.draws.resize(DRAWS, first);
        for (nth, draw) in self.draws.iter_mut().enumerate() {
            if is_over(draw) {
                // A pick outlasts a larger total with the probability `total / larger`.
                draw.lasts_until = (total as f64 / fraction(nth, total)) as u64;
                draw.picked = picked.clone();
            }
        }
    }

    /// Returns each picked version once, with the number of its draws.
    pub fn picks(&self) -> Vec<(&Picked, usize)> {
        let mut picks: Vec<(&Picked, usize)> = Vec::new();
        for draw in &self.draws {
            let picked: &Picked = &draw.picked;
            match picks.iter_mut().find(|pick| std::ptr::eq(pick.0, picked)) {
                Some(pick) => pick.1 += 1,
                None => picks.push((picked, 1)),
            }
        }
        picks
    }
}

impl Share {
    /// Returns the estimate from one finding for each draw, or `None` without any.
    pub fn of(findings: &[Finding]) -> Option<Self> {
        if findings.is_empty() {
            return None;
        }
        let costs: f64 = findings.iter().map(|found| found.cost).sum();
        let kept: f64 = findings.iter().map(|found| found.cost * found.share).sum();
        let likely = kept / costs;
        let square = |found: &Finding| (found.cost * (found.share - likely)).powi(2);
        let error = findings.iter().map(square).sum::<f64>().sqrt() / costs;
        Some(Self {
            likely,
            least: (likely - 2.0 * error).max(0.0),
        })
    }
}

/// Returns a number above 0 and up to 1 that looks random. It is a hash, so that a repeated import
/// draws the same sample, and comes to the same result.
fn fraction(draw: usize, total_bytes: u64) -> f64 {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((draw, total_bytes));
    hash.max(1) as f64 / u64::MAX as f64
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a version with this length.
    pub fn original(size: u64) -> SourceVersion {
        SourceVersion {
            key: "k".into(),
            id: None,
            etag: "etag".into(),
            size,
            modified_ms: 0,
            is_marker: false,
        }
    }

    #[test]
    fn versions_are_drawn_by_their_bytes() {
        let mut sample = Sample::default();
        sample.add("empty", original(0));
        assert!(sample.picks().is_empty());

        // Half of the bytes are in 10,000 short versions, and the other half in 10 long ones.
        for _ in 0..10 {
            sample.add("long", original(1000));
            (0..1000).for_each(|_| sample.add("short", original(1)));
        }
        let draws = |bucket: &str| -> usize {
            let picks = sample.picks().into_iter();
            let of_bucket = picks.filter(|pick| pick.0.bucket == bucket);
            of_bucket.map(|pick| pick.1).sum()
        };
        assert_eq!(draws("long") + draws("short"), DRAWS);
        assert!((16..=48).contains(&draws("long")), "{}", draws("long"));
    }

    #[test]
    fn the_share_is_uncertain_only_if_the_versions_differ() {
        let percent = |kinds: [(f64, f64); 2]| {
            let findings = kinds.map(|(cost, share)| Finding { cost, share });
            let share = Share::of(&findings.repeat(DRAWS / 2)).unwrap();
            [share.likely, share.least].map(|share| (share * 100.0).round() as u64)
        };
        assert_eq!(percent([(1.5, 1.0), (3.0, 1.0)]), [100, 100]);
        assert_eq!(percent([(1.5, 0.2), (3.0, 0.2)]), [20, 20]);
        assert_eq!(percent([(1.5, 1.0), (1.5, 0.2)]), [60, 50]);
        assert_eq!(percent([(1.5, 1.0), (3.0, 0.1)]), [40, 30]);
        assert!(Share::of(&[]).is_none());
    }
}
