//! The space of a store: how much more fits, and what its contents take.

use domain::capacity::Layout;
use domain::rewrite_space::Stored;
use serde::{Deserialize, Serialize};

/// The free capacity for large objects in buckets without a redundancy of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct SpaceReport {
    /// The redundancy of these objects, such as `4+2` or `3 copies`.
    pub redundancy: String,
    /// The number of copies of a small object.
    pub small_copies: u32,
    /// The bytes that fit on the disks that are up, until a put is refused.
    pub usable_bytes: u64,
    /// The part of `usable_bytes` that gets the full protection.
    pub protected_bytes: u64,
    /// The number of disks that may be lost at the same time, with the full protection.
    pub disks_may_fail: u32,
    /// The number of failure domains that may be lost instead. By default, each server is a failure
    /// domain.
    pub domains_may_fail: u32,
    /// Whether repairs restore the full protection before a failed disk is replaced.
    pub has_spare_disk: bool,
    /// The full protection in words, and then its limits.
    pub protection: Vec<String>,
}

/// An estimate of what objects take on the disks, from a sample of the chunks and stripes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Footprint {
    /// Bytes of the chunks that are too short for stripes, each counted once.
    pub small_bytes: u64,
    /// Bytes of all other chunks and of stripes, each counted once.
    pub large_bytes: u64,
    /// Bytes of all their copies and shards.
    pub stored_bytes: u64,
    /// The part of `small_bytes` and `large_bytes` that is backups of the metadata.
    pub backup_bytes: u64,
    /// Bytes of objects that take no space, because other objects have them too.
    pub shared_bytes: u64,
    /// `false` for a store that was created before the setting `auto` existed, until an operator
    /// sets its redundancy.
    pub has_store_redundancy: bool,
    /// Bytes of the copies and shards that wait for their deletion.
    #[serde(default)]
    pub garbage_bytes: u64,
    /// The data of objects, by how it is stored.
    #[serde(default)]
    pub kinds: Vec<StoredKind>,
}

/// A group of chunks or stripes with the same redundancy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct StoredKind {
    /// The erasure coding scheme of their objects, such as `4+2`. It is also set for fallback
    /// copies that wait for their conversion to stripes.
    pub ec: Option<String>,
    /// The number of copies of each chunk. Not set for stripes.
    pub copies: Option<u8>,
    /// An upper limit for the length of each chunk in the group. Not set for the group of long
    /// chunks.
    pub longest_bytes: Option<u64>,
    /// The bytes of the group's data, without copies and parity.
    pub bytes: u64,
}

/// Selects the buckets of a *rewrite*, which gives existing objects the redundancy of their
/// bucket's policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct WhichRewrite {
    /// Only this bucket. The default is all of them.
    pub bucket: Option<String>,
    /// Whether the rewrite also compresses the objects. Its estimate then reads samples of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compress: bool,
}

/// An estimate of a rewrite that would begin now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RewritePlan {
    /// How much less the objects would take on the disks.
    pub gained_bytes: u64,
    /// Bytes of objects for which the disks that are up lack free space. 0 if the rewrite fits.
    pub lacking_bytes: u64,
    /// The same, if compression saves nothing in these buckets. kvfs knows that saving only for the
    /// whole store, so a rewrite may fit although this is not 0.
    #[serde(default)]
    pub possibly_lacking_bytes: u64,
    /// Bytes of the objects that would be compressed.
    #[serde(default)]
    pub compressible_bytes: u64,
    /// Bytes of new data that the next run of `kvfs backup` would copy.
    #[serde(default)]
    pub backup_bytes: u64,
    /// Up to ten unfinished uploads that would keep their stripes, as in `photos/cat.mp4 (4+2)`.
    pub striped_uploads: Vec<String>,
}

impl StoredKind {
    /// Converts the group to the input of a space estimate.
    pub fn parse(&self) -> Stored {
        Stored {
            scheme: self.ec.as_ref().and_then(|text| text.parse().ok()),
            copies: self.copies,
            longest_bytes: self.longest_bytes,
            bytes: self.bytes,
        }
    }
}

impl WhichRewrite {
    /// Returns whether the rewrite covers this bucket.
    pub fn includes(&self, bucket: &str) -> bool {
        self.bucket.as_ref().is_none_or(|only| only == bucket)
    }
}

impl SpaceReport {
    /// Predicts the free capacity of these disks.
    pub fn of(layout: &Layout<'_>) -> Self {
        let whole = layout.protection();
        let filled = layout.fill();
        let has_spare_disk = layout.has_spare_disk();
        // The disks of a single server have no failure domain label. Each then counts as its own
        // domain, which must not be reported as surviving the loss of a server.
        let has_domains = layout.disks.iter().any(|disk| !disk.domain.is_empty());
        let domains = if has_domains {
            whole.domains.min(whole.disks)
        } else {
            0
        };

        let disks = count(whole.disks, "disk", "disks");
        let mut protection = vec![match (whole.disks, domains) {
            (0, _) => "the loss of one disk can destroy objects".to_string(),
            (_, 0) => {
                format!("complete objects survive the loss of any {disks}, but not of a server")
            }
            _ => {
                let domains = count(domains, "failure domain", "failure domains");
                format!("complete objects survive the loss of any {disks}, or of {domains}")
            }
        }];
        if whole.scheme.is_some() && whole.disks > 0 && !has_spare_disk {
            let further = if domains == 1 {
                ", and the loss of another server can destroy objects"
            } else {
                ""
            };
            protection.push(format!(
                "no spare disk: until a failed disk is replaced, they survive fewer \
                 failures{further}"
            ));
        }
        let copies = Layout {
            scheme: None,
            copies: 3,
            ..*layout
        };
        if domains == 1 && whole.scheme.is_some() && copies.protection().domains == 2 {
            protection.push(
                "three copies would survive 2 failure domains: `kvfs cluster redundancy copies`"
                    .into(),
            );
        }

        Self {
            redundancy: match whole.scheme {
                Some(scheme) => scheme.to_string(),
                None => count(whole.files, "copy", "copies"),
            },
            small_copies: layout.disks.len().min(layout.chunk_copies().into()) as u32,
            usable_bytes: filled.usable_bytes,
            protected_bytes: filled.protected_bytes,
            disks_may_fail: whole.disks as u32,
            domains_may_fail: domains as u32,
            has_spare_disk,
            protection,
        }
    }
}

fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}
