//! The tombstones of deleted and renamed names: how they are looked up, added and removed.
//!
//! A *tombstone* records that an identity has *given up* a name, by being deleted or renamed, so
//! that the name's next owner inherits no permissions. It has the *revision* of that event, a
//! counter of the changes to identities. [`domain::tombstones`] explains the principle.

use std::collections::{BTreeMap, BTreeSet};

use domain::tombstones::{Holder, NameTombstone};
use s3_wire::error::{Code, Result, S3Error};

use super::{Directory, read};
use crate::access::caller::NameHistory;
use crate::access::policy::{Name, Names, Policy};
use crate::rows::{self, Entity, Kind, Row};

/// The minimum time for which a tombstone is kept. It must outlast sessions, which last at most 12
/// hours.
const KEPT_MS: u64 = 24 * 3600 * 1000;

/// Maximum number of earlier names of a user or role. They are limited because each request of that
/// user or role looks them up.
const MAX_RENAMES: usize = 100;

/// The sort key of a tombstone: the kind, the name, the account, and the revision at which the name
/// was given up. The name precedes the account, because the id of an access key is unique in the
/// store, and is looked up without an account.
type Place = (Holder, String, String, u64);

/// All tombstones.
#[derive(Clone, Default)]
pub(super) struct NameTombstones {
    all: BTreeMap<Place, NameTombstone>,
    /// The sort keys of the tombstones of each user and role, by its id.
    by_id: BTreeMap<String, BTreeSet<Place>>,
}

impl NameTombstones {
    pub fn insert(&mut self, tombstone: NameTombstone) {
        if !tombstone.id.is_empty() {
            let places = self.by_id.entry(tombstone.id.clone()).or_default();
            places.insert(place(&tombstone));
        }
        self.all.insert(place(&tombstone), tombstone);
    }

    pub fn remove(&mut self, tombstone: &NameTombstone) {
        self.all.remove(&place(tombstone));
        if let Some(places) = self.by_id.get_mut(&tombstone.id) {
            places.remove(&place(tombstone));
            if places.is_empty() {
                self.by_id.remove(&tombstone.id);
            }
        }
    }

    /// Returns the revisions at which a user or role has had its names.
    pub fn history(&self, account: &str, entity: &Entity) -> NameHistory {
        let Some(holder) = entity.kind.holder().filter(|_| !self.all.is_empty()) else {
            return NameHistory::default();
        };
        let tenure = |(_, name, _, until): &Place| {
            let before = self
                .between(holder, name, account, 0, until.saturating_sub(1))
                .next_back();
            (
                name.clone(),
                before.map_or(0, |tombstone| tombstone.until)..*until,
            )
        };
        let places = self.by_id.get(&entity.id).into_iter().flatten();
        NameHistory {
            since: self.since(holder, &entity.name.to_ascii_lowercase(), account),
            former: places.map(tenure).collect(),
        }
    }

    fn since(&self, holder: Holder, name: &str, account: &str) -> u64 {
        let last = self.between(holder, name, account, 0, u64::MAX).next_back();
        last.map_or(0, |tombstone| tombstone.until)
    }

    /// Returns the tombstones of a name from revision `first` to `last`, inclusive.
    fn between(
        &self,
        holder: Holder,
        name: &str,
        account: &str,
        first: u64,
        last: u64,
    ) -> impl DoubleEndedIterator<Item = &NameTombstone> + use<'_> {
        let place = |until| (holder, name.to_string(), account.to_string(), until);
        self.all
            .range(place(first)..=place(last))
            .map(|(_, tombstone)| tombstone)
    }
}

impl Names for Directory {
    fn since(&self, name: Name<'_>) -> u64 {
        let last = self
            .given_up_after(name, 0)
            .into_iter()
            .map(|tombstone| tombstone.until);
        last.max().unwrap_or(0)
    }

    fn is_renamed(&self, name: Name<'_>, written_at: u64) -> bool {
        let holders = self.given_up_after(name, written_at);
        holders.first().is_some_and(|holder| self.is_alive(holder))
    }
}

impl Directory {
    /// Returns the revision at which an access key was last removed, given a new secret or revoked,
    /// or 0. Sessions that the key has requested before that revision are invalid.
    pub fn key_since(&self, id: &str) -> u64 {
        let from = self
            .tombstones
            .all
            .range((Holder::Key, id.into(), String::new(), 0)..);
        let own = from.take_while(|(place, _)| place.0 == Holder::Key && place.1 == id);
        own.map(|(place, _)| place.3).max().unwrap_or(0)
    }

    /// Returns the revision at which a provider or its issuer was last removed, or 0.
    pub fn provider_since(&self, account: &str, host: &str) -> u64 {
        let of_issuer = self.tombstones.since(Holder::Issuer, host, "");
        of_issuer.max(self.tombstones.since(Holder::Provider, host, account))
    }

    /// Returns the tombstone rows for the names that a change gives up.
    pub fn tombstones(&self, change: &[Row], now_ms: u64) -> Result<Vec<Row>> {
        let mut records = Vec::new();
        for (path, value) in change {
            let (account, table, name) = rows::split(path).unwrap_or_default();
            let is_removed = value.document.is_empty();
            let record = |account: &str, holder, name: &str, id: &str| {
                self.record(account, holder, name, id, now_ms)
            };
            match table {
                "entity" => {
                    let Some(old) = self
                        .account(account)
                        .with_id(name)
                        .map(|record| &record.entity)
                    else {
                        continue;
                    };
                    let new: Option<Entity> = read(value);
                    if new
                        .as_ref()
                        .is_some_and(|new| new.revocations != old.revocations)
                    {
                        // A console session remembers only the access key that has opened it. So
                        // revoking a user's sessions needs a tombstone for each of the user's keys.
                        let keys = self.keys.iter().filter(|(_, key)| key.0.user == old.id);
                        let ids: BTreeSet<_> = keys.map(|(id, _)| id).collect();
                        records.extend(ids.iter().map(|id| record(account, Holder::Key, id, "")));
                    }
                    let is_kept = new.is_some_and(|new| new.name.eq_ignore_ascii_case(&old.name));
                    if let Some(holder) = old.kind.holder().filter(|_| !is_kept) {
                        let row = record(account, holder, &old.name.to_ascii_lowercase(), &old.id);
                        // Limit only renames, because a removal must always be possible.
                        if !is_removed {
                            self.check_rename(old, &row)?;
                        }
                        records.push(row);
                    }
                }
                "key" => {
                    let old = self.keys.get(name);
                    let ended = old.filter(|old| is_removed || old.1 != value.secret);
                    records.extend(ended.map(|old| record(&old.0.account, Holder::Key, name, "")));
                }
                "provider" if is_removed => {
                    records.push(record(account, Holder::Provider, name, ""))
                }
                "issuer" if is_removed => records.push(record("", Holder::Issuer, name, "")),
                _ => {}
            }
        }
        Ok(records)
    }

    /// Returns the tombstone row for a name that is given up in the next revision.
    pub(crate) fn record(
        &self,
        account: &str,
        holder: Holder,
        name: &str,
        id: &str,
        at_ms: u64,
    ) -> Row {
        let tombstone = NameTombstone {
            account: account.into(),
            holder,
            name: name.into(),
            id: id.into(),
            until: self.version.map_or(0, |(_, revision)| revision) + 1,
            at_ms,
        };
        rows::row(tombstone.path(), &tombstone, None)
    }

    /// Returns the paths of the tombstones that no session and no trust policy needs.
    pub fn unused_names(&self, now_ms: u64) -> BTreeSet<String> {
        let is_old = |tombstone: &&NameTombstone| {
            tombstone.holder != Holder::Account && tombstone.at_ms + KEPT_MS < now_ms
        };
        let old = self.tombstones.all.values().filter(is_old);
        let mut unused: BTreeSet<_> = old.map(NameTombstone::path).collect();
        if !unused.is_empty() {
            let roles = self
                .accounts
                .values()
                .flat_map(|account| account.all(Kind::Role));
            for policy in roles.filter_map(|role| role.trust.as_ref()) {
                self.keep_names_of(policy, &mut unused);
            }
        }
        unused
    }

    /// Removes from `unused` the tombstones on which the meaning of a policy depends.
    pub fn keep_names_of(&self, policy: &Policy, unused: &mut BTreeSet<String>) {
        for (name, written_at) in policy.bound_names() {
            // Keep the first tombstone after the policy was written, because it stops an `Allow`
            // from applying to later owners of the name. Also keep those of renamed identities that
            // still exist, because a `Deny` must still apply to them under their new names.
            let holders = self
                .given_up_after(name, written_at)
                .into_iter()
                .enumerate();
            for (_, tombstone) in
                holders.filter(|(nth, tombstone)| *nth == 0 || self.is_alive(tombstone))
            {
                unused.remove(&tombstone.path());
            }
        }
    }

    /// Returns the tombstones of a name after a revision, oldest first.
    fn given_up_after(&self, name: Name<'_>, revision: u64) -> Vec<&NameTombstone> {
        let account = self
            .numbers
            .get(name.account)
            .map_or(name.account, |account| account);
        let after = |holder, name: &str, account| {
            self.tombstones
                .between(holder, name, account, revision.saturating_add(1), u64::MAX)
        };
        if name.holder != Holder::Provider {
            return after(name.holder, &name.name.to_ascii_lowercase(), account).collect();
        }
        // Removing either the provider or its issuer ends the name. Each of the two keeps only its
        // latest tombstone, so return the later one.
        let both =
            after(Holder::Provider, name.name, account).chain(after(Holder::Issuer, name.name, ""));
        Vec::from_iter(both.max_by_key(|tombstone| tombstone.until))
    }

    fn is_alive(&self, tombstone: &NameTombstone) -> bool {
        self.account(&tombstone.account)
            .with_id(&tombstone.id)
            .is_some()
    }

    fn check_rename(&self, entity: &Entity, record: &Row) -> Result<()> {
        if self
            .tombstones
            .by_id
            .get(&entity.id)
            .is_some_and(|names| names.len() >= MAX_RENAMES)
        {
            let message = format!("The limit is {MAX_RENAMES} new names in a day.");
            return Err(S3Error::new(Code::LimitExceeded, message));
        }
        self.check_space(std::slice::from_ref(record))
    }
}

fn place(tombstone: &NameTombstone) -> Place {
    (
        tombstone.holder,
        tombstone.name.clone(),
        tombstone.account.clone(),
        tombstone.until,
    )
}
