//! Judges each change in the list of a site's versions by its cause.
//!
//! The oracle knows who has written and removed each version, because it has seen that happen. It
//! uses no code and no state of the stores, and does not predict when a version arrives.
//!
//! An entry is a version or a delete marker. A target is a site to which another one replicates,
//! and a resync sends it whatever it lacks. A site that was restored from an older backup *keeps
//! its rollback* if its operator chooses to undo the site's later writes at all sites.

use std::collections::{BTreeMap, BTreeSet};

use super::settings::Settings;
use super::view::{Version, View};
use super::violation::{Journal, Kind};

/// The only thing that has acted on a site since it was last observed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cause {
    Client,
    Lifecycle,
    /// A request from this other site.
    Site(usize),
    /// Work that must not change any version.
    Maintenance,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Author {
    /// A client of this site.
    Client(usize),
    /// A client of a store or a bucket that has been replaced since.
    FormerClient,
    /// A lifecycle rule, which has hidden the version `expired` behind a delete marker.
    Expiry { site: usize, expired: Version },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Remover {
    Client,
    Lifecycle,
}

/// An object as its client has uploaded it.
pub struct Written {
    pub site: usize,
    pub content: String,
    pub retention_year: Option<u32>,
}

/// What a site has, and what it can know about its past. A restore sets all of this back.
#[derive(Clone)]
pub struct SiteModel {
    pub settings: Settings,
    pub view: View,
    /// Every version that the site has or once had.
    pub had: BTreeSet<Version>,
    /// The versions that the site no longer has.
    pub removed: BTreeMap<Version, Remover>,
    /// Whether the site was restored, and its operator has not chosen yet.
    pub awaits_choice: bool,
    /// The delete markers of its lifecycle rules. Two sites can write the same marker.
    own_expiries: BTreeSet<Version>,
    /// The delete markers of other sites' lifecycle rules that this site has received as expiries.
    received_expiries: BTreeSet<Version>,
}

/// A resync that an operator has asked for.
pub struct Resync {
    /// The target's versions at that time.
    pub target_before: View,
    /// `None` while the comparison runs. Afterwards, the failed keys on which it is still working.
    pub unfinished: Option<BTreeSet<String>>,
    /// The keys that something else has changed at one of the two sites in the meantime.
    pub disturbed: BTreeSet<String>,
}

/// An entry that a target has written again for a site that keeps its rollback.
#[derive(Debug)]
pub struct Reinstated {
    pub site: usize,
    pub copy: Version,
    /// The entries of which it may be a copy. There are several only if their origin is uncertain.
    pub originals: Vec<Version>,
}

pub struct Oracle {
    pub sites: Vec<SiteModel>,
    pub authors: BTreeMap<Version, Author>,
    pub written: BTreeMap<Version, Written>,
    /// The removals that may be replicated: a client's removal of a delete marker, and any removal
    /// at a site whose rules delete versions.
    pub travelling: BTreeMap<Version, Remover>,
    /// The delete markers of lifecycle rules that a rule with `--delete-versions` has passed on.
    passed_on: BTreeSet<Version>,
    /// The delete markers that a client has removed when no older version was left, each with its
    /// site. A site that loses data may forget such a delete, so a loss of data clears this set.
    pub purged_markers: BTreeSet<(usize, Version)>,
    /// The versions that have become current again, each with its site.
    revived: BTreeSet<(usize, Version)>,
    /// The expiries that a sender had when the bucket of its target was replaced, each with the
    /// sender and the target. The first copy must not revive their objects.
    owed_expiries: BTreeSet<(usize, usize, Version)>,
    /// The delete markers that a site may still get, because a version that they hide has arrived
    /// there first.
    overtaken: BTreeSet<(usize, Version)>,
    /// The resyncs by sender and target.
    pub resyncs: BTreeMap<(usize, usize), Resync>,
    /// The site that is keeping its rollback at the moment.
    pub keeping: Option<usize>,
    /// The keys that this site has written to keep its rollback.
    pub rewritten_keys: BTreeSet<String>,
    /// The entries that its targets have written for that purpose.
    pub reinstated: Vec<Reinstated>,
    pub journal: Journal,
}

/// The difference between two views of one site.
struct Change {
    site: usize,
    before: View,
    added: Vec<Version>,
    gone: Vec<Version>,
}

impl SiteModel {
    fn new(settings: Settings) -> Self {
        Self {
            settings,
            view: View::default(),
            had: BTreeSet::new(),
            removed: BTreeMap::new(),
            awaits_choice: false,
            own_expiries: BTreeSet::new(),
            received_expiries: BTreeSet::new(),
        }
    }
}

impl Oracle {
    pub fn new(settings: Vec<Settings>) -> Self {
        Self {
            sites: settings.into_iter().map(SiteModel::new).collect(),
            authors: BTreeMap::new(),
            written: BTreeMap::new(),
            travelling: BTreeMap::new(),
            passed_on: BTreeSet::new(),
            purged_markers: BTreeSet::new(),
            revived: BTreeSet::new(),
            owed_expiries: BTreeSet::new(),
            overtaken: BTreeSet::new(),
            resyncs: BTreeMap::new(),
            keeping: None,
            rewritten_keys: BTreeSet::new(),
            reinstated: Vec::new(),
            journal: Journal::default(),
        }
    }

    /// Returns whether the other sites have the permission to delete versions at this site.
    pub fn permits_deletes(&self, nth: usize) -> bool {
        let mut others = (0..self.sites.len()).filter(|other| *other != nth);
        self.sites[nth].settings.is_trusting
            || others.any(|other| self.sites[other].settings.deletes_versions)
    }

    /// Records that a site has returned to a backup.
    pub fn restore(&mut self, nth: usize, model: SiteModel) {
        self.owed_expiries
            .retain(|(from, to, _)| ![*from, *to].contains(&nth));
        self.purged_markers.clear();
        self.sites[nth] = SiteModel {
            awaits_choice: true,
            ..model
        };
    }

    /// Records that a site has a new bucket, which knows nothing of the former one.
    pub fn empty(&mut self, nth: usize) {
        for author in self.authors.values_mut() {
            if *author == Author::Client(nth) {
                *author = Author::FormerClient;
            }
        }
        for (from, sender) in self.sites.iter().enumerate() {
            for latest in sender.view.latest.values() {
                if self.is_expiry_of(from, latest) && !sender.settings.deletes_versions {
                    self.owed_expiries.insert((from, nth, latest.clone()));
                }
            }
        }
        self.owed_expiries.retain(|(from, ..)| *from != nth);
        let old = &self.sites[nth];
        self.purged_markers.clear();
        self.sites[nth] = SiteModel {
            awaits_choice: old.awaits_choice,
            ..SiteModel::new(old.settings.clone())
        };
    }

    /// Judges the difference between the last view of a site and this one.
    pub fn observe(&mut self, site: usize, cause: Cause, view: View) {
        let before = std::mem::replace(&mut self.sites[site].view, view.clone());
        if before == view {
            return;
        }
        let mut change = Change {
            site,
            added: Vec::from_iter(view.versions.difference(&before.versions).cloned()),
            gone: Vec::from_iter(before.versions.difference(&view.versions).cloned()),
            before,
        };
        self.journal.note(format!(
            "    {cause:?} at site {site}: adds {:?}, removes {:?}",
            change.added, change.gone
        ));

        if self.keeping == Some(site) && cause != Cause::Client {
            self.record_rollback_writes(&mut change);
        }
        if let Some(from) = self.keeping.filter(|from| cause == Cause::Site(*from)) {
            self.record_reinstated(from, &mut change);
        }
        match cause {
            Cause::Client => self.record_client(&change),
            Cause::Lifecycle => self.judge_lifecycle(&change),
            Cause::Site(from) => self.judge_request(from, &change),
            Cause::Maintenance if change.added.is_empty() && change.gone.is_empty() => {}
            Cause::Maintenance => {
                let text = format!("site {site}");
                self.journal.report(Kind::MaintenanceChangedVersions, text);
            }
        }
        for version in &change.added {
            self.sites[site].removed.remove(version);
            self.sites[site].had.insert(version.clone());
        }
        self.record_side_effects(cause, &change);
        self.judge_expiry_markers(&change);
    }

    /// Removes from `change`, and records, the versions that a site has written to keep its
    /// rollback.
    fn record_rollback_writes(&mut self, change: &mut Change) {
        let added = std::mem::take(&mut change.added);
        for version in added {
            if self.authors.contains_key(&version) {
                change.added.push(version);
                continue;
            }
            self.rewritten_keys.insert(version.key.clone());
            self.sites[change.site].had.insert(version.clone());
            self.authors.insert(version, Author::Client(change.site));
        }
    }

    /// Removes from `change`, and records, the entries that a target has written for the rollback
    /// of the site `from`.
    fn record_reinstated(&mut self, from: usize, change: &mut Change) {
        let site = change.site;
        for copy in std::mem::take(&mut change.added) {
            if self.authors.contains_key(&copy) {
                change.added.push(copy);
                continue;
            }
            let originals = self.last_good(from, site, change.before.of_key(&copy.key));
            self.sites[site].had.insert(copy.clone());
            self.authors.insert(copy.clone(), Author::Client(site));
            self.reinstated.push(Reinstated {
                site,
                copy,
                originals,
            });
        }
    }

    /// Returns those `entries` of a site that can be the newest one below the rolled-back writes of
    /// `from`. Returns none if the newest entry is not such a write.
    fn last_good(&self, from: usize, site: usize, mut entries: Vec<Version>) -> Vec<Version> {
        // An expiry that its site has passed on can return to that site as an ordinary marker.
        let may_return = self.sites[site].settings.deletes_versions;
        entries.retain(|entry| may_return || !self.is_expiry_of(site, entry));
        let is_good = |entry: &Version| {
            self.sites[from].had.contains(entry)
                || matches!(self.authors.get(entry), Some(Author::Client(other)) if *other != from)
        };
        let mut candidates = Vec::new();
        if entries.pop().is_none_or(|newest| is_good(&newest)) {
            return candidates;
        }
        for entry in entries.into_iter().rev() {
            if is_good(&entry) {
                candidates.push(entry);
                break;
            }
            if !self.is_rolled_back(from, &entry) {
                candidates.push(entry);
            }
        }
        candidates
    }

    /// Returns whether a client of a restored site has written an entry after the restore point.
    pub fn is_rolled_back(&self, nth: usize, entry: &Version) -> bool {
        let model = &self.sites[nth];
        self.authors.get(entry) == Some(&Author::Client(nth))
            && !model.had.contains(entry)
            && model.view.latest.get(&entry.key) < Some(entry)
    }

    fn record_client(&mut self, change: &Change) {
        for version in &change.added {
            let author = Author::Client(change.site);
            self.authors.insert(version.clone(), author);
        }
        for version in &change.gone {
            self.record_removal(change.site, version, Remover::Client);
            let mut left = self.sites[change.site].view.versions.iter();
            if version.is_marker && !left.any(|older| older.is_object_below(version)) {
                self.purged_markers.insert((change.site, version.clone()));
            }
        }
    }

    fn record_removal(&mut self, site: usize, version: &Version, remover: Remover) {
        let model = &mut self.sites[site];
        model.removed.insert(version.clone(), remover);
        self.overtaken.remove(&(site, version.clone()));
        if model.settings.deletes_versions || version.is_marker && remover == Remover::Client {
            self.travelling.insert(version.clone(), remover);
        }
    }

    /// Checks that a pass has only hidden objects that expire, and only deleted old versions.
    fn judge_lifecycle(&mut self, change: &Change) {
        let site = change.site;
        let rules = self.sites[site].settings.lifecycle;
        let mut excess = Vec::new();
        for marker in &change.added {
            match change.before.current(&marker.key) {
                Some(expired) if marker.is_marker && rules.expires_key(&marker.key) => {
                    let expired = expired.clone();
                    let author = Author::Expiry { site, expired };
                    self.authors.insert(marker.clone(), author);
                    self.sites[site].own_expiries.insert(marker.clone());
                }
                _ => excess.push(marker),
            }
        }
        for version in &change.gone {
            let is_latest = change.before.latest.get(&version.key) == Some(version);
            let is_allowed = if is_latest {
                // Only a delete marker that hides nothing may go.
                version.is_marker
                    && self.sites[site].view.of_key(&version.key).is_empty()
                    && (rules.deletes_old_versions || rules.expires_key(&version.key))
            } else {
                rules.deletes_old_versions
            };
            excess.extend((!is_allowed).then_some(version));
            self.record_removal(site, version, Remover::Lifecycle);
        }
        if !excess.is_empty() {
            let text = format!("site {site} has changed {excess:?} under {rules:?}");
            self.journal.report(Kind::LifecycleExceedsRules, text);
        }
    }

    fn judge_request(&mut self, from: usize, change: &Change) {
        let to = change.site;
        if self.sites[to].awaits_choice {
            let text = format!("site {from} has changed site {to}");
            self.journal.report(Kind::RestoreUndone, text);
        }
        for version in &change.added {
            if !self.sites[to].had.contains(version) {
                let entries = self.sites[from].view.versions.iter();
                let above =
                    entries.filter(|entry| entry.is_marker && version.is_object_below(entry));
                self.overtaken
                    .extend(above.map(|marker| (to, marker.clone())));
            }
            if let Some(kind) = self.judge_arrival(from, change, version) {
                let text = format!("site {from} has sent {version:?} to site {to}");
                self.journal.report(kind, text);
            }
        }
        for version in &change.gone {
            let may_remove = version.is_marker || self.sites[from].settings.deletes_versions;
            match self.travelling.get(version).copied() {
                Some(remover) if may_remove => self.record_removal(to, version, remover),
                // A resync repairs the damage of a lifecycle rule that has been corrected.
                _ if self.is_expiry_of(to, version)
                    && self.resync_of(from, to, &version.key).is_some()
                    && !self.sites[to].settings.lifecycle.expires_key(&version.key) =>
                {
                    self.record_removal(to, version, Remover::Lifecycle);
                }
                _ => {
                    let text = format!("site {from} has removed {version:?} at site {to}");
                    self.journal.report(Kind::VersionVanished, text);
                }
            }
        }
    }

    fn judge_arrival(&mut self, from: usize, change: &Change, version: &Version) -> Option<Kind> {
        let to = change.site;
        let earlier = change.before.of_key(&version.key);
        let had_no_object = earlier.iter().all(|entry| entry.is_marker);
        let latest = self.sites[from].view.latest.get(&version.key).cloned();
        if had_no_object
            && self.sites[to].view.current(&version.key) == Some(version)
            && latest.is_some_and(|latest| self.owed_expiries.contains(&(from, to, latest)))
        {
            return Some(Kind::ExpiredObjectRevived);
        }
        match self.authors.get(version) {
            None => return Some(Kind::VersionInvented),
            Some(Author::Client(_) | Author::FormerClient) => {}
            Some(Author::Expiry { .. }) => {
                let sender = &self.sites[from];
                if sender.settings.deletes_versions && !sender.received_expiries.contains(version) {
                    self.passed_on.insert(version.clone());
                } else if had_no_object && self.is_expiry_of(from, version) {
                    // The marker hides nothing that the target had.
                    self.sites[to].received_expiries.insert(version.clone());
                    return None;
                } else if !self.passed_on.contains(version) {
                    return Some(Kind::ForeignExpiry);
                }
            }
        }

        let remover = *self.sites[to].removed.get(version)?;
        let resync = self.resync_of(from, to, &version.key);
        match remover {
            // A version that arrives for the first time must not come without its delete marker.
            Remover::Lifecycle
                if version.is_marker && self.hides_undelivered(from, to, version) =>
            {
                None
            }
            Remover::Lifecycle => {
                let is_revived = self.revived.contains(&(from, version.clone()));
                (resync.is_none() && !is_revived).then_some(Kind::ExpiredVersionReturned)
            }
            Remover::Client if version.is_marker => {
                // A resync returns the marker only together with a missing version that it hides.
                let hides_missing = resync.is_some_and(|resync| {
                    self.sites[from].view.versions.iter().any(|older| {
                        older.is_object_below(version)
                            && !resync.target_before.versions.contains(older)
                    })
                });
                (!hides_missing).then_some(Kind::RemovedMarkerReturned)
            }
            Remover::Client => resync.is_none().then_some(Kind::RemovedVersionReturned),
        }
    }

    /// Returns the resync that may still work on a key.
    fn resync_of(&self, from: usize, to: usize, key: &str) -> Option<&Resync> {
        self.resyncs.get(&(from, to)).filter(|resync| {
            let unfinished = resync.unfinished.as_ref();
            unfinished.is_none_or(|keys| keys.contains(key))
        })
    }

    /// Returns whether a marker hides a version at the sender that the target has never had, or
    /// has got for the first time since it removed the marker.
    fn hides_undelivered(&self, from: usize, to: usize, marker: &Version) -> bool {
        let mut versions = self.sites[from].view.versions.iter();
        versions.any(|older| older.is_object_below(marker) && !self.sites[to].had.contains(older))
            || self.overtaken.contains(&(to, marker.clone()))
    }

    /// Returns whether a lifecycle rule of this site has written a delete marker, or the site has
    /// received the marker as an expiry.
    pub fn is_expiry_of(&self, nth: usize, marker: &Version) -> bool {
        matches!(self.authors.get(marker), Some(Author::Expiry { site, .. }) if *site == nth)
            || self.sites[nth].own_expiries.contains(marker)
            || self.sites[nth].received_expiries.contains(marker)
    }

    /// Records the versions that are current again, and the keys that changed during a resync.
    fn record_side_effects(&mut self, cause: Cause, change: &Change) {
        let site = change.site;
        for version in &change.gone {
            let current = self.sites[site].view.current(&version.key);
            if let Some(current) = current.filter(|current| current.id < version.id) {
                self.revived.insert((site, current.clone()));
            }
        }
        for (&(from, to), resync) in &mut self.resyncs {
            if site == from || site == to && cause != Cause::Site(from) {
                let changed = change.added.iter().chain(&change.gone);
                let keys = changed.map(|version| version.key.clone());
                resync.disturbed.extend(keys);
            }
        }
    }

    fn judge_expiry_markers(&mut self, change: &Change) {
        let view = &self.sites[change.site].view;
        let changed = change.added.iter().chain(&change.gone);
        for key in BTreeSet::from_iter(changed.map(|version| &version.key)) {
            let author = view.latest.get(key).and_then(|top| self.authors.get(top));
            let Some(Author::Expiry { expired, .. }) = author else {
                continue;
            };
            // The newest entry that a client has written decides what the key should show.
            let is_of_client = |version: &Version| {
                !matches!(self.authors.get(version), Some(Author::Expiry { .. }))
            };
            let newest = view.of_key(key).into_iter().rfind(is_of_client);
            if let Some(hidden) = newest.filter(|top| !top.is_marker && top.id > expired.id) {
                let site = change.site;
                let text = format!("the expiry of {expired:?} hides {hidden:?} at site {site}");
                self.journal.report(Kind::ExpiryHidesNewerVersion, text);
            }
        }
    }
}
