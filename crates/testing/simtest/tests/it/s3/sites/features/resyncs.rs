//! Checks what a replication rule has achieved when it reports that it is up to date. A resync is a
//! pass over all keys that an operator asks for. It sends the target site whatever it lacks.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use tower::ServiceExt;

use super::Program;
use super::disasters::Point;
use super::oracle::{Author, Remover, Resync};
use super::settings::FIRST_CHOSEN_YEAR;
use super::view::{Read, Status, Version, View};
use super::violation::Kind;
use crate::s3::sites::links::Fault;
use crate::support::{MS, SECOND};

/// The number of half seconds after which a rule counts as stuck. Waiting for a dead gateway's
/// lease to expire and the pause after a failure each take about ten seconds.
const MAX_WAITS: usize = 120;

/// The time after a resync within which a key must stop failing if its cause is gone.
const RETRIES_WITHIN: Duration = Duration::from_secs(20);

impl Program {
    /// Ends all faults and pauses, and checks that the rules deliver everything without a resync.
    pub(super) async fn catch_up(&mut self) {
        self.oracle.journal.note("all sites catch up".into());
        self.sites.links.mend();
        while let Some(&nth) = self.paused.first() {
            self.choose(nth).await;
        }
        if !self.settle().await {
            return;
        }
        for (from, to) in self.rules() {
            let status = self.sites.all[from].status(to).await;
            self.check_delivery(from, to, &status);
        }
    }

    /// Returns whether all rules have become idle. No link may fail, and no site may be paused.
    pub(super) async fn settle(&mut self) -> bool {
        // An idle rule would notice only after a minute that its target was restored.
        for nth in self.all() {
            self.write_key(nth, &format!("wake-{nth}"), "").await;
        }
        let rules = self.rules();
        self.wait_until_idle(&rules).await
    }

    /// Does what `kvfs bucket replicate --resync --wait` does, and compares the two sites.
    pub(super) async fn resync(&mut self, from: usize, to: usize) {
        let line = format!("  all links work, and site {from} resyncs site {to}");
        self.oracle.journal.note(line);
        self.sites.links.mend();
        if self.paused.contains(&from) {
            self.choose(from).await;
        }
        let resync = Resync {
            target_before: self.oracle.sites[to].view.clone(),
            unfinished: None,
            disturbed: BTreeSet::new(),
        };
        self.request_resync(from, to, resync).await;
        if self.paused.contains(&to) {
            // The oracle reports whatever the resync delivers before the operator has chosen.
            self.deliver_for(2 * SECOND).await;
            self.choose_catching_up(to).await;
        }
        if !self.wait_until_idle(&[(from, to)]).await {
            return;
        }

        let status = self.wait_for_retries(from, to).await;
        self.oracle.journal.note(format!("  {}", status.text));
        let resync = self.oracle.resyncs.get_mut(&(from, to)).unwrap();
        resync.unfinished = Some(status.failed_keys.clone());
        let disturbed = resync.disturbed.clone();
        let mut keys = BTreeSet::from_iter(self.oracle.sites[from].view.latest.keys().cloned());
        keys.retain(|key| !disturbed.contains(key) && !status.failed_keys.contains(key));

        let mut differing = Vec::new();
        for key in keys {
            self.check_versions(from, to, &key).await;
            if self.check_current(from, to, &key).await {
                differing.push(key);
            }
        }
        if differing.len() as u64 > status.differences {
            let text = format!("{differing:?} differ between the sites {from} and {to}");
            self.oracle.journal.report(Kind::DifferenceNotCounted, text);
        }
    }

    /// Requests a resync while its target is unreachable, so that the resync stays stored. In half
    /// of the cases, the operator then rolls the target back instead.
    pub(super) async fn fail_resync(&mut self, from: usize, to: usize) {
        let line = format!("  site {from} cannot reach site {to}, and resyncs it");
        self.oracle.journal.note(line);
        self.sites.links.fail(from, to, Fault::Cut);
        // The target can lose any version before the resync reaches it.
        let resync = Resync {
            target_before: View::default(),
            unfinished: None,
            disturbed: BTreeSet::new(),
        };
        self.request_resync(from, to, resync).await;
        if self.random.chance(500) {
            self.oracle
                .journal
                .note(format!("  site {to} is rolled back"));
            self.restore(to, Point::Earlier).await;
            self.sites.links.mend();
        }
    }

    /// Delivers the requests between the sites until the sender has accepted a resync.
    async fn request_resync(&mut self, from: usize, to: usize, resync: Resync) {
        self.oracle.resyncs.insert((from, to), resync);
        let run = &self.sites.all[from].run;
        let arn = format!("arn%3Akvfs%3As3%3A%3A%3Asite-{to}");
        let request = run.request(
            &format!("alice PUT /docs?replication-reset&arn={arn}"),
            vec![],
        );
        let response = tokio::spawn(run.router.clone().oneshot(request));
        while !response.is_finished() {
            self.deliver_for(20 * MS).await;
        }
        assert_eq!(response.await.unwrap().unwrap().status(), 200);
    }

    /// A resync may bring back removed versions. Tells the oracle that this is no longer allowed
    /// for the keys that have stopped failing.
    pub(super) async fn forget_finished_resyncs(&mut self) {
        for (&(from, to), resync) in &mut self.oracle.resyncs {
            if resync.unfinished.as_ref().is_some_and(BTreeSet::is_empty) {
                continue;
            }
            let status = self.sites.all[from].status(to).await;
            match &mut resync.unfinished {
                Some(keys) => keys.retain(|key| status.failed_keys.contains(key)),
                None => resync.unfinished = status.is_idle.then_some(status.failed_keys),
            }
        }
    }

    /// Checks that each retention comes from a client, from the site that has written the version,
    /// or from the default of the site that has it.
    pub(super) async fn check_retentions(&mut self) {
        let oracle = &mut self.oracle;
        for (nth, model) in oracle.sites.iter().enumerate() {
            let default = model.settings.default_retention.map(|(_, year)| year);
            for version in model.view.objects() {
                let Some(written) = oracle.written.get(&version) else {
                    continue;
                };
                let year = self.sites.all[nth].lock_of(&version).await.year;
                let text = format!(
                    "{version:?} is retained until {year:?} at site {nth}, and was written at site \
                     {} with {:?}",
                    written.site, written.retention_year
                );
                if year < written.retention_year {
                    oracle.journal.report(Kind::RetentionLost, text);
                } else if ![written.retention_year, default].contains(&year)
                    && year < Some(FIRST_CHOSEN_YEAR)
                {
                    oracle.journal.report(Kind::ForeignRetention, text);
                }
            }
        }
    }

    /// Returns whether the rules have become idle. A rule must look idle twice, because it tries
    /// its failed keys again after a comparison, and because the other rules can give it new work.
    async fn wait_until_idle(&mut self, rules: &[(usize, usize)]) -> bool {
        let mut busy = Vec::new();
        let mut was_idle = false;
        for _ in 0..MAX_WAITS {
            self.deliver_for(500 * MS).await;
            busy.clear();
            for &(from, to) in rules {
                let status = self.sites.all[from].status(to).await;
                if !status.is_idle {
                    busy.push(format!("site {from}: {}", status.text));
                }
            }
            let is_quiet = self
                .sites
                .links
                .held
                .lock()
                .iter()
                .all(|held| held.is_empty());
            if was_idle && busy.is_empty() && is_quiet {
                return true;
            }
            was_idle = busy.is_empty();
        }
        self.oracle.journal.report(Kind::Stuck, busy.join(", "));
        false
    }

    /// Checks that the target has got the writes and the deletes of the sender's own clients.
    fn check_delivery(&mut self, from: usize, to: usize, status: &Status) {
        let oracle = &mut self.oracle;
        let (sender, target) = (&oracle.sites[from], &oracle.sites[to]);
        let is_owed = |version: &&Version| {
            oracle.authors.get(*version) == Some(&Author::Client(from))
                && !status.failed_keys.contains(&version.key)
                && !target.had.contains(*version)
        };
        let mut found = Vec::new();
        for version in sender.view.versions.iter().filter(is_owed) {
            if !oracle.travelling.contains_key(version) {
                found.push((Kind::NeverDelivered, version));
            }
        }
        let purged = oracle.purged_markers.iter();
        let purged = purged.filter_map(|(site, marker)| (*site == from).then_some(marker));
        for marker in purged.filter(is_owed) {
            let served = target.view.current(&marker.key);
            let is_purged = |old: &Version| sender.removed.get(old) == Some(&Remover::Client);
            if served.is_some_and(|old| old.is_object_below(marker) && is_purged(old)) {
                found.push((Kind::DeleteLost, marker));
            }
        }
        for (kind, version) in found {
            let text = format!("site {from} has never sent {version:?} to site {to}");
            oracle.journal.report(kind, text);
        }
    }

    /// Returns the report of a rule once each failed key has a cause. The report does not show the
    /// retries that follow a comparison, and an attempt to read lost content takes seconds.
    async fn wait_for_retries(&mut self, from: usize, to: usize) -> Status {
        let end = Instant::now() + RETRIES_WITHIN;
        loop {
            let status = self.sites.all[from].status(to).await;
            let mut unexplained = Vec::new();
            for key in &status.failed_keys {
                if !self.may_fail(from, to, key).await {
                    unexplained.push(key.clone());
                }
            }
            if unexplained.is_empty() {
                return status;
            }
            if Instant::now() >= end {
                let text = format!("{unexplained:?} fail from site {from} to site {to}");
                self.oracle.journal.report(Kind::FailureWithoutCause, text);
                return status;
            }
            self.deliver_for(2 * SECOND).await;
        }
    }

    /// Returns whether a key has lost content at the sender, or a lock at the target that is in the
    /// way. Content that only the target has lost is no cause, because a resync must heal it.
    async fn may_fail(&self, from: usize, to: usize, key: &str) -> bool {
        let sender = &self.oracle.sites[from];
        for version in sender.view.of_key(key) {
            let path = version.path();
            if !version.is_marker && self.sites.all[from].read(&path).await == Read::Unreadable {
                return true;
            }
        }
        for version in self.oracle.sites[to].view.of_key(key) {
            let lock = self.sites.all[to].lock_of(&version).await;
            let is_locked = lock.is_held || lock.year.is_some();
            if lock.is_compliance || is_locked && sender.settings.deletes_versions {
                return true;
            }
        }
        false
    }

    /// Checks that a client can read each of the sender's versions of a key at the target.
    async fn check_versions(&mut self, from: usize, to: usize, key: &str) {
        let oracle = &mut self.oracle;
        let target = &oracle.sites[to];
        let rules = target.settings.lifecycle;
        let versions = oracle.sites[from].view.of_key(key);
        for version in versions.iter().filter(|version| !version.is_marker) {
            let expires_again = target.removed.get(version) == Some(&Remover::Lifecycle)
                && (rules.deletes_old_versions || rules.expires_key(key));
            let written = oracle.written.get(version);
            let kind = match self.sites.all[to].read(&version.path()).await {
                Read::Absent if expires_again => continue,
                Read::Absent => Kind::ResyncIncomplete,
                Read::Unreadable => Kind::UnreadableAfterResync,
                Read::Content(read) if written.is_some_and(|written| written.content != read) => {
                    Kind::WrongContent
                }
                Read::Content(_) => continue,
            };
            let text = format!("{version:?} of site {from} at site {to}");
            oracle.journal.report(kind, text);
        }
    }

    /// Checks that a client reads the same object at both sites, unless a removal, an expiry or a
    /// newer write is the reason. Returns whether the objects differ for such a reason.
    async fn check_current(&mut self, from: usize, to: usize, key: &str) -> bool {
        let path = format!("/docs/{key}");
        let oracle = &mut self.oracle;
        let (sender, target) = (&oracle.sites[from], &oracle.sites[to]);
        let ours = self.sites.all[from].read(&path).await;
        let theirs = self.sites.all[to].read(&path).await;
        // The sender's own copy of the same version may be lost, which is not the target's fault.
        let is_same_version = sender.view.current(key) == target.view.current(key);
        if ours == theirs || is_same_version && ours == Read::Unreadable {
            return false;
        }

        let latest = &sender.view.latest[key];
        let at_target = target.view.latest.get(key);
        let is_newer = at_target.is_some_and(|other| other.id > latest.id);
        let is_expiry = matches!(oracle.authors.get(latest), Some(Author::Expiry { .. }));
        if is_newer || is_expiry || target.removed.contains_key(latest) {
            return true;
        }
        // `check_versions` has already reported a version that the target cannot read.
        if !is_same_version || theirs != Read::Unreadable {
            let text = format!("site {from} has {latest:?}, but site {to} has {at_target:?}");
            oracle.journal.report(Kind::ResyncIncomplete, text);
        }
        false
    }
}
