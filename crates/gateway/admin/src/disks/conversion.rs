//! Converts objects to a narrower erasure code, or to copies, so that disks can be removed.
//!
//! The store refuses to drain a disk while a stripe has more shards than disks would remain. But a
//! setting such as `auto` only chooses a narrower code once the drain has begun. So a conversion
//! gives the store an *interim setting*, and rewrites the objects. When the drain has begun, the
//! store returns to its usual setting. The store keeps that setting and the progress of the
//! rewrite, so a conversion can be interrupted and repeated.

use std::fmt;

use admin_api::AdminError;
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{
    BUCKET_POLICY, FOOTPRINT, SET_STORE_REDUNDANCY, STATUS, STORE_REDUNDANCY,
};
use admin_api::status::NodeInfo;
use admin_api::status::servers::{NewRedundancy, RedundancyReport};
use bootstrap::sizes::human;
use client::HttpAdmin;
use domain::Scheme;
use domain::capacity::{Disk, Layout};
use domain::redundancy::{StoreRedundancy, fits, narrower};
use domain::registry::NodeState;

use super::rewrite::{self, if_found};
use crate::context::Call;

/// The plan of a conversion. It is displayed as a description of its steps.
pub(super) struct Conversion {
    /// `None` if new objects already fit on the remaining disks, as after an interruption.
    change: Option<Change>,
    /// The bytes of the objects whose stripes are too wide.
    bytes: u64,
    /// The number of objects in all buckets.
    pub objects: u64,
    /// A sentence about unfinished uploads, or nothing.
    uploads: String,
}

/// A change of the store's redundancy.
struct Change {
    setting: StoreRedundancy,
    /// The setting to which the store returns. `None` if the new setting has to stay.
    usual: Option<String>,
}

/// The facts from which the new setting is chosen.
struct Facts<'a> {
    /// The setting that the owner has chosen.
    usual: StoreRedundancy,
    /// The code of new objects, which is too wide.
    scheme: Scheme,
    /// The bytes of the objects whose stripes are too wide.
    bytes: u64,
    /// The disks with those that are to be removed.
    before: &'a [Disk],
    after: &'a [Disk],
}

impl Conversion {
    /// Plans the conversion that lets the disks `leaving` be drained. The inner error says what the
    /// owner has to do first, if a conversion cannot succeed.
    pub(super) async fn plan(
        call: &Call,
        admin: &HttpAdmin,
        leaving: &[NodeInfo],
    ) -> Result<Result<Self, String>, AdminError> {
        let mut status = admin.fetch(&STATUS).await?;
        let before = status.free_space();
        status.nodes.retain(|node| {
            node.state == NodeState::In
                && !node.lost
                && leaving.iter().all(|disk| disk.id != node.id)
        });
        let after = status.free_space();
        let too_wide = |code: Option<&str>| {
            let scheme: Scheme = code?.parse().ok()?;
            (scheme.shards() > after.len()).then_some(scheme)
        };

        // A bucket's own policy is a choice of its owner, which a removal must not change.
        let mut objects = 0;
        for bucket in admin.usage(None).await? {
            objects += bucket.objects;
            let which = WhichBucket {
                bucket: bucket.bucket,
            };
            let policy = if_found(admin.query(&BUCKET_POLICY, &which).await)?;
            if let Some(scheme) = too_wide(policy.unwrap_or_default().ec.as_deref()) {
                return Ok(Err(format!(
                    "Or give the bucket {name}, which asks for {scheme}, a redundancy that fits on \
                     {} disks with `kvfs bucket redundancy {name}`, and run this command again",
                    after.len(),
                    name = which.bucket
                )));
            }
        }

        let uploads = blocking_uploads(call).await;
        let footprint = admin.fetch(&FOOTPRINT).await?;
        let bytes = footprint
            .kinds
            .iter()
            .filter(|kind| kind.copies.is_none() && too_wide(kind.ec.as_deref()).is_some())
            .map(|kind| kind.bytes)
            .sum();
        let mut plan = Self {
            change: None,
            bytes,
            objects,
            uploads,
        };

        let report = if_found(admin.fetch(&STORE_REDUNDANCY).await)?.unwrap_or_default();
        let Some(scheme) = too_wide(report.ec.as_deref()) else {
            return Ok(Ok(plan));
        };
        if report.is_overridden {
            return Ok(Err(format!(
                "Or restart the servers without the code {scheme} in their settings, such as \
                 KVFS_REDUNDANCY, and run this command again"
            )));
        }
        let usual = report.usual_setting.unwrap_or(report.setting);
        let facts = Facts {
            usual: usual.parse().unwrap_or(StoreRedundancy::Auto),
            scheme,
            bytes: plan.bytes,
            before: &before,
            after: &after,
        };
        Ok(match choose(&facts) {
            Ok((setting, is_interim)) => {
                let usual = is_interim.then_some(usual);
                plan.change = Some(Change { setting, usual });
                Ok(plan)
            }
            Err(lacking) => Err(format!(
                "The other disks lack room for about {} of objects",
                human(lacking)
            )),
        })
    }

    /// Returns the advice to convert the objects with single commands, so that `removal` succeeds.
    pub(super) fn commands(&self, removal: &str) -> String {
        let set = |setting: &dyn fmt::Display| format!("`kvfs cluster redundancy {setting}`");
        let change = self.change.as_ref();
        let mut steps = Vec::from_iter(change.map(|change| set(&change.setting)));
        steps.push("`kvfs bucket rewrite --all --wait`, `kvfs gc --apply`".into());
        steps.push(format!("`{removal}`"));
        steps.extend(change.and_then(|change| Some(set(change.usual.as_ref()?))));
        format!(
            "Or rewrite the objects. {}Run in this order: {}",
            self.uploads,
            steps.join(", ")
        )
    }

    /// Returns the setting that the store gets, or `None` if it keeps its setting.
    pub(super) fn setting(&self) -> Option<String> {
        Some(self.change.as_ref()?.setting.to_string())
    }

    /// Gives the store the setting with which the objects are rewritten. If they would not fit on
    /// the disks, restores the earlier setting and fails. Returns a warning if that is uncertain.
    pub(super) async fn change_setting(
        &self,
        call: &Call,
        admin: &HttpAdmin,
    ) -> Result<Option<String>, AdminError> {
        let Some(Change { setting, usual }) = &self.change else {
            return rewrite::check_space(call).await;
        };
        let before = admin.fetch(&STORE_REDUNDANCY).await?;
        let new = NewRedundancy {
            setting: setting.to_string(),
            is_interim: usual.is_some(),
        };
        admin.send(&SET_STORE_REDUNDANCY, &new).await?;

        // The estimate uses the store's current setting, so it cannot come first.
        let checked = rewrite::check_space(call).await;
        if checked.is_err() {
            for request in restoring(before) {
                admin.send(&SET_STORE_REDUNDANCY, &request).await?;
            }
        }
        checked
    }
}

impl fmt::Display for Conversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the remaining disks are too few for the erasure code, so kvfs ")?;
        if let Some(change) = &self.change {
            write!(
                f,
                "sets the redundancy of the store to {}, ",
                change.setting
            )?;
        }
        write!(
            f,
            "rewrites {} of objects, and deletes the old stripes and all other garbage at once. ",
            human(self.bytes)
        )?;
        if let Some(Change {
            usual: Some(usual), ..
        }) = &self.change
        {
            write!(f, "It then returns to the setting {usual}. ")?;
        }
        write!(
            f,
            "{}The objects stay readable, but may survive fewer failures afterwards, and earlier \
             backup files of the metadata cannot restore them",
            self.uploads
        )
    }
}

/// Returns the store to its usual setting, if a conversion has replaced that. Call this when the
/// drain has begun, because the usual setting then chooses a code for the remaining disks.
pub(super) async fn end_interim_setting(admin: &HttpAdmin) -> Result<(), AdminError> {
    let report: Option<RedundancyReport> = if_found(admin.fetch(&STORE_REDUNDANCY).await)?;
    if let Some(usual) = report.and_then(|report| report.usual_setting) {
        admin
            .send(&SET_STORE_REDUNDANCY, &NewRedundancy::lasting(usual))
            .await?;
    }
    Ok(())
}

/// Returns a sentence about unfinished multipart uploads, if there are any. A rewrite does not
/// convert their stripes.
pub(super) async fn blocking_uploads(call: &Call) -> String {
    match rewrite::estimate(call).await {
        Ok(plan) if plan.striped_uploads.is_empty() => String::new(),
        Ok(plan) => format!(
            "Unfinished uploads keep their stripes, so first complete or abort these with an S3 \
             client: {}. ",
            plan.striped_uploads.join(", ")
        ),
        // The list only adds detail to the advice, so any error leads to the general advice.
        Err(_) => "First complete or abort any unfinished uploads. ".into(),
    }
}

/// Returns the requests that give the store the settings of `report` again.
fn restoring(report: RedundancyReport) -> Vec<NewRedundancy> {
    let Some(usual) = report.usual_setting else {
        return vec![NewRedundancy::lasting(report.setting)];
    };
    let interim = NewRedundancy {
        setting: report.setting,
        is_interim: true,
    };
    vec![NewRedundancy::lasting(usual), interim]
}

/// Returns the setting for the conversion, and whether the store can return to its usual setting
/// afterwards. If the objects fit in no form, returns the bytes that lack space.
fn choose(facts: &Facts<'_>) -> Result<(StoreRedundancy, bool), u64> {
    let layout = |disks, scheme| Layout {
        disks,
        scheme,
        copies: 3,
        quorum: 1,
    };

    // Prefer the code that the usual setting will choose for the remaining disks, so that the
    // objects need no second rewrite.
    let domains = layout(facts.after, None).disks_by_domain();
    if let Some(next) = facts.usual.scheme(&domains)
        && fits(next, &layout(facts.before, None).disks_by_domain())
    {
        let freed = facts.bytes / facts.scheme.data() as u64 * facts.after.len() as u64;
        if layout(facts.after, Some(next)).lacking_bytes(facts.bytes, freed) == 0 {
            return Ok((StoreRedundancy::Scheme(next), true));
        }
    }

    // If copies do not fit, the code has to stay. The usual setting would store new objects in a
    // form for which there is not enough free space.
    let setting = narrower(facts.after, facts.scheme, facts.bytes)?;
    Ok((setting, setting == StoreRedundancy::Copies))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn refused_conversion_restores_the_usual_and_the_interim_setting() {
        let cases = [
            ("auto", None, vec![("auto", false)]),
            ("4+2", Some("auto"), vec![("auto", false), ("4+2", true)]),
        ];
        for (setting, usual, expected) in cases {
            let requests = restoring(RedundancyReport {
                setting: setting.into(),
                usual_setting: usual.map(String::from),
                ..RedundancyReport::default()
            });
            let sent = requests.iter();
            let sent = sent.map(|new| (new.setting.as_str(), new.is_interim));
            assert_eq!(Vec::from_iter(sent), expected);
        }
    }

    #[test]
    fn conversion_prefers_the_code_that_the_usual_setting_chooses_next() {
        #[rustfmt::skip]
        let cases = [
            // usual  scheme  disks  free GiB  setting, and whether it is interim
            ("auto",  "4+2",  6,     100,      Some(("copies", true))),
            ("auto",  "6+3",  9,     100,      Some(("4+2", true))),
            ("EC:2",  "6+2",  8,     100,      Some(("5+2", true))),
            ("auto",  "4+2",  6,     2,        Some(("3+2", false))),
            ("auto",  "4+2",  6,     0,        None),
        ];
        for (usual, scheme, count, free, expected) in cases {
            let scheme: Scheme = scheme.parse().unwrap();
            let bytes = 12 * GIB;
            let disk = Disk {
                domain: "a".into(),
                pool: None,
                weight: 1,
                writable_bytes: Some(free * GIB),
                used_bytes: bytes / scheme.data() as u64,
            };
            let disks = vec![disk; count];
            let facts = Facts {
                usual: usual.parse().unwrap(),
                scheme,
                bytes,
                before: &disks,
                after: &disks[1..],
            };
            let expected =
                expected.map(|(setting, is_interim)| (setting.parse().unwrap(), is_interim));
            assert_eq!(choose(&facts).ok(), expected, "{usual}, {scheme}, {free}");
        }
    }
}
