//! Applies `domain::outlook` to servers and their failure domains.

use std::collections::{BTreeMap, BTreeSet};

use api::admin::{ClusterStatus, CoordInfo};
use api::repair::Reason;
use api::servers::{Check, Loss};
use domain::outlook::{Outlook, Store};
use serde::{Deserialize, Serialize};

use crate::{Roster, names};

/// The store with the names of its servers, and without those that are down.
pub struct Losses {
    store: Store,
    /// The servers with a disk or a vote.
    pub servers: BTreeSet<String>,
    /// Those of them that are down.
    pub down: BTreeSet<String>,
    /// The servers in each failure domain.
    domains: BTreeMap<String, BTreeSet<String>>,
    /// Why the records may promise more copies than there are.
    pub pending: Option<String>,
    /// Whether the metadata lack changes, and refuse further ones.
    is_outdated: bool,
}

/// A name that is neither a server nor a failure domain.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnknownName(pub String);

impl Losses {
    /// Combines the facts of the leader, in which servers are addresses, with a round of gossip.
    pub fn new(
        mut store: Store,
        status: &ClusterStatus,
        members: &[CoordInfo],
        roster: &Roster,
    ) -> Self {
        let name = |address: &str| names::server(address).unwrap_or(address).to_string();
        for disk in &mut store.disks {
            disk.server = name(&disk.server);
        }
        for voter in &mut store.voters {
            let mut own = members
                .iter()
                .filter(|it| it.voter && it.addr == voter.server);
            voter.works &= own.all(|it| roster.has(it));
            voter.server = name(&voter.server);
        }

        let mut servers: BTreeSet<_> = store.voters.iter().map(|it| it.server.clone()).collect();
        let mut domains = BTreeMap::<_, BTreeSet<_>>::new();
        for node in &status.nodes {
            servers.insert(name(&node.addr));
            domains
                .entry(node.domain.clone())
                .or_default()
                .insert(name(&node.addr));
        }
        domains.remove("");

        let is_doubt = |code: &Reason| {
            matches!(
                code,
                Reason::Unplanned | Reason::Unaudited | Reason::AuditFailed
            )
        };
        let doubt = status.data.reason_codes.iter().position(is_doubt);
        Self {
            down: servers
                .iter()
                .filter(|it| !roster.up.contains_key(*it))
                .cloned()
                .collect(),
            pending: doubt.map(|nth| status.data.reasons[nth].clone()),
            is_outdated: status.outdated.is_some(),
            store,
            servers,
            domains,
        }
    }

    /// Returns what works at present.
    pub fn now(&self) -> Outlook {
        self.without(&BTreeSet::new())
    }

    /// Returns the outlook for each server that is up, and for each domain that has several.
    pub fn each(&self) -> Vec<Loss> {
        let servers = self.servers.difference(&self.down).map(|name| Loss {
            name: name.clone(),
            is_domain: false,
            outlook: self.without(&[name.clone()].into()),
        });
        let racks = self
            .domains
            .iter()
            .filter(|(_, it)| it.len() > 1 && !it.is_subset(&self.down));
        let racks = racks.map(|(name, servers)| Loss {
            name: name.clone(),
            is_domain: true,
            outlook: self.without(servers),
        });
        servers.chain(racks).collect()
    }

    /// Says whether these servers and domains may stop together, or without any, each server alone.
    pub fn check(self, names: &[String]) -> Result<Check, UnknownName> {
        let mut without = BTreeSet::new();
        for name in names {
            if self.servers.contains(name) {
                without.insert(name.clone());
            } else {
                without.extend(
                    self.domains
                        .get(name)
                        .ok_or(UnknownName(name.clone()))?
                        .clone(),
                );
            }
        }

        let outlook = self.without(&without);
        let losses = if names.is_empty() {
            self.each()
        } else {
            Vec::new()
        };
        let goes_on =
            outlook.goes_on() && losses.iter().all(|it| it.is_domain || it.outlook.goes_on());
        Ok(Check {
            may_stop: goes_on && self.pending.is_none(),
            without: without.into_iter().collect(),
            down: self.down.into_iter().collect(),
            pending: self.pending,
            outlook,
            losses,
        })
    }

    fn without(&self, servers: &BTreeSet<String>) -> Outlook {
        let mut outlook = self
            .store
            .without(|it| servers.contains(it) || self.down.contains(it));
        if self.is_outdated {
            outlook.can_read = false;
            outlook.can_write = false;
            outlook
                .reasons
                .push("the disks have seen newer metadata".into());
        }
        outlook
    }
}
