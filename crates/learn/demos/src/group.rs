//! The verbs (commands of a demo script) about coordinators, the keys that sign URLs, and the
//! labels of data nodes.

use std::collections::BTreeMap;

use admin_api::AdminError;
use admin_api::endpoints::requests::{WhichNode, WhichUrlKey};
use admin_api::endpoints::{
    CHANGE_MEMBERS, HEARTBEAT, LABEL_NODE, REMOVE_URL_KEY, ROLE, ROTATE_URL_KEY, STATE_HASH,
};
use admin_api::keys::Rotation;
use admin_api::status::CoordChange;
use domain::id::hex;
use domain::registry::NodeLabels;
use tokio::time::Instant;

use crate::cluster::{Condition, DemoError, ProcessId};
use crate::disks::{CONDITION_TIMEOUT, POLL_INTERVAL};
use crate::environment::url_secret;
use crate::stage::Stage;
use crate::words::Words;

impl Stage {
    /// Returns the running coordinators that report to be the leader.
    pub(crate) async fn current_leaders(&mut self) -> Vec<ProcessId> {
        let mut leading = Vec::new();
        for who in self.running_hosts() {
            let role = match self.cluster.admin_of(who) {
                Ok(admin) => admin.fetch(&ROLE).await,
                Err(_) => continue,
            };
            if role.is_ok_and(|role| role.role == "primary") {
                leading.push(who);
            }
        }
        leading
    }

    /// Returns the running coordinators that have joined the Raft group.
    pub(crate) fn running_hosts(&mut self) -> Vec<ProcessId> {
        let conditions = self.cluster.processes();
        let hosts = self.cluster.hosts().into_iter();
        hosts
            .filter(|who| {
                conditions.get(who) == Some(&Condition::Running) && !self.wiped.contains(who)
            })
            .collect()
    }

    /// `leader`: waits until exactly one coordinator reports to be the leader, and returns it.
    pub(crate) async fn leader(&mut self) -> Result<ProcessId, DemoError> {
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let leading = self.current_leaders().await;
            if let [one] = leading[..] {
                return Ok(one);
            }
            if Instant::now() > deadline {
                return Err(DemoError::deviation(format!(
                    "expected one leader, found {}",
                    leading.len()
                )));
            }
            // waits: for an election, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// `follower`: returns the first running coordinator that is not the leader.
    pub(crate) async fn follower(&mut self) -> Result<ProcessId, DemoError> {
        let leader = self.leader().await?;
        let other = self.running_hosts().into_iter().find(|who| *who != leader);
        other.ok_or_else(|| DemoError::usage("no coordinator runs except the leader"))
    }

    /// `wipe PROCESS`: empties the directory of a dead process.
    pub(crate) fn wipe(&mut self, words: &Words) -> Result<String, DemoError> {
        let who: ProcessId = words.word(1)?.parse()?;
        self.cluster.wipe(who)?;
        if self.cluster.hosts().contains(&who) {
            self.wiped.insert(who);
        }
        Ok("is empty".into())
    }

    /// `take-in PROCESS`: adds a coordinator to the Raft group under a new member id. If the group
    /// still has a member at the same address, the new member replaces that one.
    pub(crate) async fn take_in(&mut self, words: &Words) -> Result<String, DemoError> {
        let who: ProcessId = words.word(1)?.parse()?;
        let addr = self.cluster.address(who)?;
        let admin = self.cluster.admin()?;
        let known = admin.coordinators().await?;
        let old = known
            .iter()
            .find(|member| member.addr == addr)
            .map(|member| member.node);

        let deadline = Instant::now() + CONDITION_TIMEOUT;
        // Add the coordinator as a learner. This fails until its process has started.
        let members = loop {
            match admin
                .send(&CHANGE_MEMBERS, &CoordChange::Add { addr: addr.clone() })
                .await
            {
                Ok(members) => break members,
                Err(error) if Instant::now() > deadline => return Err(error.into()),
                // waits: for a process that starts, within a deadline
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };

        let new = members
            .iter()
            .find(|member| member.addr == addr && Some(member.node) != old);
        let new = new
            .ok_or_else(|| DemoError::deviation("it is not listed"))?
            .node;

        // Make the learner a voter as soon as it has caught up.
        let change = match old {
            Some(old) => CoordChange::Replace { old, new },
            None => CoordChange::Promote { node: new },
        };

        let members = loop {
            match admin.send(&CHANGE_MEMBERS, &change).await {
                Ok(members) => break members,
                Err(error) if Instant::now() > deadline => return Err(error.into()),
                // waits: until it has caught up, within a deadline
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };

        self.cluster.until_ready(who).await?;
        self.wiped.remove(&who);
        Ok(format!(
            "{} vote",
            members.iter().filter(|member| member.voter).count()
        ))
    }

    /// `hashes`: checks whether all running coordinators have the same state.
    pub(crate) async fn hashes(&mut self) -> Result<String, DemoError> {
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let mut states = BTreeMap::new();
            let hosts = self.running_hosts();
            for who in &hosts {
                let state = self.cluster.admin_of(*who)?.fetch(&STATE_HASH).await;
                states.extend(state.ok().map(|state| (*who, state)));
            }

            let first = states.values().next();
            let indexes_agree = states
                .values()
                .all(|state| Some(state.index) == first.map(|first| first.index));
            if indexes_agree && states.len() == hosts.len() {
                let equal = states.values().all(|state| Some(state) == first);
                let said = if equal {
                    "have the same state"
                } else {
                    "DIFFER"
                };
                return Ok(format!("{} {said}", hosts.len()));
            }

            if Instant::now() > deadline {
                return Ok(format!(
                    "{} of {} coordinators responded, at different log indexes",
                    states.len(),
                    hosts.len()
                ));
            }
            // waits: until all coordinators are at the same log index, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// `rotate-key KID` and `remove-key KID`: changes the URL keys, and returns their number and
    /// the primary key.
    pub(crate) async fn change_keys(&mut self, words: &Words) -> Result<String, DemoError> {
        let kid = words.word(1)?;
        let admin = self.cluster.admin()?;
        let changed = match words.verb() {
            "rotate-key" => {
                let secret_hex = hex(url_secret(kid).as_bytes());
                let rotation = Rotation {
                    kid: kid.into(),
                    secret_hex,
                    is_primary: None,
                };
                admin.send(&ROTATE_URL_KEY, &rotation).await
            }
            _ => {
                admin
                    .query(&REMOVE_URL_KEY, &WhichUrlKey { kid: kid.into() })
                    .await
            }
        };

        match changed.map(|changed| changed.keys) {
            Ok(keys) => {
                let primaries: Vec<_> = keys
                    .iter()
                    .filter(|key| key.is_primary)
                    .map(|key| key.kid.as_str())
                    .collect();
                Ok(format!(
                    "{} keys, {} is primary",
                    keys.len(),
                    primaries.join(" and ")
                ))
            }
            Err(error) => self.refusal(error),
        }
    }

    /// `relabel NODE`: changes the node's storage class, failure domain or placement weight.
    pub(crate) async fn relabel(&mut self, words: &Words) -> Result<String, DemoError> {
        let address = self.cluster.address(words.word(1)?.parse()?)?;
        let weight = words.get("weight").map(str::parse).transpose();
        let labels = NodeLabels {
            class: words.get("class").map(str::to_string),
            domain: words.get("domain").map(str::to_string),
            weight: weight
                .map_err(|_| DemoError::usage("invalid `weight=`: expected a whole number"))?,
        };

        let admin = self.cluster.admin()?;
        let node = WhichNode::new(&address);
        match admin.call(&LABEL_NODE, &node, &labels).await {
            Ok(node) => {
                self.learn_registry().await?;
                Ok(format!(
                    "class {:?}, domain {:?}, weight {}",
                    node.class, node.domain, node.weight
                ))
            }
            Err(error) => self.refusal(error),
        }
    }

    /// `failures NODE`: returns the number of the node's health probes that have failed since the
    /// last successful one.
    pub(crate) async fn failures(&mut self, words: &Words) -> Result<u64, DemoError> {
        let address = self.cluster.address(words.word(1)?.parse()?)?;
        let heartbeat = self.cluster.admin()?.fetch(&HEARTBEAT).await?;
        let row = heartbeat
            .statuses
            .into_iter()
            .find(|row| row.addr == address);
        row.map(|row| row.consec_fails.into())
            .ok_or_else(|| DemoError::deviation("the heartbeat report does not list the node"))
    }

    /// Converts a rejection by the admin API to the text `refused` or `not found`, which a script
    /// can name as its expected response. Other errors stay errors.
    pub(crate) fn refusal(&mut self, error: AdminError) -> Result<String, DemoError> {
        match error {
            AdminError::Conflict(why) | AdminError::Invalid(why) => {
                self.note(why);
                Ok("refused".into())
            }
            AdminError::NotFound(why) => {
                self.note(why);
                Ok("not found".into())
            }
            error => Err(error.into()),
        }
    }
}
