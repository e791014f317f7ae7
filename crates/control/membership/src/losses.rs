//! Applies the failure forecast of `domain::failure_forecast` to servers and their failure domains.
//! The forecast predicts whether reads, writes and elections would work without certain servers.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::repair::Reason;
use admin_api::status::servers::{Check, Loss};
use admin_api::status::{ClusterStatus, CoordInfo};
use domain::failure_forecast::{FailureForecast, Store, UploadProblem};
use domain::member::server_of;
use serde::{Deserialize, Serialize};

use crate::{Report, Roster};

/// The facts from which failure forecasts are computed: the store's disks and voters by server
/// name, and the state of each server. Servers that are down count as lost in every forecast.
pub struct Losses {
    store: Store,
    /// The servers with a disk or a vote.
    pub servers: BTreeSet<String>,
    /// The servers that are down.
    pub down: BTreeSet<String>,
    /// The servers that are up but serve no clients, each with the reason.
    unready: BTreeMap<String, String>,
    /// The servers that could not restart, each with the reason.
    cannot_start: BTreeMap<String, String>,
    /// The pairs of servers that are up, but do not respond to each other in time.
    broken_links: BTreeSet<[String; 2]>,
    /// The servers in each failure domain.
    domains: BTreeMap<String, BTreeSet<String>>,
    /// The reason why the metadata may list more copies than really exist, if there is one.
    pub pending: Option<String>,
    /// Whether the disks have seen newer metadata, so that this metadata refuses further changes.
    is_outdated: bool,
}

/// A name that is neither a server nor a failure domain.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnknownName(pub String);

impl Losses {
    /// Combines the leader's facts, which identify servers by their addresses, with a round of
    /// gossip.
    pub fn new(
        mut store: Store,
        status: &ClusterStatus,
        members: &[CoordInfo],
        roster: &Roster,
    ) -> Self {
        let name = |address: &str| server_of(address).unwrap_or(address).to_string();
        for disk in &mut store.disks {
            disk.server = name(&disk.server);
        }
        for voter in &mut store.voters {
            let mut own = members
                .iter()
                .filter(|member| member.voter && member.addr == voter.server);
            voter.works &= own.all(|member| roster.has(member));
            voter.server = name(&voter.server);
        }

        let mut servers: BTreeSet<_> = store
            .voters
            .iter()
            .map(|voter| voter.server.clone())
            .collect();
        let mut domains = BTreeMap::<_, BTreeSet<_>>::new();
        for node in &status.nodes {
            servers.insert(name(&node.addr));
            domains
                .entry(node.domain.clone())
                .or_default()
                .insert(name(&node.addr));
        }
        domains.remove("");

        let is_uncertainty = |code: &Reason| {
            matches!(
                code,
                Reason::Unplanned | Reason::InventoryUnchecked | Reason::InventoryCheckFailed
            )
        };
        let uncertain = status.data.reason_codes.iter().position(is_uncertainty);
        let reasons = |of: fn(&Report) -> &Option<String>| {
            let reason =
                |name: &String| Some((name.clone(), of(&roster.up.get(name)?.report).clone()?));
            servers.iter().filter_map(reason).collect()
        };
        Self {
            broken_links: roster.broken_links(),
            unready: reasons(|report| &report.unready),
            cannot_start: reasons(|report| &report.cannot_start),
            down: servers
                .iter()
                .filter(|name| !roster.up.contains_key(*name))
                .cloned()
                .collect(),
            pending: uncertain.map(|nth| status.data.reasons[nth].clone()),
            is_outdated: status.outdated.is_some(),
            store,
            servers,
            domains,
        }
    }

    /// Returns what works right now.
    pub fn now(&self) -> FailureForecast {
        self.without(&BTreeSet::new())
    }

    /// Returns why uploads fail right now, apart from a lack of votes or of data.
    pub fn upload_problem(&self) -> Option<UploadProblem> {
        let is_down = |name: &str| self.down.contains(name);
        self.store.upload_problem(&is_down)
    }

    /// Returns whether the data could be read, but no server is ready for clients.
    pub fn lacks_ready_server(&self) -> bool {
        let has_gateway = self.servers.iter().any(|name| self.is_ready(name));
        !has_gateway && self.store.without(|name| self.down.contains(name)).can_read
    }

    /// Returns whether uploads continue if any one further disk fails.
    pub fn uploads_survive_a_disk(&self) -> bool {
        let mut store = Store {
            disks: self.store.disks.clone(),
            write_quorum: self.store.write_quorum,
            write_domains: self.store.write_domains,
            ..Store::default()
        };
        store
            .disks
            .retain(|disk| disk.responds && disk.accepts && !self.down.contains(&disk.server));

        // Try only one disk in each failure domain, because the loss of any of its disks with free
        // space has the same effect.
        let with_space = store
            .disks
            .iter()
            .enumerate()
            .filter(|(_, disk)| disk.has_space);
        let tried: BTreeMap<_, _> = with_space
            .map(|(nth, disk)| (disk.domain.clone(), nth))
            .collect();
        !tried.is_empty()
            && tried.into_values().all(|nth| {
                store.disks[nth].responds = false;
                let can_write = store.without(|_| false).can_write;
                store.disks[nth].responds = true;
                can_write
            })
    }

    /// Returns the failure forecast for the loss of each server that is up, and of each domain that
    /// has several servers.
    pub fn each(&self) -> Vec<Loss> {
        let servers = self.servers.difference(&self.down).map(|name| Loss {
            name: name.clone(),
            is_domain: false,
            failure_forecast: self.without(&[name.clone()].into()),
        });
        let racks = self
            .domains
            .iter()
            .filter(|(_, names)| names.len() > 1 && !names.is_subset(&self.down));
        let racks = racks.map(|(name, servers)| Loss {
            name: name.clone(),
            is_domain: true,
            failure_forecast: self.without(servers),
        });
        servers.chain(racks).collect()
    }

    /// Decides whether these servers and domains may stop together. Without any names, checks each
    /// server on its own.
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

        let failure_forecast = self.without(&without);
        let losses = if names.is_empty() {
            self.each()
        } else {
            Vec::new()
        };
        let goes_on = failure_forecast.goes_on()
            && losses
                .iter()
                .all(|loss| loss.is_domain || loss.failure_forecast.goes_on());
        let blockers = if names.is_empty() {
            let each = self
                .servers
                .iter()
                .map(|name| self.blockers(&[name.clone()].into()));
            each.flatten().collect()
        } else {
            self.blockers(&without)
        };
        Ok(Check {
            may_stop: goes_on && self.pending.is_none() && blockers.is_empty(),
            blockers: blockers.into_iter().collect(),
            without: without.into_iter().collect(),
            down: self.down.into_iter().collect(),
            pending: self.pending,
            failure_forecast,
            losses,
        })
    }

    /// Returns the reasons against a stop that the failure forecast does not show.
    fn blockers(&self, stopping: &BTreeSet<String>) -> BTreeSet<String> {
        let stuck = self
            .cannot_start
            .iter()
            .filter(|(name, _)| stopping.contains(*name));
        let mut found: BTreeSet<_> = stuck
            .map(|(name, why)| format!("{name} could not start again: {why}"))
            .collect();

        // Count a server that is up but not ready as stopped. A rolling restart then waits for that
        // server before it stops the next one.
        let all = stopping
            .iter()
            .chain(self.unready.keys())
            .cloned()
            .collect();
        if stopping.iter().any(|name| self.is_ready(name)) && !self.without(&all).goes_on() {
            found.extend(
                self.unready
                    .iter()
                    .map(|(name, why)| format!("{name} is not ready: {why}")),
            );
        }
        found
    }

    fn is_ready(&self, name: &str) -> bool {
        !self.down.contains(name) && !self.unready.contains_key(name)
    }

    fn without(&self, servers: &BTreeSet<String>) -> FailureForecast {
        let is_lost = |name: &str| servers.contains(name) || self.down.contains(name);
        let mut failure_forecast = self.store.without(is_lost);
        // The two ends of a broken link cannot use each other, so the store must also work without
        // either of them.
        for link @ [one, other] in self.broken_links.iter().filter(|_| !servers.is_empty()) {
            if !failure_forecast.goes_on() || is_lost(one) || is_lost(other) {
                continue;
            }
            for end in link {
                let seen = self.store.without(|name| is_lost(name) || name == end);
                failure_forecast.can_read &= seen.can_read;
                failure_forecast.can_write &= seen.can_write;
            }
            if !failure_forecast.goes_on() {
                failure_forecast
                    .reasons
                    .push(format!("{one} and {other} cannot reach each other"));
            }
        }

        let has_gateway = self
            .servers
            .difference(servers)
            .any(|name| self.is_ready(name));
        let reason = if self.is_outdated {
            "the disks have seen newer metadata"
        } else if failure_forecast.can_read && !has_gateway {
            "no remaining server is ready for clients"
        } else {
            return failure_forecast;
        };
        failure_forecast.can_read = false;
        failure_forecast.can_write = false;
        failure_forecast.reasons.push(reason.into());
        failure_forecast
    }
}
