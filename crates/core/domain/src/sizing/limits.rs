//! The supported size of a store, and its estimated limits. `docs/operations/deploy/sizing.md` has
//! the model.
//!
//! Neither is enforced. Beyond the supported size, nobody has measured how long restores, joins and
//! repairs take. The estimated limits are calculated, and say how far the design may reach.

use super::{CHUNK_LENGTH, PART_LENGTH};

/// The supported number of objects, old versions and delete markers.
const SUPPORTED_VERSIONS: u64 = 10 * MILLION;

/// The supported number of chunks and stripes, from which the supported capacity follows.
const SUPPORTED_UNITS: u64 = 10 * MILLION;

const MILLION: u64 = 1_000_000;

/// A warning begins at this share of a limit, in percent.
const WARN_PERCENT: u64 = 80;

/// The size of a store.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Objects, old versions and delete markers.
    pub versions: u64,
    /// Chunks and stripes.
    pub units: u64,
    /// The number of disks in all servers.
    pub disks: u64,
}

const ESTIMATED: Size = Size {
    versions: 100_000_000,
    units: 200_000_000,
    disks: 1_000,
};

impl Size {
    /// Returns a note for the status if the store exceeds the supported size. It is not a warning,
    /// because such a store can be healthy, and warnings raise alerts.
    pub fn note(self) -> Option<String> {
        self.excess().map(|excess| {
            format!(
                "{excess}. kvfs refuses nothing, but recoveries and backups take longer, so \
                 consider a second store for new buckets"
            )
        })
    }

    /// Describes how the store exceeds the supported size, if it does.
    pub fn excess(self) -> Option<String> {
        let is_supported = self.versions <= SUPPORTED_VERSIONS && self.units <= SUPPORTED_UNITS;
        (!is_supported).then(|| {
            format!(
                "the store has {} objects and versions, and {} chunks and stripes. That exceeds \
                 the supported size of {} million objects, and {} million chunks and stripes \
                 (about {} TB with 4+2, or {} TB as copies)",
                self.versions,
                self.units,
                SUPPORTED_VERSIONS / MILLION,
                SUPPORTED_UNITS / MILLION,
                supported_terabytes(PART_LENGTH),
                supported_terabytes(CHUNK_LENGTH)
            )
        })
    }

    /// Returns a sentence for each limit that is near.
    pub fn warnings(self) -> Vec<String> {
        let sizes = [
            (self.versions, ESTIMATED.versions, "objects and versions"),
            (self.units, ESTIMATED.units, "chunks and stripes"),
            (self.disks, ESTIMATED.disks, "disks"),
        ];
        let near = sizes
            .into_iter()
            .filter(|(has, most, _)| *has >= most / 100 * WARN_PERCENT);
        near.map(|(has, most, what)| {
            format!(
                "the store has {has} {what}, and its estimated limit is {most}: plan a second store"
            )
        })
        .collect()
    }
}

/// Returns the supported capacity for chunks or stripes of this length, to the nearest 5 TB.
fn supported_terabytes(unit_bytes: u64) -> u64 {
    const STEP: u64 = 5 * MILLION * MILLION;
    (SUPPORTED_UNITS * unit_bytes + STEP / 2) / STEP * 5
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_beyond_the_supported_size_gets_a_note() {
        for (versions, units, has_note) in [
            (SUPPORTED_VERSIONS, SUPPORTED_UNITS, false),
            (SUPPORTED_VERSIONS + 1, 0, true),
            (1, SUPPORTED_UNITS + 1, true),
        ] {
            let size = Size {
                versions,
                units,
                disks: 8,
            };
            assert_eq!(size.note().is_some(), has_note, "{size:?}");
            assert_eq!(size.warnings(), [""; 0], "{size:?}");
        }
    }

    #[test]
    fn manual_and_readmes_state_the_supported_size() {
        let sizing = include_str!("../../../../../docs/operations/deploy/sizing.md");
        let english = include_str!("../../../../../README.md");
        let korean = include_str!("../../../../../README.ko.md");
        let millions = SUPPORTED_VERSIONS / MILLION;
        let coded = supported_terabytes(PART_LENGTH);
        let copied = supported_terabytes(CHUNK_LENGTH);

        let size = format!("{coded} TB and {millions} million objects");
        assert!(sizing.contains(&size) && english.contains(&size), "{size}");
        for page in [sizing, english, korean] {
            assert!(page.contains(&format!("{coded} TB")), "{coded} TB");
            assert!(page.contains(&format!("{copied} TB")), "{copied} TB");
        }
        let row = format!(
            "| Chunks and stripes | {} million",
            SUPPORTED_UNITS / MILLION
        );
        assert!(sizing.contains(&row), "{row}");
    }

    #[test]
    fn warns_at_four_fifths_of_a_limit() {
        let below = Size {
            versions: 79_999_999,
            units: 159_999_999,
            disks: 799,
        };
        assert_eq!(below.warnings(), [""; 0]);
        let near = Size {
            disks: 800,
            ..below
        };
        let text = "the store has 800 disks, and its estimated limit is 1000: plan a second store";
        assert_eq!(near.warnings(), [text]);
        assert_eq!(ESTIMATED.warnings().len(), 3);
    }
}
