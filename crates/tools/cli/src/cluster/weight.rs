//! Shows what a new weight means for a disk.
//!
//! A weight counts only in relation to the other weights, and the default of a server's disk is its
//! size in GiB. So `--weight 2` does not double the share of such a disk, but almost empties it.

use std::fmt;

use admin_api::status::NodeInfo;
use domain::registry::NodeState;

/// A weight causes a warning if it is more than this factor away from the weight that fits the
/// disk's size. The value leaves room for doubling or halving a weight on purpose.
const MAX_FACTOR: f64 = 3.0;

/// A change of one disk's weight, beside the other disks that accept data.
pub(super) struct WeightChange {
    before: f64,
    after: f64,
    /// The total weight of the other disks.
    others: f64,
    /// `None` unless the sizes of this disk and of another one are known.
    fitting: Option<f64>,
}

/// The weight of a disk, and its size in bytes if that is known.
#[derive(Clone, Copy)]
struct Weighted {
    weight: u32,
    bytes: Option<u64>,
}

impl WeightChange {
    /// Describes the change that has led to `changed`. `nodes` has all disks before that change.
    /// Returns `None` if no other disk accepts data.
    pub fn of(nodes: &[NodeInfo], changed: &NodeInfo) -> Option<Self> {
        let weighted = |node: &NodeInfo| Weighted {
            weight: node.weight,
            bytes: node.total_bytes,
        };
        let before = nodes.iter().find(|node| node.id == changed.id)?;
        let others = nodes
            .iter()
            .filter(|node| node.id != changed.id && node.state == NodeState::In);
        let others = Vec::from_iter(others.map(weighted));
        Self::new(weighted(before), changed.weight, &others)
    }

    /// Returns a warning if the weight is far from the one that fits the size of the disk.
    pub fn warning(&self) -> Option<String> {
        let fitting = self.fitting?;
        let effect = if self.after * MAX_FACTOR < fitting {
            "much of its space will stay unused, and the other disks will fill sooner"
        } else if self.after > fitting * MAX_FACTOR {
            "it can fill long before the other disks"
        } else {
            return None;
        };
        Some(format!(
            "this disk has {} of the capacity, so {effect}. `--weight {fitting:.0}` would fit its \
             size",
            self.share(fitting)
        ))
    }

    fn new(before: Weighted, after: u32, others: &[Weighted]) -> Option<Self> {
        let mut sized_weight = 0.0;
        let mut sized_bytes = 0.0;
        for other in others {
            if let Some(bytes) = other.bytes {
                sized_weight += f64::from(other.weight);
                sized_bytes += bytes as f64;
            }
        }
        let own_bytes = before.bytes.filter(|_| sized_bytes > 0.0);
        (!others.is_empty()).then(|| Self {
            before: before.weight.into(),
            after: after.into(),
            others: others.iter().map(|other| f64::from(other.weight)).sum(),
            fitting: own_bytes.map(|bytes| (bytes as f64 * sized_weight / sized_bytes).max(1.0)),
        })
    }

    fn share(&self, weight: f64) -> String {
        format!("{:.1}%", 100.0 * weight / (weight + self.others))
    }
}

impl fmt::Display for WeightChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "its share of the total weight was {}, and is now {}",
            self.share(self.before),
            self.share(self.after)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_is_compared_with_the_size() {
        let disk = |weight: u32, gib: Option<u64>| Weighted {
            weight,
            bytes: gib.map(|gib| gib << 30),
        };
        let usual = disk(252, Some(252));
        let node = disk(1, Some(252));
        #[rustfmt::skip]
        let cases = [
            // before              after   others  share    warning
            (usual,                2,      usual,  "0.2%",  Some("stay unused")),
            (usual,                10_000, usual,  "90.8%", Some("fill long before")),
            (usual,                504,    usual,  "33.3%", None),
            (usual,                126,    usual,  "11.1%", None),
            (node,                 2,      node,   "33.3%", None),
            (disk(252, Some(2520)), 2520,  usual,  "71.4%", None),
            (disk(252, None),      2,      usual,  "0.2%",  None),
        ];
        for (before, after, other, share, expected) in cases {
            let change = WeightChange::new(before, after, &[other; 4]).unwrap();
            let shown = format!("its share of the total weight was 20.0%, and is now {share}");
            assert_eq!(change.to_string(), shown);
            let warning = change.warning();
            assert_eq!(
                warning.is_some(),
                expected.is_some(),
                "{after}: {warning:?}"
            );
            if let Some((warning, effect)) = warning.zip(expected) {
                for part in ["20.0% of the capacity", effect, "--weight 252`"] {
                    assert!(warning.contains(part), "{warning}");
                }
            }
        }
        assert!(WeightChange::new(usual, 2, &[]).is_none());
    }
}
