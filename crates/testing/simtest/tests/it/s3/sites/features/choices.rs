//! A site was restored from one of its backups. Its operator either lets it catch up with the other
//! sites, or keeps the rollback, so that the site's own later writes stop being current everywhere.
//!
//! An entry is a version or a delete marker, and the targets are the sites to which the restored
//! site replicates.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::recovery::offsite::OperatorRequest;
use domain::feed::sites::RollbackChoice;

use super::Program;
use super::oracle::{Author, Cause, Reinstated};
use super::view::{Read, Version};
use super::violation::Kind;
use crate::s3::sites::rollbacks::CATCH_UP;

/// A key at the moment in which the operator chooses to keep the rollback.
struct KeyBefore {
    /// What a client reads at the restored site.
    read: Read,
    /// The versions there.
    versions: Vec<Version>,
    /// The newest entry at each site, apart from the markers of that site's own expiries.
    newest: Vec<Option<Version>>,
    /// The entries of other sites that would become current at the restored site.
    later: Vec<Version>,
    /// Whether another site has other tags for the object that the restored site serves.
    has_other_tags: bool,
    /// The targets that must write an entry again, each with that entry.
    hidden: Vec<(usize, Version)>,
}

impl Program {
    /// Resumes a restored site in one of the ways that `kvfs cluster resume` offers.
    pub(super) async fn choose(&mut self, nth: usize) {
        let model = &self.oracle.sites[nth];
        if model.awaits_choice && model.settings.sends && self.random.chance(500) {
            self.keep_rollback(nth).await;
        } else {
            self.choose_catching_up(nth).await;
        }
    }

    pub(super) async fn choose_catching_up(&mut self, nth: usize) {
        let orders = [OperatorRequest::Resume, CATCH_UP];
        let mut order = self.random.pick(&orders).clone();
        let site = &self.sites.all[nth];
        if matches!(order, OperatorRequest::Resume) && site.needs_choice().await {
            assert!(
                !site.order(order).await,
                "a plain resume has undone a rollback"
            );
            order = CATCH_UP;
        }
        self.resume(nth, order).await;
    }

    async fn resume(&mut self, nth: usize, order: OperatorRequest) {
        self.oracle.journal.note(format!("  site {nth}: {order:?}"));
        assert!(self.sites.all[nth].order(order).await);
        self.paused.retain(|paused| *paused != nth);
        self.oracle.sites[nth].awaits_choice = false;
    }

    /// Keeps a rollback while nothing else happens, and checks the result for each key.
    async fn keep_rollback(&mut self, nth: usize) {
        self.sites.links.mend();
        for other in self.paused.clone() {
            if other != nth {
                self.choose_catching_up(other).await;
            }
        }
        let before = self.keys_before(nth).await;

        self.oracle.keeping = Some(nth);
        self.resume(nth, OperatorRequest::ResumeWithChoice(RollbackChoice::Keep))
            .await;
        let is_idle = self.settle().await;
        self.observe(nth, Cause::Maintenance).await;
        self.oracle.keeping = None;
        let rewritten = std::mem::take(&mut self.oracle.rewritten_keys);
        let reinstated = std::mem::take(&mut self.oracle.reinstated);
        for written in &reinstated {
            self.check_copy(written).await;
        }
        if !is_idle {
            return;
        }
        for (key, before) in before {
            self.check_write(nth, &key, &before, rewritten.contains(&key))
                .await;
            let copies = reinstated.iter().filter(|written| written.copy.key == key);
            let copies = Vec::from_iter(copies);
            self.check_reinstated(nth, &key, &before, &copies).await;
            self.check_kept(nth, &key, &before, &copies).await;
        }
    }

    async fn keys_before(&self, nth: usize) -> BTreeMap<String, KeyBefore> {
        let views = Vec::from_iter(self.oracle.sites.iter().map(|model| &model.view));
        let mut keys = BTreeSet::from_iter(views.iter().flat_map(|view| view.latest.keys()));
        // The test itself writes these keys while it waits.
        keys.retain(|key| !key.starts_with("wake-"));

        let mut before = BTreeMap::new();
        for key in keys {
            let versions = views[nth].of_key(key);
            let mut later = Vec::new();
            for (site, view) in views.iter().enumerate() {
                later.extend(view.of_key(key).into_iter().filter(|version| {
                    Some(version) > versions.last() && !self.oracle.is_expiry_of(site, version)
                }));
            }
            let mut tags = BTreeSet::new();
            if let Some(current) = views[nth].current(key) {
                for site in &self.sites.all {
                    let head = format!("GET {}&tagging", current.path());
                    let response = site.send(&head, "").await;
                    tags.extend((response.status == 200).then_some(response.body));
                }
            }
            let state = KeyBefore {
                has_other_tags: tags.len() > 1,
                read: self.sites.all[nth].read(&format!("/docs/{key}")).await,
                versions,
                newest: Vec::from_iter(self.all().map(|site| self.newest(site, key))),
                hidden: self.hidden_entries(nth, key, &later),
                later,
            };
            before.insert(key.clone(), state);
        }
        before
    }

    /// Returns the entries that the targets must make current again, because the restored site's
    /// later writes hide them and the restore point must not replace them. Such an entry is another
    /// site's write, or an object that only the target served.
    fn hidden_entries(&self, nth: usize, key: &str, later: &[Version]) -> Vec<(usize, Version)> {
        let oracle = &self.oracle;
        let restored = &oracle.sites[nth];
        let has_object = restored.view.current(key).is_some();
        let mut hidden = Vec::new();
        for target in self.all().filter(|site| *site != nth) {
            let Some(top) = self.newest(target, key) else {
                continue;
            };
            let mut entries = oracle.sites[target].view.of_key(key).into_iter();
            let good = entries.rfind(|entry| *entry <= top && !oracle.is_rolled_back(nth, entry));
            let Some(good) = good.filter(|good| *good != top) else {
                continue;
            };
            let is_foreign = later.contains(&good)
                && matches!(oracle.authors.get(&good), Some(Author::Client(site)) if *site != nth);
            let was_given_up = !has_object
                && !restored.settings.deletes_versions
                && restored.had.contains(&good)
                && self.newest(nth, key).is_none_or(|ours| ours <= good);
            let is_needed = if good.is_marker {
                is_foreign && has_object && !top.is_marker
            } else {
                is_foreign || was_given_up
            };
            if is_needed {
                hidden.push((target, good));
            }
        }
        hidden
    }

    /// Checks that a target has written nothing but a copy of its newest entry below the
    /// rolled-back writes.
    async fn check_copy(&mut self, written: &Reinstated) {
        let site = &self.sites.all[written.site];
        let copy = &written.copy;
        let mut is_copy = false;
        for original in &written.originals {
            if original.is_marker || copy.is_marker {
                is_copy |= original.is_marker == copy.is_marker;
                continue;
            }
            // A delete that was still on its way may have removed the original since.
            let read = site.read(&original.path()).await;
            is_copy |= read == Read::Absent || read == site.read(&copy.path()).await;
        }
        if !is_copy {
            let text = format!("{written:?}");
            self.oracle
                .journal
                .report(Kind::LastGoodNotReinstated, text);
        }
    }

    /// Checks that each hidden entry was written again, and that its key is listed.
    async fn check_reinstated(
        &mut self,
        nth: usize,
        key: &str,
        before: &KeyBefore,
        copies: &[&Reinstated],
    ) {
        for (target, good) in &before.hidden {
            if !self.oracle.sites[*target].view.versions.contains(good) {
                continue;
            }
            let status = self.sites.all[nth].status(*target).await;
            let is_right = if copies.iter().any(|written| written.site == *target) {
                status.spared_keys.contains(key)
            } else {
                // The work for a third site can have changed the key first.
                self.all().len() > 2
                    && (self.newest(*target, key) != before.newest[*target]
                        || status.failed_keys.contains(key))
            };
            if !is_right {
                let text = format!("{good:?} at site {target}: {copies:?}, {}", status.text);
                self.oracle
                    .journal
                    .report(Kind::LastGoodNotReinstated, text);
            }
        }
    }

    /// Checks that a key was written only if it differed, and not if another site had written it.
    async fn check_write(&mut self, nth: usize, key: &str, before: &KeyBefore, is_written: bool) {
        let targets = Vec::from_iter(self.all().filter(|site| *site != nth));
        let is_object = |entry: &Option<Version>| entry.as_ref().is_some_and(|top| !top.is_marker);
        let has_object = before.read != Read::Absent;
        let differs = |target: &usize| {
            let theirs = &before.newest[*target];
            *theirs != before.newest[nth] && (has_object || is_object(theirs))
        };
        if is_written && !targets.iter().any(differs) && !before.has_other_tags {
            let text = format!("site {nth} has written {key}");
            self.oracle
                .journal
                .report(Kind::NeedlessRollbackWrite, text);
        }

        let is_foreign = |target: &usize| {
            before.newest[*target].as_ref().is_some_and(|top| {
                let author = self.oracle.authors.get(top);
                before.later.contains(top)
                    && matches!(author, Some(Author::Client(site)) if *site != nth)
            })
        };
        if !targets.iter().all(is_foreign) {
            return;
        }
        // A key that the restored site has never heard of needs no mention.
        let mut is_listed = before.versions.is_empty() || !targets.iter().any(differs);
        for &target in &targets {
            let status = self.sites.all[nth].status(target).await;
            is_listed |= status.spared_keys.contains(key);
        }
        if is_written || !is_listed {
            let text = format!("site {nth}, {key}: written {is_written}, listed {is_listed}");
            self.oracle
                .journal
                .report(Kind::ForeignWriteNotSpared, text);
        }
    }

    /// Checks that the restored site's own later writes are current at no site.
    async fn check_kept(
        &mut self,
        nth: usize,
        key: &str,
        before: &KeyBefore,
        copies: &[&Reinstated],
    ) {
        let oracle = &self.oracle;
        let view = &oracle.sites[nth].view;
        let is_own = |later: &Version| oracle.authors.get(later) == Some(&Author::Client(nth));
        // A client of another site can also have changed the key by removing one of its entries.
        let is_intact = before
            .versions
            .iter()
            .all(|old| view.versions.contains(old));
        // A site sends the delete marker of a key that its client has purged, although no site had
        // that marker any more.
        let is_purged_elsewhere = view.latest.get(key).is_some_and(|latest| {
            let has_purged =
                |site: usize| site != nth && oracle.sites[site].removed.contains_key(latest);
            let author = oracle.authors.get(latest);
            latest.is_marker
                && !before.versions.contains(latest)
                && matches!(author, Some(Author::Client(site)) if has_purged(*site))
        });
        if !is_intact || is_purged_elsewhere || !before.later.iter().all(is_own) {
            return;
        }

        // Only a target still has the object that this site had expired or purged. A delete marker
        // would hide that object, so with three sites, a target that lacks it only lists the key.
        let was_given_up = before
            .versions
            .last()
            .is_some_and(|last| oracle.is_expiry_of(nth, last))
            || before
                .later
                .iter()
                .any(|later| oracle.sites[nth].removed.contains_key(later));
        if before.read == Read::Absent && was_given_up && self.all().len() > 2 {
            for target in self.all().filter(|site| *site != nth) {
                let status = self.sites.all[nth].status(target).await;
                let has_copy = copies.iter().any(|written| written.site == target);
                if status.spared_keys.contains(key) && !has_copy {
                    return;
                }
            }
        }

        // If only a target served the object, its new copy is replicated to the restored site,
        // unless that fails.
        let mut has_returned = false;
        for written in copies {
            let target = &oracle.sites[written.site];
            let last = before.versions.last();
            let was_undeleted = last.is_some_and(|last| target.removed.contains_key(last));
            if before.read == Read::Absent && (was_given_up || was_undeleted) {
                has_returned |= view.latest.get(key) == Some(&written.copy);
                if target.settings.sends {
                    let status = self.sites.all[written.site].status(nth).await;
                    has_returned |= status.failed_keys.contains(key);
                }
            }
        }

        let mut faults = Vec::new();
        if !has_returned && self.sites.all[nth].read(&format!("/docs/{key}")).await != before.read {
            faults.push(format!("site {nth} has {:?}", view.latest.get(key)));
        }
        for target in self.all().filter(|site| *site != nth) {
            // What the restored site had removed before its restore point stays at the target.
            let served = oracle.sites[target].view.current(key).filter(|served| {
                before.later.contains(served) && !oracle.sites[nth].removed.contains_key(*served)
            });
            let status = self.sites.all[nth].status(target).await;
            if served.is_some() && !status.failed_keys.contains(key) {
                faults.push(format!("site {target} serves {served:?}"));
            }
        }
        for text in faults {
            self.oracle.journal.report(Kind::RollbackNotKept, text);
        }
    }

    fn newest(&self, site: usize, key: &str) -> Option<Version> {
        let versions = self.oracle.sites[site].view.of_key(key);
        let is_shared = |version: &Version| !self.oracle.is_expiry_of(site, version);
        versions.into_iter().rfind(is_shared)
    }
}
