//! The verbs (commands of a demo script) about repairs, moves of chunks between nodes, and the
//! health of the data.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::endpoints::requests::Most;
use admin_api::endpoints::{CHANGE_REPAIRS, CHECK_DATA, PLAN_REPAIRS, RUN_REPAIRS, STATUS};
use admin_api::repair::{CheckState, DataState, RepairChange, WhatIf};
use admin_api::status::ClusterStatus;
use client::HttpRequest;
use domain::ChunkId;
use domain::record::Paused;
use http::Method;
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{DemoError, ProcessId};
use crate::disks::{CONDITION_TIMEOUT, POLL_INTERVAL};
use crate::stage::{Registered, Stage, parse_id};
use crate::words::Words;

/// Timeout for the metrics of a process. Much longer than a working process needs.
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

impl Stage {
    /// Returns whether the cluster repairs and moves files, which demos switch on with
    /// `repair-rate=`.
    pub(crate) fn repairs(&self) -> bool {
        let rate = self.gateway.get("repair-rate");
        rate.is_some_and(|rate| rate != "0")
    }

    /// `status FIELD`: returns a value from `kvfs status --output json`, such as `data.state`.
    pub(crate) async fn status(&mut self, words: &Words) -> Result<String, DemoError> {
        let field = words.word(1)?;
        let status = serde_json::to_value(self.cluster.admin()?.fetch(&STATUS).await?);
        let status = status.map_err(|error| DemoError::usage(error.to_string()))?;
        match status.pointer(&format!("/{}", field.replace('.', "/"))) {
            Some(Value::String(text)) => Ok(text.clone()),
            Some(value) => Ok(value.to_string()),
            None => Err(DemoError::deviation(format!("the status has no `{field}`"))),
        }
    }

    /// `status FIELD since=N`: returns a number from `kvfs status`, minus N.
    pub(crate) async fn status_number(&mut self, words: &Words) -> Result<u64, DemoError> {
        let found = self.status(words).await?;
        let number: u64 = found
            .parse()
            .map_err(|_| DemoError::deviation(format!("found `{found}`, expected a number")))?;
        Ok(number.saturating_sub(words.number("since", 0)?))
    }

    /// `metric NAME`: returns the largest value that any coordinator reports. For metrics about the
    /// data, that is the leader's value, because only the leader knows them.
    pub(crate) async fn metric(&mut self, words: &Words) -> Result<u64, DemoError> {
        let name = words.word(1)?;
        let mut largest = None;
        for host in self.running_hosts() {
            let address = self.cluster.address(host)?;
            let request =
                HttpRequest::new(Method::GET, "/metrics".to_string()).timeout(METRICS_TIMEOUT);
            let reply = self.cluster.http().send(&address, &request).await?;
            let text = String::from_utf8_lossy(&reply.body).into_owned();
            let values = text.lines().filter_map(|line| line.strip_prefix(name));
            // A coordinator reports -1 for a value that it does not know. That does not parse as
            // `u64`, so it is skipped.
            let values = values.filter_map(|value| value.strip_prefix(' ')?.parse::<u64>().ok());
            largest = largest.max(values.max());
        }
        largest.ok_or_else(|| DemoError::deviation(format!("no coordinator knows `{name}`")))
    }

    /// `safe`: returns 1 if the store says that all data is safe, and nothing is left to move.
    pub(crate) async fn safe(&mut self) -> Result<u64, DemoError> {
        let status = self.cluster.admin()?.fetch(&STATUS).await?;
        let is_settled = is_settled(&status);
        // Replace the notes instead of adding to them. `wait-until` calls this repeatedly, and only
        // the latest reasons should be printed.
        self.notes = status.data.reasons;
        if status.misplaced > 0 {
            self.note(format!("{} chunks are left to move", status.misplaced));
        }
        Ok(u64::from(is_settled))
    }

    /// `repair pause`, `resume`, `run` and `check`: does the same as `kvfs repair`.
    pub(crate) async fn repair(&mut self, words: &Words) -> Result<String, DemoError> {
        let admin = self.cluster.admin()?;
        let paused = match words.word(1)? {
            "pause" => Paused::Most,
            "resume" => Paused::Nothing,
            "run" => {
                let max = words
                    .get("max")
                    .map(|_| words.number("max", 0))
                    .transpose()?;
                return match admin.query(&RUN_REPAIRS, &Most { max }).await {
                    Ok(run) => Ok(format!("{} repaired, {} left", run.units, run.left)),
                    Err(error) => self.refusal(error),
                };
            }
            "check" => return self.check().await,
            other => {
                return Err(DemoError::usage(format!(
                    "found `{other}`, expected pause, resume, run or check"
                )));
            }
        };

        let change = RepairChange {
            paused: Some(paused),
            rate: None,
        };
        admin.send(&CHANGE_REPAIRS, &change).await?;
        Ok(if paused == Paused::Nothing {
            "continues".into()
        } else {
            "is paused".into()
        })
    }

    /// Makes the store compare all files with the metadata and verify their contents. Waits for the
    /// repairs, and returns the health of the data.
    async fn check(&mut self) -> Result<String, DemoError> {
        let admin = self.cluster.admin()?;
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        admin.fetch(&CHECK_DATA).await?;
        loop {
            let report = admin.fetch(&STATUS).await?.data;
            match report.check.state {
                CheckState::Done => {
                    self.notes.extend(report.reasons);
                    return Ok(format!("{:?}", report.state).to_lowercase());
                }
                CheckState::Failed => {
                    let failure = report.check.failure.unwrap_or_default();
                    return Err(DemoError::deviation(failure));
                }
                _ if Instant::now() > deadline => {
                    return Err(DemoError::deviation("the check does not end"));
                }
                // waits: until all files are read, within a deadline
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// `planned`: returns the number of files that `kvfs repair plan` would create. With
    /// `add=NODE`, `drain=NODE` or `lose=NODE`, plans for the cluster after this change.
    ///
    /// Fails unless the plan creates exactly the missing files: those that the placement formula
    /// requires, but that are not on the disks.
    pub(crate) async fn planned(&mut self, words: &Words) -> Result<u64, DemoError> {
        let mut what_if = WhatIf::default();
        let mut nodes = self.registry.clone();
        if let Some(name) = words.get("add") {
            let who = name.parse()?;
            let address = self.cluster.address(who)?;
            nodes.push(Registered {
                name: address.clone(),
                who,
                domain: String::new(),
            });
            what_if.add.push(address);
        }
        for (pair, addresses) in [("drain", &mut what_if.drain), ("lose", &mut what_if.lose)] {
            if let Some(name) = words.get(pair) {
                let who: ProcessId = name.parse()?;
                addresses.push(self.cluster.address(who)?);
                nodes.retain(|node| node.who != who);
            }
        }

        let plan = self
            .cluster
            .admin()?
            .send(&PLAN_REPAIRS, &Some(what_if))
            .await?;
        let mut planned = BTreeSet::new();
        for step in plan.steps.iter().filter(|step| step.action == "copy") {
            // `step.unit` has the form `chunk ID` or `stripe ID`.
            let id = step.unit.rsplit(' ').next().unwrap_or_default();
            planned.insert((id.to_string(), self.process_at(&step.node)?));
        }

        let present = std::mem::replace(&mut self.registry, nodes);
        let missing = self.missing_files();
        self.registry = present;
        let missing = missing?;
        if planned != missing {
            return Err(DemoError::deviation(format!(
                "the plan has {} files, the formula names {}, and {} of them are in both",
                planned.len(),
                missing.len(),
                planned.intersection(&missing).count()
            )));
        }
        Ok(planned.len() as u64)
    }

    /// Returns the missing files as pairs of a chunk or stripe id and a node. The placement formula
    /// names that node, but it has no intact file of the chunk or stripe.
    pub(crate) fn missing_files(&mut self) -> Result<BTreeSet<(String, ProcessId)>, DemoError> {
        let mut units = Vec::new();
        for stored in self.objects.values() {
            for (key, files) in stored.units() {
                let files = files.iter().map(|file| parse_id(&file.chunk_id));
                units.push((key.to_string(), files.collect::<Result<Vec<_>, _>>()?));
            }
        }

        let found = self.chunks_on_disks()?;
        let mut missing = BTreeSet::new();
        for (key, files) in units {
            let mut holders = BTreeSet::new();
            for id in &files {
                for node in found.get(id).into_iter().flatten() {
                    // The node may have deleted the file since the directory was read.
                    let bytes = self.cluster.read_chunk(*node, *id);
                    if bytes.is_ok_and(|bytes| ChunkId::of(&bytes) == *id) {
                        holders.insert(*node);
                    }
                }
            }
            let copies = if files.len() > 1 {
                files.len()
            } else {
                self.copies()?
            };
            let wanted = self.place_key(&key, copies)?.must;
            missing.extend(wanted.difference(&holders).map(|node| (key.clone(), *node)));
        }
        Ok(missing)
    }
}

/// Returns whether all data is safe and on the right nodes.
pub(crate) fn is_settled(status: &ClusterStatus) -> bool {
    status.data.state == DataState::Safe && status.misplaced + status.data.arriving == 0
}
