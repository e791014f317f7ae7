//! The operator of a restored site chooses between catching up and keeping the rollback.

use std::collections::{BTreeMap, BTreeSet};

use api::offsite::Order;
use domain::feed::sites::RollbackChoice;

use super::Program;
use super::oracle::{Author, Cause};
use super::view::{Read, Version};
use super::violation::Kind;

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
}

impl Program {
    /// Resumes a restored site in one of the ways that `kvfs backup resume` offers.
    pub(super) async fn choose(&mut self, nth: usize) {
        let model = &self.oracle.sites[nth];
        if model.awaits_choice && model.settings.sends && self.random.chance(500) {
            self.keep_rollback(nth).await;
        } else {
            self.choose_catching_up(nth).await;
        }
    }

    async fn choose_catching_up(&mut self, nth: usize) {
        let orders = [Order::Resume, Order::Choose(RollbackChoice::CatchUp)];
        let order = self.random.pick(&orders).clone();
        self.resume(nth, order).await;
    }

    async fn resume(&mut self, nth: usize, order: Order) {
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
        self.resume(nth, Order::Choose(RollbackChoice::Keep)).await;
        let is_idle = self.settle().await;
        self.observe(nth, Cause::Maintenance).await;
        self.oracle.keeping = None;
        let rewritten = std::mem::take(&mut self.oracle.rewritten_keys);
        if !is_idle {
            return;
        }
        for (key, before) in before {
            self.check_write(nth, &key, &before, rewritten.contains(&key))
                .await;
            self.check_kept(nth, &key, &before).await;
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
                later,
            };
            before.insert(key.clone(), state);
        }
        before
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
    async fn check_kept(&mut self, nth: usize, key: &str, before: &KeyBefore) {
        let oracle = &self.oracle;
        let view = &oracle.sites[nth].view;
        let is_own = |later: &Version| oracle.authors.get(later) == Some(&Author::Client(nth));
        // A client of another site can also have changed the key by removing one of its entries.
        let is_intact = before
            .versions
            .iter()
            .all(|old| view.versions.contains(old));
        if !is_intact || !before.later.iter().all(is_own) {
            return;
        }

        // Only a target still has the object that this site had expired or purged. A delete marker
        // would hide that object, so the key must be listed instead.
        let was_given_up = before
            .versions
            .last()
            .is_some_and(|last| oracle.is_expiry_of(nth, last))
            || before
                .later
                .iter()
                .any(|later| oracle.sites[nth].removed.contains_key(later));
        if before.read == Read::Absent && was_given_up {
            for target in self.all().filter(|site| *site != nth) {
                if self.sites.all[nth]
                    .status(target)
                    .await
                    .spared_keys
                    .contains(key)
                {
                    return;
                }
            }
        }

        let mut faults = Vec::new();
        if self.sites.all[nth].read(&format!("/docs/{key}")).await != before.read {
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
