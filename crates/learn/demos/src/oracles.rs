//! General checks, called oracles, that run at the end of every demo.
//!
//! | Oracle | Checks |
//! |---|---|
//! | bodies | Every acknowledged object that was not deleted reads back byte for byte. |
//! | placement | Every chunk is on exactly the nodes that [`crate::hrw`] names. |
//! | disks | Each file is complete and matches its SHA-256. The metadata lists the same chunks. |
//! | logs | No process logged an error or ended on its own. |
//! | fsck | With repairs: the store says that the data is safe, and `kvfs fsck` agrees. |
//!
//! Late copies and pending deletions get time to finish, up to a deadline. Damage that the script
//! caused is ignored, unless the cluster repairs it.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::endpoints::{META_INFO, STATUS};
use domain::ChunkId;
use tokio::time::Instant;

use crate::cluster::{Condition, DemoError};
use crate::disks::{CONDITION_TIMEOUT, POLL_INTERVAL};
use crate::repairs::is_settled;
use crate::servers::Layout;
use crate::stage::Stage;

/// After this time, a missing copy is accepted if the metadata lists it as missing. Copies can be
/// missing without a bug, because the gateway skips nodes that respond too slowly, as on a busy
/// machine. The time is long enough for all pending writes to finish or fail. If repairs are
/// enabled, a missing copy is never accepted.
const LATE_COPY_TIMEOUT: Duration = Duration::from_secs(5);

/// Name of the backup with which the files are compared.
const BACKUP: &str = "fsck.kvfs";

/// The result of an oracle.
#[derive(Clone, Debug, serde::Serialize)]
pub struct OracleResult {
    /// Name of the oracle.
    pub oracle: &'static str,
    /// The result in words: the number of things that it checked, or the problem.
    pub says: String,
    /// Whether the check succeeded.
    pub passed: bool,
    /// Duration in milliseconds.
    pub ms: u64,
}

/// Differences between the disks and the placement formula.
struct Placement {
    /// Differences that are always errors.
    wrong: Vec<String>,
    /// Copies that are missing on a node that should have them.
    missing: Vec<String>,
    /// The number of further copies that are missing because the script has deleted them.
    deleted: usize,
    /// Whether the metadata reports at least as many degraded or misplaced chunks as there are
    /// chunks with a missing copy.
    known: bool,
}

impl Stage {
    /// Runs all oracles.
    pub(crate) async fn run_oracles(&mut self) -> Vec<OracleResult> {
        // Close the paused downloads first, because an open download keeps its chunks from being
        // garbage collected.
        self.readers.clear();
        let mut verdicts = Vec::new();
        let mut begun = Instant::now();
        let mut note = |oracle, said: Result<String, DemoError>| {
            let passed = said.is_ok();
            let says = said.unwrap_or_else(|error| error.to_string());
            verdicts.push(OracleResult {
                oracle,
                says,
                passed,
                ms: begun.elapsed().as_millis() as u64,
            });
            begun = Instant::now();
        };

        // The other oracles need a separate file for each chunk, but a server appends small chunks
        // to shared files. `kvfs fsck` can read those. It runs only for a single server, because
        // the demos of clusters end with servers that are dead or still lack copies.
        if let Some(servers) = &mut self.servers {
            note("bodies", servers.check_bodies().await);
            note("logs", servers.check_logs());
            if servers.layout == Layout::Single {
                note("disks", servers.check_disk().await);
            }
            return verdicts;
        }

        note("bodies", self.bodies().await);
        note("placement", self.placement().await);
        note("disks", self.disks().await);
        note("logs", self.logs());
        if self.repairs() {
            note("fsck", self.fsck().await);
        }
        verdicts
    }

    async fn bodies(&mut self) -> Result<String, DemoError> {
        let wrong = self.read_all_back().await?;
        if wrong.is_empty() {
            Ok(format!("{} objects read back equal", self.objects.len()))
        } else {
            Err(DemoError::deviation(wrong.join("; ")))
        }
    }

    async fn placement(&mut self) -> Result<String, DemoError> {
        let begun = Instant::now();
        loop {
            let Placement {
                wrong,
                missing,
                deleted,
                known,
            } = self.compare_placement().await?;
            let passed_over = missing.len();
            let is_accepted = known && !self.repairs() && begun.elapsed() > LATE_COPY_TIMEOUT;
            if wrong.is_empty() && (missing.is_empty() || is_accepted) {
                let wanted = self.wanted("")?;
                let copies: usize = wanted.values().map(|place| place.must.len()).sum();
                let there = copies - passed_over - deleted;
                let mut exceptions = String::new();
                if passed_over > 0 {
                    exceptions += &format!("; the other {passed_over} are listed as missing");
                }
                if deleted > 0 {
                    exceptions += &format!("; the script has deleted {deleted} more");
                }
                return Ok(format!(
                    "{there} copies of {} chunks are where the formula puts them{exceptions}",
                    wanted.len()
                ));
            }

            if begun.elapsed() > CONDITION_TIMEOUT {
                return Err(DemoError::deviation([wrong, missing].concat().join("; ")));
            }
            // waits: for late copies and garbage collection, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Compares the files on all disks with the placement formula.
    async fn compare_placement(&mut self) -> Result<Placement, DemoError> {
        let wanted = self.wanted("")?;
        let mut found = self.chunks_on_disks()?;
        if self.repairs() {
            // Ignore the files on nodes that do not run, because repairs have created them again
            // elsewhere.
            let conditions = self.cluster.processes();
            for nodes in found.values_mut() {
                nodes.retain(|node| conditions.get(node) == Some(&Condition::Running));
            }
            found.retain(|_, nodes| !nodes.is_empty());
        }
        let mut wrong = Vec::new();
        let mut missing = Vec::new();
        let mut deleted = 0;
        let mut surplus = BTreeSet::new();
        let mut short = BTreeSet::new();

        for (id, place) in &wanted {
            let on = found.get(id).cloned().unwrap_or_default();
            for node in place.must.difference(&on) {
                if self.is_damaged(*node, *id) {
                    deleted += 1;
                } else {
                    missing.push(format!("{id} is missing on {node}"));
                    short.insert(*id);
                }
            }
            if place.must.len() < place.copies {
                short.insert(*id);
            }
            if on
                .iter()
                .any(|node| !place.must.contains(node) && !place.may.contains(node))
            {
                surplus.insert(*id);
            }
        }

        let collects =
            self.gateway.contains_key("sweep-every") || self.gateway.contains_key("gc-delay");
        for id in found.keys().filter(|id| !wanted.contains_key(id)) {
            if !self.leftovers.contains(id) {
                wrong.push(format!(
                    "{id} is on a disk, but no object ever contained it"
                ));
            } else if collects {
                wrong.push(format!("{id} belongs to no object, but was not deleted"));
            }
        }

        // If a node was slow, the gateway wrote an additional copy to another node. The metadata
        // must list each of these.
        let status = self.cluster.admin()?.fetch(&STATUS).await?;

        let here = surplus.len() as u64;
        let there = status.misplaced;
        if here != there {
            // After nodes were added or removed, the metadata also counts the chunks that have yet
            // to move as misplaced, so allow for those.
            let missing = self.missing_files()?.into_iter();
            let moves: BTreeSet<String> = missing.map(|(key, _)| key).collect();
            if !(here..=here + moves.len() as u64).contains(&there) {
                wrong.push(format!(
                    "{here} chunks have a surplus copy, and {} would move; the metadata lists \
                     {there}: {surplus:?}",
                    moves.len()
                ));
            }
        }

        Ok(Placement {
            wrong,
            missing,
            deleted,
            // Count misplaced chunks too. If another node got the copy of a slow node, the chunk
            // has enough copies, so the metadata lists it as misplaced and not as degraded.
            known: short.len() as u64 <= status.degraded + status.misplaced,
        })
    }

    /// Checks that each chunk file matches the SHA-256 in its name, and that the metadata has the
    /// expected number of chunks. Copies may still be moving, so only a difference that lasts is an
    /// error.
    async fn disks(&mut self) -> Result<String, DemoError> {
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let compared = self.compare_disks().await;
            if compared.is_ok() || Instant::now() > deadline {
                return compared;
            }
            // waits: for late copies, reclaiming and garbage collection, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn compare_disks(&mut self) -> Result<String, DemoError> {
        let mut files = 0;
        let mut damaged = 0;
        for node in self.nodes() {
            for id in self.cluster.chunks(node)? {
                let bytes = self.cluster.read_chunk(node, id)?;
                if ChunkId::of(&bytes) == id {
                    files += 1;
                } else if self.is_damaged(node, id) {
                    damaged += 1;
                } else {
                    return Err(DemoError::deviation(format!(
                        "{node}: the file of chunk {id} does not match its SHA-256"
                    )));
                }
            }
            let unfinished = self.cluster.temporary_files(node)?;
            if unfinished > 0 {
                return Err(DemoError::deviation(format!(
                    "{node}: {unfinished} unfinished files"
                )));
            }
        }

        let live = self.recorded()?.len();
        let records = self.cluster.admin()?.fetch(&META_INFO).await?.info.chunks as usize;
        if (live..=live + self.leftovers.len()).contains(&records) {
            let exceptions = if damaged > 0 {
                format!("; the script has damaged {damaged} more")
            } else {
                String::new()
            };
            Ok(format!(
                "{files} files match their SHA-256 names, none is unfinished{exceptions}; \
                     the metadata has {records} chunks"
            ))
        } else {
            Err(DemoError::deviation(format!(
                "the metadata has {records} chunks, the objects have {live}"
            )))
        }
    }

    fn logs(&mut self) -> Result<String, DemoError> {
        let processes = self.cluster.processes();
        for (who, condition) in &processes {
            if *condition == Condition::Dead && !self.killed.contains(who) {
                return Err(DemoError::deviation(format!("{who} ended on its own")));
            }

            let log = self.cluster.log(*who);
            let unexpected = log.lines().find(|line| {
                line.contains("ERROR")
                    && !self
                        .allowed_errors
                        .iter()
                        .any(|allowed| line.contains(allowed.as_str()))
            });
            if let Some(line) = unexpected {
                return Err(DemoError::deviation(format!("{who} logged: {line}")));
            }
        }

        Ok(format!(
            "{} processes logged no error, and none ended on its own",
            processes.len()
        ))
    }

    /// Waits until the store says that all data is safe. Then compares a backup of the metadata
    /// with all chunk files.
    async fn fsck(&mut self) -> Result<String, DemoError> {
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let status = self.cluster.admin()?.fetch(&STATUS).await?;
            if is_settled(&status) {
                break;
            }
            if Instant::now() > deadline {
                let reasons = status.data.reasons.join("; ");
                return Err(DemoError::deviation(format!("not safe: {reasons}")));
            }
            // waits: for repairs, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let coords = self.coordinators()?;
        let backup = ["meta", "backup", "--out", BACKUP, "--coord", &coords];
        let ran = self.cluster.kvfs(&backup).await?;
        if ran.code != Some(0) {
            return Err(DemoError::deviation(ran.stderr));
        }

        self.cluster.freeze_files().await?;
        let nodes = self.registry.iter().map(|node| node.who.to_string());
        let nodes: Vec<_> = nodes.collect();
        let mut arguments = vec!["fsck", "--meta", BACKUP, "--node"];
        arguments.extend(nodes.iter().map(String::as_str));
        let ran = self.cluster.kvfs(&arguments).await?;
        if ran.code == Some(0) {
            let verdict = ran.stdout.lines().last().unwrap_or_default();
            Ok(verdict.split_whitespace().collect::<Vec<_>>().join(" "))
        } else {
            Err(DemoError::deviation(ran.stdout + &ran.stderr))
        }
    }
}
