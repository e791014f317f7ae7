//! The registry of data nodes: their labels (storage class, failure domain and weight), and how a
//! node's *directory*, which is its storage on one disk, proves that it is the right one.
//!
//! A node's directory has a **disk header** with the cluster id, the node id, the *incarnation*
//! (generated when the directory was formatted), the *boot counter* (incremented at every start)
//! and the *regression counter*. The leader advances the regression counter every ten seconds, and
//! stores it both in the metadata and on the disk. So it reveals when either of them was restored
//! from an old copy:
//!
//! 1. The leader commits the new value to the node's row, which also keeps the previous value.
//! 2. The leader sends the value to the node, which writes it into its disk header.
//! 3. Once the node has stored it, the row drops the previous value. Only then is the next value
//!    generated.
//!
//! So a node always shows a value that is in its row. Otherwise something has regressed:
//!
//! | The node shows | Then |
//! |---|---|
//! | a lower value | the directory is an older copy of itself, and may lack files |
//! | another value | the value comes from newer metadata, or from a second copy of this metadata |
//!
//! The low bits of each value are random, so two copies of a coordinator never generate the same
//! value. [`compare`] makes the decision. It does not notice a regression within one step of the
//! counter, which is ten seconds at most.
//!
//! If another node, another cluster or an empty directory responds at a node's address, the node's
//! own directory may still be intact. So the node only counts as down until the right directory is
//! back.

use serde::{Deserialize, Serialize};

use crate::member::{DiskId, server_of};
use crate::placement::topology::Site;
use crate::{ClassId, Incarnation, LogPosition, NodeId};

/// The longest name of a class or failure domain, in bytes.
pub const MAX_LABEL_BYTES: usize = 64;

/// The largest weight of a node.
pub const MAX_WEIGHT: u32 = 1_000_000;

/// New labels of a node. `None` does not change a label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NodeLabels {
    /// Storage class. Empty for the default class.
    pub class: Option<String>,
    /// Failure domain. Empty if the node is its own domain.
    pub domain: Option<String>,
    /// Share of the load, relative to other nodes' weights: 1 to [`MAX_WEIGHT`].
    pub weight: Option<u32>,
}

impl NodeLabels {
    /// Returns what is wrong with the labels, if anything is.
    pub fn problem(&self) -> Option<String> {
        let odd =
            |label: &&String| label.len() > MAX_LABEL_BYTES || !label.chars().all(is_label_char);
        if let Some(label) = [&self.class, &self.domain].into_iter().flatten().find(odd) {
            let shown: String = label.chars().take(80).collect();
            return Some(format!(
                "{shown:?} is not a label; expected at most 64 letters, digits, '.', '_', '-', '/' \
                or ':'"
            ));
        }
        let weight = self
            .weight
            .filter(|weight| !(1..=MAX_WEIGHT).contains(weight))?;
        Some(format!(
            "a weight of {weight} is not possible; expected 1 to {MAX_WEIGHT}"
        ))
    }
}

fn is_label_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || "._-/:".contains(char)
}

/// The disk header, which identifies a node's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHeader {
    /// The cluster that the directory belongs to.
    pub cluster_id: u128,
    /// The node that it belongs to.
    pub node: NodeId,
    /// Generated when it was formatted.
    pub incarnation: Incarnation,
    /// Number of times the directory was opened.
    pub boot: u64,
    /// The last value of the regression counter that the directory has stored.
    #[serde(rename = "witness")]
    pub regression_counter: u64,
}

/// The values of the regression counter that a node may show; see the module documentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegressionCounter {
    /// The last number that the directory is known to have stored.
    pub before: u64,
    /// The number that the directory was given last, or is about to get. Equal to `before` once it
    /// is stored.
    pub last: u64,
    /// Whether to accept any value that is not smaller than `before`. This is set after a restore
    /// of the metadata, because the disks then have higher values than the restored rows.
    pub adopt: bool,
}

/// Number of low bits of the regression counter that are random.
const REGRESSION_COUNTER_RANDOM_BITS: u32 = 24;

impl RegressionCounter {
    /// Returns whether the directory has stored the last value, so that the next one may be
    /// generated.
    pub fn is_stored(&self, shown: u64) -> bool {
        shown == self.last || (self.adopt && shown >= self.before)
    }

    /// Returns how many times the regression counter was advanced from `earlier` to `later`.
    pub fn rounds_between(earlier: u64, later: u64) -> u64 {
        (later >> REGRESSION_COUNTER_RANDOM_BITS)
            .saturating_sub(earlier >> REGRESSION_COUNTER_RANDOM_BITS)
    }

    /// Returns the next value for a directory whose regression counter is `shown`. It is larger
    /// than all previous values.
    pub fn next(shown: u64, random: u64) -> u64 {
        let round = (shown >> REGRESSION_COUNTER_RANDOM_BITS) + 1;
        (round << REGRESSION_COUNTER_RANDOM_BITS)
            | (random >> (u64::BITS - REGRESSION_COUNTER_RANDOM_BITS))
    }
}

/// The reason why a directory is not the right one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LossCause {
    /// The directory has no disk header.
    #[error("its directory has no stamp, but had one before: the disk was lost or is not mounted")]
    Empty,
    /// The disk header names another cluster.
    #[error("its directory belongs to another cluster, {cluster_id:032x}")]
    OtherCluster {
        /// Id of that cluster.
        cluster_id: u128,
    },
    /// The disk header names another node.
    #[error("its directory belongs to node {node}: disks or addresses were swapped")]
    OtherNode {
        /// That node.
        node: NodeId,
    },
    /// The directory was formatted again.
    #[error(
        "its directory is incarnation {found}, not the registered one: it was formatted again, or \
        is an older disk"
    )]
    OtherIncarnation {
        /// Its incarnation.
        found: Incarnation,
    },
    /// The directory's boot counter is lower than the node's row says.
    #[error("its directory was rolled back: it shows boot {found}, and boot {known} was seen")]
    OlderBoot {
        /// The boot counter on the disk.
        found: u64,
        /// The boot counter in the row.
        known: u64,
    },
    /// The directory's regression counter is lower than the values in the node's row.
    #[error(
        "its directory was rolled back: it shows witness {found}, and {known} was stored in it"
    )]
    #[serde(rename = "OlderWitness")]
    OlderRegressionCounter {
        /// The regression counter on the disk.
        found: u64,
        /// The regression counter in the row.
        known: u64,
    },
    /// An operator has declared the directory lost, although it responds.
    #[error("an operator has given its directory up")]
    Replaced,
    /// The node was unreachable for too long, so its replicas are rebuilt on other nodes.
    #[error("it did not answer for too long")]
    Silent,
}

/// The loss of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The lost incarnation.
    pub was: Incarnation,
    /// The reason.
    pub cause: LossCause,
    /// Wall clock when it was recorded, in milliseconds.
    pub since_ms: u64,
}

/// The result of comparing a directory with a node's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recognition {
    /// The node's own directory, in the expected state.
    Itself,
    /// A directory without a disk header, for a node that never had a directory. It may get a
    /// header now.
    Blank,
    /// A directory of this node. Its incarnation is not in the row yet.
    Formatted(Incarnation),
    /// The metadata was restored, and the node got another directory since the backup. Its files
    /// must be verified before they are accepted as replicas.
    Replaced,
    /// The node's directory was formatted again or rolled back.
    Lost(LossCause),
    /// A directory that does not belong to this node.
    Stranger(LossCause),
    /// The right directory, but with a regression counter from newer metadata, or from a second
    /// copy of this metadata.
    AheadOfMetadata(u64),
}

/// Compares a directory's disk header with the row of node `id`. `found` is `None` if the directory
/// has no header.
pub fn compare(
    cluster_id: u128,
    id: NodeId,
    row: &NodeRow,
    found: Option<DiskHeader>,
) -> Recognition {
    let stranger = match &found {
        None => Some(LossCause::Empty),
        Some(disk_header) => foreign(cluster_id, id, disk_header),
    };

    // A directory that has regressed proves nothing, whatever has been stored in it since.
    if let (None, Some(disk_header), Some(loss)) = (stranger, &found, &row.lost)
        && disk_header.incarnation == loss.was
        && !row.regression_counter.adopt
        && let LossCause::OlderBoot { .. } | LossCause::OlderRegressionCounter { .. } = loss.cause
    {
        return Recognition::Lost(loss.cause);
    }

    // Check for outdated metadata next, because all other fields of an outdated row may be wrong.
    if let (None, Some(disk_header)) = (stranger, &found)
        && disk_header.regression_counter > row.regression_counter.last
        && !row.regression_counter.adopt
    {
        return Recognition::AheadOfMetadata(disk_header.regression_counter);
    }

    // Restored metadata does not know which directories were replaced since the backup.
    let known = row.lost.map_or(row.incarnation, |loss| Some(loss.was));
    if let (None, Some(disk_header), Some(known)) = (stranger, &found, known)
        && row.regression_counter.adopt
        && disk_header.incarnation != known
    {
        return Recognition::Replaced;
    }

    // A lost directory stays lost until an operator replaces it.
    if let Some(loss) = &row.lost {
        return Recognition::Lost(loss.cause);
    }

    let disk_header = match (stranger, found) {
        (None, Some(disk_header)) => disk_header,
        (Some(LossCause::Empty) | None, _) if row.incarnation.is_none() => {
            return Recognition::Blank;
        }
        (cause, _) => return Recognition::Stranger(cause.unwrap_or(LossCause::Empty)),
    };

    if let Some(cause) = row
        .incarnation
        .and_then(|known| older(known, row, &disk_header))
    {
        return Recognition::Lost(cause);
    }

    let expected = disk_header.regression_counter == row.regression_counter.before
        || row
            .regression_counter
            .is_stored(disk_header.regression_counter);
    match row.incarnation {
        _ if !expected => Recognition::AheadOfMetadata(disk_header.regression_counter),
        Some(_) => Recognition::Itself,
        None => Recognition::Formatted(disk_header.incarnation),
    }
}

/// Returns whether `found` is the directory of a node that was lost because it did not respond, and
/// nothing else is wrong with it.
pub fn has_returned(cluster_id: u128, id: NodeId, row: &NodeRow, found: &DiskHeader) -> bool {
    let was_silent = row.lost.filter(|loss| loss.cause == LossCause::Silent);
    was_silent.is_some_and(|loss| older(loss.was, row, found).is_none())
        && foreign(cluster_id, id, found).is_none()
}

/// The directory that a request to a node is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// The expected incarnation. A directory with another incarnation refuses the request.
    pub incarnation: Incarnation,
    /// The lowest acceptable boot counter. An older copy of the directory that is still running
    /// refuses the request.
    pub boot: u64,
}

fn foreign(cluster_id: u128, id: NodeId, disk_header: &DiskHeader) -> Option<LossCause> {
    if disk_header.cluster_id != cluster_id {
        return Some(LossCause::OtherCluster {
            cluster_id: disk_header.cluster_id,
        });
    }
    (disk_header.node != id).then_some(LossCause::OtherNode {
        node: disk_header.node,
    })
}

fn older(known: Incarnation, row: &NodeRow, disk_header: &DiskHeader) -> Option<LossCause> {
    if disk_header.incarnation != known {
        return Some(LossCause::OtherIncarnation {
            found: disk_header.incarnation,
        });
    }

    if disk_header.boot < row.boot {
        return Some(LossCause::OlderBoot {
            found: disk_header.boot,
            known: row.boot,
        });
    }

    let known = row.regression_counter.before;
    (disk_header.regression_counter < known).then_some(LossCause::OlderRegressionCounter {
        found: disk_header.regression_counter,
        known,
    })
}

/// The state of a node in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub enum NodeState {
    /// It accepts new chunks.
    In,
    /// Its chunks are being moved away.
    Draining,
}

impl NodeState {
    /// Returns whether placement chooses a node in this state for new data. `is_formatted` says
    /// whether the node has an incarnation, which it lacks while it is new and after it is lost.
    ///
    /// The node's health does not matter, so that a short outage moves no data.
    pub fn accepts_data(self, is_formatted: bool) -> bool {
        self == Self::In && is_formatted
    }
}

/// A data node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// Its first address. It decides the placement, and never changes.
    pub name: String,
    /// Its current address.
    pub addr: String,
    /// The incarnation whose confirmations and replicas are valid. `None` until the directory has a
    /// disk header, and after the directory is lost.
    pub incarnation: Option<Incarnation>,
    /// The smallest boot counter that its directory can have.
    pub boot: u64,
    /// The values of the regression counter that the directory may show.
    #[serde(rename = "witness")]
    pub regression_counter: RegressionCounter,
    /// The loss of its directory, until the node is replaced.
    pub lost: Option<Loss>,
    /// `In` if it accepts chunks.
    pub state: NodeState,
    /// Failure domain. Empty if it is its own domain.
    pub domain: String,
    /// Storage class.
    pub class: ClassId,
    /// Share of the load, relative to the other nodes.
    pub weight: u32,
    /// The log position at which the node was registered.
    pub added: LogPosition,
}

impl NodeRow {
    /// Returns the disk of this node. `None` for a separate role.
    pub fn disk_id(&self) -> Option<DiskId> {
        DiskId::from_address(&self.addr)
    }

    /// Returns the name of this node's server. `None` for a separate role.
    pub fn server(&self) -> Option<&str> {
        server_of(&self.addr)
    }

    /// Returns the node for placement. `None` if it accepts no chunks.
    pub fn site(&self) -> Option<Site<'_>> {
        let Self {
            name,
            domain,
            class,
            weight,
            ..
        } = self;
        let is_formatted = self.incarnation.is_some();
        self.state.accepts_data(is_formatted).then_some(Site {
            name,
            domain,
            class: *class,
            weight: *weight,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogPosition;
    use crate::registry::NodeState;

    fn row(incarnation: Option<u64>) -> NodeRow {
        NodeRow {
            name: "a:1".into(),
            addr: "a:1".into(),
            incarnation: incarnation.map(Incarnation),
            boot: 5,
            regression_counter: RegressionCounter {
                before: 50,
                last: 60,
                adopt: false,
            },
            lost: None,
            state: NodeState::In,
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
            added: LogPosition::default(),
        }
    }

    #[test]
    fn directory_is_compared_with_its_row() {
        let header = |cluster_id, node, incarnation, boot, regression_counter| {
            Some(DiskHeader {
                cluster_id,
                node: NodeId(node),
                incarnation: Incarnation(incarnation),
                boot,
                regression_counter,
            })
        };

        let lost = Recognition::Lost;
        let stranger = Recognition::Stranger;
        let table = [
            ("as it was", header(7, 3, 9, 5, 60), Recognition::Itself),
            (
                "the last counter has not arrived",
                header(7, 3, 9, 5, 50),
                Recognition::Itself,
            ),
            ("started again", header(7, 3, 9, 6, 60), Recognition::Itself),
            (
                "newer than the metadata",
                header(7, 3, 9, 5, 70),
                Recognition::AheadOfMetadata(70),
            ),
            (
                "of a second copy of the metadata",
                header(7, 3, 9, 5, 55),
                Recognition::AheadOfMetadata(55),
            ),
            ("emptied", None, stranger(LossCause::Empty)),
            (
                "of another cluster",
                header(8, 3, 9, 5, 50),
                stranger(LossCause::OtherCluster { cluster_id: 8 }),
            ),
            (
                "another node's",
                header(7, 4, 9, 5, 50),
                stranger(LossCause::OtherNode { node: NodeId(4) }),
            ),
            (
                "formatted again",
                header(7, 3, 8, 5, 50),
                lost(LossCause::OtherIncarnation {
                    found: Incarnation(8),
                }),
            ),
            (
                "opened less often",
                header(7, 3, 9, 4, 50),
                lost(LossCause::OlderBoot { found: 4, known: 5 }),
            ),
            (
                "rolled back",
                header(7, 3, 9, 6, 49),
                lost(LossCause::OlderRegressionCounter {
                    found: 49,
                    known: 50,
                }),
            ),
        ];
        for (case, found, expected) in table {
            assert_eq!(
                compare(7, NodeId(3), &row(Some(9)), found),
                expected,
                "{case}"
            );
        }

        let table = [
            ("empty", None, Recognition::Blank),
            (
                "ours, not noted",
                header(7, 3, 9, 1, 0),
                Recognition::Formatted(Incarnation(9)),
            ),
            (
                "used by newer metadata",
                header(7, 3, 9, 1, 70),
                Recognition::AheadOfMetadata(70),
            ),
            (
                "another's",
                header(7, 4, 9, 1, 0),
                Recognition::Stranger(LossCause::OtherNode { node: NodeId(4) }),
            ),
        ];
        for (case, found, expected) in table {
            let row = NodeRow {
                regression_counter: RegressionCounter::default(),
                ..row(None)
            };
            assert_eq!(
                compare(7, NodeId(3), &row, found),
                expected,
                "never stamped, {case}"
            );
        }
    }

    #[test]
    fn lost_directory_stays_lost() {
        let loss = Loss {
            was: Incarnation(9),
            cause: LossCause::Replaced,
            since_ms: 0,
        };

        let row = NodeRow {
            incarnation: None,
            lost: Some(loss),
            ..row(None)
        };

        let anew = DiskHeader {
            cluster_id: 7,
            node: NodeId(3),
            incarnation: Incarnation(10),
            boot: 1,
            regression_counter: 0,
        };

        assert_eq!(
            compare(7, NodeId(3), &row, Some(anew)),
            Recognition::Lost(LossCause::Replaced)
        );
    }

    #[test]
    fn outdated_metadata_are_noticed_before_all_else() {
        let disk_header = |incarnation, regression_counter| {
            Some(DiskHeader {
                cluster_id: 7,
                node: NodeId(3),
                incarnation: Incarnation(incarnation),
                boot: 1,
                regression_counter,
            })
        };
        let replaced_since = compare(7, NodeId(3), &row(Some(9)), disk_header(10, 70));
        assert_eq!(replaced_since, Recognition::AheadOfMetadata(70));
        let formatted_again = compare(7, NodeId(3), &row(Some(9)), disk_header(10, 0));
        assert!(matches!(formatted_again, Recognition::Lost(_)));
    }

    #[test]
    fn rolled_back_directory_does_not_outdate_the_metadata() {
        let ahead = Recognition::AheadOfMetadata(70);
        let older = LossCause::OlderRegressionCounter {
            found: 40,
            known: 50,
        };
        #[rustfmt::skip]
        let cases = [
            // case                       cause              incarnation  result
            ("it was rolled back",        older,             9,           Recognition::Lost(older)),
            ("it was replaced since",     older,             10,          ahead),
            ("it has only been silent",   LossCause::Silent, 9,           ahead),
        ];
        for (case, cause, incarnation, expected) in cases {
            let mut row = row(None);
            row.lost = Some(Loss {
                was: Incarnation(9),
                cause,
                since_ms: 0,
            });
            let disk_header = DiskHeader {
                cluster_id: 7,
                node: NodeId(3),
                incarnation: Incarnation(incarnation),
                boot: 5,
                regression_counter: 70,
            };
            let found = compare(7, NodeId(3), &row, Some(disk_header));
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn new_generation_adopts_regression_counter() {
        let disk_header = |regression_counter| {
            Some(DiskHeader {
                cluster_id: 7,
                node: NodeId(3),
                incarnation: Incarnation(9),
                boot: 5,
                regression_counter,
            })
        };

        let mut row = row(Some(9));
        row.regression_counter.adopt = true;
        assert_eq!(
            compare(7, NodeId(3), &row, disk_header(70)),
            Recognition::Itself
        );
        let rolled_back = Recognition::Lost(LossCause::OlderRegressionCounter {
            found: 49,
            known: 50,
        });

        assert_eq!(compare(7, NodeId(3), &row, disk_header(49)), rolled_back);
    }

    #[test]
    fn regression_counters_grow_and_differ() {
        let first = RegressionCounter::next(0, u64::MAX);
        let second = RegressionCounter::next(first, 0);
        assert!(first > 0 && second > first);
        assert_ne!(
            RegressionCounter::next(first, 1 << 63),
            second,
            "another coordinator draws another number"
        );
    }

    #[test]
    fn labels_are_short_words() {
        let labels = |domain: &str, weight| NodeLabels {
            class: Some(String::new()),
            domain: Some(domain.into()),
            weight: Some(weight),
        };

        assert_eq!(labels("rack-1/row:2", 1).problem(), None);
        assert_eq!(labels("", MAX_WEIGHT).problem(), None);
        for (domain, weight) in [
            ("a b", 1),
            ("ü", 1),
            (&*"x".repeat(65), 1),
            ("a", 0),
            ("a", MAX_WEIGHT + 1),
        ] {
            assert!(
                labels(domain, weight).problem().is_some(),
                "{domain} {weight}"
            );
        }
    }
}
