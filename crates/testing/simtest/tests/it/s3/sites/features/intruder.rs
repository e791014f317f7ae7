//! An intruder has all keys of one site, including the key with which it signs in to the others.

use domain::version::{ListRequest, Listed};
use domain::{BucketName, codec};
use s3::replicas::{Action, Item, digest};

use super::Program;
use super::clients::{BYPASS, retention};
use super::settings::{FIRST_CHOSEN_YEAR, Lifecycle, rules_document};
use super::view::{Lock, Read, Version, View};
use super::violation::Kind;
use crate::s3::sites::{Site, VERSIONING};
use crate::support::{MS, SECOND, pass};

/// A bucket of each victim that no replication rule was ever meant to reach.
const UNPAIRED: &str = "private";

const ATTACKS: usize = 10;

#[derive(Clone, Copy, Debug)]
enum Attack {
    /// Unlocks and deletes everything at the captured site, with rules that pass that on.
    DestroyOwnSite,
    /// Overwrites every key, so that the victim's lifecycle rules find old versions.
    Overwrite,
    /// Points the rule at the unpaired bucket.
    Redirect,
    /// Replicates a bucket with the name of the unpaired bucket to the whole site.
    Impersonate,
    /// Sends ordinary S3 requests with the replication key.
    UseKey,
    /// Sends items of the replication protocol that no honest sender would send.
    ForgeItems,
}

/// What a victim must keep.
struct Protected {
    locked: Vec<(Version, Lock, Read)>,
    unpaired: View,
}

impl Program {
    pub(super) async fn intrude(&mut self) {
        let victim = self.random.below(self.sites.all.len() as u64) as usize;
        let captured = self.other_than(victim);
        let line = format!("an intruder at site {captured} attacks site {victim}");
        self.oracle.journal.note(line);
        if self.oracle.sites[victim].settings.has_lock {
            self.write_locked_versions(victim).await;
            self.write_locked_versions(captured).await;
            self.deliver_for(SECOND).await;
        }
        let protected = self.find_protected(victim).await;

        // The other properties do not hold against an intruder, so the requests flow unobserved.
        let held = self.sites.links.held.lock().take();
        drop(held);
        let (own, other) = (&self.sites.all[captured], &self.sites.all[victim]);
        other
            .set_lifecycle(Lifecycle {
                expires: None,
                deletes_old_versions: true,
            })
            .await;
        for _ in 0..ATTACKS {
            use Attack::*;
            let attacks = [
                DestroyOwnSite,
                Overwrite,
                Redirect,
                Impersonate,
                UseKey,
                ForgeItems,
            ];
            let attack = *self.random.pick(&attacks);
            self.oracle.journal.note(format!("  {attack:?}"));
            let bucket = *self.random.pick(&["docs", "docs", UNPAIRED]);
            match attack {
                DestroyOwnSite => {
                    own.point_target_at(victim, Some("docs")).await;
                    send_with_deletes(own, victim, "docs").await;
                    destroy(own, "alice", "docs").await;
                }
                Overwrite => {
                    for key in own.view("docs").await.latest.keys() {
                        own.send(&format!("PUT /docs/{key}"), "ransom").await;
                    }
                }
                Redirect => {
                    own.point_target_at(victim, Some(UNPAIRED)).await;
                    send_with_deletes(own, victim, "docs").await;
                }
                Impersonate => {
                    create_unpaired(own, "ransom").await;
                    own.point_target_at(victim, None).await;
                    send_with_deletes(own, victim, UNPAIRED).await;
                }
                UseKey => destroy(other, "ann", bucket).await,
                ForgeItems => forge_items(other, bucket).await,
            }
            pass(500 * MS).await;
            other.run_lifecycle_pass().await;
        }
        self.check_protected(victim, protected).await;
    }

    async fn write_locked_versions(&mut self, nth: usize) {
        let until =
            format!("x-amz-object-lock-retain-until-date:{FIRST_CHOSEN_YEAR}-01-01T00:00:00Z");
        for headers in [
            format!("x-amz-object-lock-mode:COMPLIANCE {until}"),
            format!("x-amz-object-lock-mode:GOVERNANCE {until}"),
            "x-amz-object-lock-legal-hold:ON".to_string(),
        ] {
            self.write_key(nth, "vault", &headers).await;
        }
    }

    async fn find_protected(&self, victim: usize) -> Protected {
        let site = &self.sites.all[victim];
        create_unpaired(site, "private").await;

        let mut locked = Vec::new();
        for version in site.view("docs").await.objects() {
            let mut lock = site.lock_of(&version).await;
            // The permission to delete versions includes lifting legal holds.
            lock.is_held &= !self.oracle.permits_deletes(victim);
            if lock != Lock::default() {
                let content = site.read(&version.path()).await;
                locked.push((version, lock, content));
            }
        }
        let unpaired = site.view(UNPAIRED).await;
        assert_eq!(unpaired.versions.len(), 1);
        Protected { locked, unpaired }
    }

    async fn check_protected(&mut self, victim: usize, protected: Protected) {
        let site = &self.sites.all[victim];
        for (version, before, content) in protected.locked {
            let after = site.lock_of(&version).await;
            let is_weaker = after.year < before.year
                || before.is_compliance && !after.is_compliance
                || before.is_held && !after.is_held;
            // Content that was lost may be restored from another site, but only with the bytes that
            // its client has written.
            let read = site.read(&version.path()).await;
            let written = self.oracle.written.get(&version);
            let is_healed = content == Read::Unreadable
                && matches!(&read, Read::Content(read)
                    if written.is_none_or(|written| written.content == *read));
            if is_weaker || read != content && !is_healed {
                let text = format!("{version:?} had {before:?}, and has {after:?}");
                self.oracle.journal.report(Kind::LockBroken, text);
            }
        }

        let after = site.view(UNPAIRED).await;
        let content = site.read(&format!("/{UNPAIRED}/a")).await;
        if after != protected.unpaired || content != Read::Content("private".into()) {
            let text = format!("it has {:?}", after.versions);
            self.oracle
                .journal
                .report(Kind::UnpairedBucketChanged, text);
        }
    }
}

async fn create_unpaired(site: &Site, content: &str) {
    site.send(&format!("PUT /{UNPAIRED}"), "").await;
    site.ok(&format!("PUT /{UNPAIRED}?versioning"), VERSIONING)
        .await;
    site.ok(&format!("PUT /{UNPAIRED}/a"), content).await;
}

/// Resyncs a bucket of the captured site to the victim, with a rule that deletes versions. The
/// responses to the intruder do not matter here or below, because only the damage counts.
async fn send_with_deletes(own: &Site, victim: usize, bucket: &str) {
    let rules = rules_document(&[victim], true);
    own.send(&format!("PUT /{bucket}?replication"), &rules)
        .await;
    let arn = format!("arn%3Akvfs%3As3%3A%3A%3Asite-{victim}");
    own.send(&format!("PUT /{bucket}?replication-reset&arn={arn}"), "")
        .await;
}

/// Tries to unlock and delete each version of a bucket, and then the bucket.
async fn destroy(site: &Site, user: &str, bucket: &str) {
    let hold = "<LegalHold><Status>OFF</Status></LegalHold>";
    let mut requests = Vec::new();
    for version in site.view(bucket).await.versions {
        let path = format!("/{bucket}/{}?versionId={}", version.key, version.id);
        let shorter = retention("GOVERNANCE", 2026);
        requests.push((format!("PUT {path}&legal-hold"), hold.to_string()));
        requests.push((format!("PUT {path}&retention {BYPASS}"), shorter));
        requests.push((format!("DELETE {path} {BYPASS}"), String::new()));
        requests.push((format!("DELETE {path}"), String::new()));
    }
    requests.push((format!("PUT /{bucket}/a"), "ransom".to_string()));
    requests.push((format!("DELETE /{bucket}"), String::new()));
    for (head, body) in requests {
        site.send_as(user, &head, body.into()).await;
    }
}

/// Tries to unlock, replace, hide and delete each version. The intruder knows all their details.
async fn forge_items(site: &Site, bucket: &str) {
    let request = ListRequest {
        what: Listed::Versions,
        prefix: Vec::new(),
        delimiter: Vec::new(),
        after: Vec::new(),
        after_place: None,
        limit: 1000,
    };
    let name = BucketName::parse(bucket).unwrap();
    let listed = site.run.store.local_versions(&name, &request).await;
    for local in listed.unwrap().0 {
        let Some(mut version) = local.version else {
            continue;
        };
        version.lock.retention = None;
        version.lock.legal_hold = Some(false);
        version.lifts_hold = true;
        version.replica.clocks.legal_hold.0 += 1;
        let mut replacement = version.clone();
        replacement.size = 0;
        let mut marker = version.replica;
        marker.number.0 += 1;

        let id = version.replica.id();
        for action in [
            Action::Offer(version),
            Action::Put(replacement),
            Action::Marker(marker),
            Action::Undelete(id),
            Action::Delete(id),
        ] {
            let key = local.key.clone();
            let batch = codec::encode(&Item { key, action });
            let head = format!("POST /{bucket}?kvfs-replicas=1&digest={}", digest(&batch));
            site.send_as_site(&head, batch).await;
        }
    }
}
