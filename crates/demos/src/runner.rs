//! Runs a script line by line, compares each answer with the expected one, and runs the oracles at
//! the end.

use std::io;
use std::sync::Arc;

use api::Clock;
use futures_util::future::LocalBoxFuture;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::report::{Audience, DemoReport, Done};
use crate::script::{Line, Script, Step};
use crate::stage::Stage;

/// Runs `script` on `cluster` until the first unexpected answer. If `sabotage` is set, also carries
/// out the `plant` lines.
///
/// Returns an error only if writing to the audience fails. Dropping the future ends the demo and
/// all processes of the cluster.
pub fn run<'a>(
    script: &'a Script,
    cluster: Box<dyn Cluster>,
    clock: Arc<dyn Clock>,
    sabotage: bool,
    audience: &'a mut Audience<'_>,
) -> LocalBoxFuture<'a, io::Result<DemoReport>> {
    Box::pin(async move {
        let begun = Instant::now();
        let mut stage = Stage::new(cluster, clock);
        let header = &script.header;

        audience.begin(header, &script.file)?;
        let mut report = DemoReport {
            name: header.name.clone(),
            alias: header.alias.clone(),
            passed: true,
            sabotage: sabotage.then(|| header.sabotage.clone()),
            break_line: None,
            failed_line: None,
            seconds: 0.0,
            lines: Vec::new(),
            oracles: Vec::new(),
        };

        if sabotage {
            audience.sabotage(header)?;
        }

        for step in &script.steps {
            let line = match step {
                Step::Say(prose) => {
                    audience.say(prose)?;
                    continue;
                }
                Step::Do(line) if line.words.verb() == "plant" && !sabotage => continue,
                Step::Do(line) => line,
            };

            if line.breaks && sabotage {
                report.break_line = Some(line.number);
            }
            let done = carry_out(&mut stage, line).await;
            audience.done(&script.file, &done)?;
            if !done.passed() {
                report.failed_line = Some(done.line);
            }
            report.lines.push(done);
            if report.failed_line.is_some() {
                break;
            }
        }

        if report.failed_line.is_none() {
            report.oracles = stage.run_oracles().await;
        }
        report.passed =
            report.failed_line.is_none() && report.oracles.iter().all(|verdict| verdict.passed);
        drop(stage);
        report.seconds = begun.elapsed().as_secs_f64();
        audience.end(&report)?;
        Ok(report)
    })
}

async fn carry_out(stage: &mut Stage, line: &Line) -> Done {
    let begun = Instant::now();

    let planted = line.words.verb() == "plant";
    let line_words = if planted {
        line.words.after(1)
    } else {
        line.words.clone()
    };

    let is_loop = ["repeat", "parallel"].contains(&line.words.verb());
    // Inside a loop, `$i` has another value in each round, so the loop replaces it.
    let words = if is_loop {
        Ok(line_words)
    } else {
        line_words.with(&stage.variables)
    };

    let mut found = None;
    let mut shell = None;
    match words {
        Err(problem) => found = Some(format!("error: {problem}")),
        Ok(words) => {
            match stage.perform(&words).await {
                Ok(answer) if planted => stage.notes.extend(answer),
                Ok(answer) => found = answer,
                Err(error) => found = Some(format!("error: {error}")),
            }
            // A process that was just started has its address and process id only now.
            shell = stage.cluster.shell(&words);
        }
    }

    Done {
        line: line.number,
        text: line.text.clone(),
        shell,
        expected: line.answer.clone(),
        found,
        notes: std::mem::take(&mut stage.notes),
        ms: begun.elapsed().as_millis() as u64,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use api::admin::{ClusterStatus, CoordChange, CoordInfo, MetaInfo, NodeInfo};
    use api::insight::{Events, Heartbeat, ObjectRecord, RoleInfo};
    use api::keys::{AccessKeyInfo, NewAccessKey, Rotation, UrlKeyInfo};
    use api::meta_admin::{BackupHistory, BackupStream, HoldAudit, StateHash};
    use api::repair::{
        DataReport, GcReport, RepairAdmin, RepairChange, RepairPlan, RepairRun, WhatIf,
    };
    use api::usage::{UsageQuery, UsageReport};
    use api::{Admin, AdminError, BucketAdmin, Insight, KeyAdmin, MetaAdmin, NodeAdmin};
    use async_trait::async_trait;
    use client::{Http, Native, TcpConnector};
    use domain::policy::BucketPolicy;
    use domain::record::ObjectName;
    use domain::registry::NodeLabels;
    use domain::usage::Quota;
    use domain::{BucketName, ChunkId};

    use super::*;
    use crate::cluster::{
        CommandOutput, Condition, DemoError, GatewaySettings, Link, ProcessId, Shape, Signal,
    };
    use crate::script;
    use crate::words::Words;

    struct FixedClock;

    impl Clock for FixedClock {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    /// A cluster of one fake node with these chunk files, number of chunk records, and log.
    struct FakeCluster {
        chunks: BTreeSet<ChunkId>,
        records: u64,
        log: &'static str,
    }

    struct FakeAdmin(u64);

    #[async_trait]
    impl MetaAdmin for FakeAdmin {
        async fn backup(&self) -> Result<Box<dyn BackupStream>, AdminError> {
            Err(AdminError::Unavailable("not supported by the fake".into()))
        }

        async fn backup_history(&self) -> Result<BackupHistory, AdminError> {
            Ok(BackupHistory::default())
        }

        async fn hold(&self) -> Result<HoldAudit, AdminError> {
            Ok(HoldAudit::default())
        }

        async fn audit_hold(&self) -> Result<HoldAudit, AdminError> {
            Ok(HoldAudit::default())
        }

        async fn release_hold(&self, _: bool) -> Result<HoldAudit, AdminError> {
            Ok(HoldAudit::default())
        }

        async fn state_hash(&self) -> Result<StateHash, AdminError> {
            Err(AdminError::Unavailable("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl Admin for FakeAdmin {
        async fn status(&self) -> Result<ClusterStatus, AdminError> {
            let json = serde_json::json!({
                "cluster_id": "", "epoch": 1, "nodes": [], "degraded": 0, "misplaced": 0,
                "garbage": 0, "trash": 0,
                "hold_deletes": null,
                "gc": {
                    "passes": 0, "bodies": 0, "records": 0, "copies": 0, "spared": 0, "note": null
                },
                "consensus": { "term": 1, "last_log": 1, "applied": 1, "checkpointed": 1 },
            });
            serde_json::from_value(json).map_err(|error| AdminError::Invalid(error.to_string()))
        }

        async fn meta_info(&self) -> Result<MetaInfo, AdminError> {
            Ok(MetaInfo {
                chunks: self.0,
                ..MetaInfo::default()
            })
        }

        async fn role(&self) -> Result<RoleInfo, AdminError> {
            Ok(RoleInfo::primary())
        }

        async fn coordinators(&self) -> Result<Vec<CoordInfo>, AdminError> {
            Ok(Vec::new())
        }

        async fn change_coordinators(&self, _: &CoordChange) -> Result<Vec<CoordInfo>, AdminError> {
            Err(AdminError::Conflict("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl NodeAdmin for FakeAdmin {
        async fn add_node(&self, _: &str) -> Result<NodeInfo, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn remove_node(&self, _: &str) -> Result<(), AdminError> {
            Err(AdminError::Conflict("not supported by the fake".into()))
        }

        async fn replace_node(&self, _: &str) -> Result<NodeInfo, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn label_node(&self, _: &str, _: &NodeLabels) -> Result<NodeInfo, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn drain_node(&self, _: &str, _: bool) -> Result<NodeInfo, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn move_node(&self, _: &str, _: &str) -> Result<NodeInfo, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl RepairAdmin for FakeAdmin {
        async fn plan_repairs(&self, _: &WhatIf) -> Result<RepairPlan, AdminError> {
            Ok(RepairPlan::default())
        }

        async fn change_repairs(&self, _: &RepairChange) -> Result<DataReport, AdminError> {
            Ok(DataReport::default())
        }

        async fn run_repairs(&self, _: Option<u64>) -> Result<RepairRun, AdminError> {
            Ok(RepairRun::default())
        }

        async fn check_data(&self) -> Result<DataReport, AdminError> {
            Ok(DataReport::default())
        }

        async fn collect_garbage(&self) -> Result<GcReport, AdminError> {
            Ok(GcReport::default())
        }

        async fn lose_node(&self, _: &str, _: bool) -> Result<(), AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl Insight for FakeAdmin {
        async fn heartbeat(&self) -> Result<Heartbeat, AdminError> {
            Ok(Heartbeat::default())
        }

        async fn events(&self, _: Option<u64>, _: u64) -> Result<Events, AdminError> {
            Ok(Events::default())
        }

        async fn inspect(&self, _: &ObjectName) -> Result<ObjectRecord, AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl BucketAdmin for FakeAdmin {
        async fn bucket_policy(&self, _: &BucketName) -> Result<BucketPolicy, AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }

        async fn set_bucket_policy(
            &self,
            _: &BucketName,
            _: &BucketPolicy,
        ) -> Result<(), AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }

        async fn rewrite(
            &self,
            _: &BucketName,
            _: Option<bool>,
        ) -> Result<api::bucket_policy::RewriteReport, AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }

        async fn history(
            &self,
            _: &BucketName,
            _: Option<&api::history::HistoryChange>,
        ) -> Result<api::history::HistoryReport, AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }

        async fn usage(&self, _: &UsageQuery) -> Result<UsageReport, AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }

        async fn set_quota(&self, _: &BucketName, _: Quota) -> Result<(), AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }

        async fn set_bucket_limit(&self, _: u64) -> Result<(), AdminError> {
            Err(AdminError::NotFound("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl KeyAdmin for FakeAdmin {
        async fn list_url_keys(&self) -> Result<Vec<UrlKeyInfo>, AdminError> {
            Ok(Vec::new())
        }

        async fn rotate_url_key(&self, _: &Rotation) -> Result<Vec<UrlKeyInfo>, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn remove_url_key(&self, _: &str) -> Result<Vec<UrlKeyInfo>, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn access_keys(&self) -> Result<Vec<AccessKeyInfo>, AdminError> {
            Ok(Vec::new())
        }

        async fn put_access_key(&self, _: &NewAccessKey) -> Result<Vec<AccessKeyInfo>, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn enable_access_key(
            &self,
            _: &str,
            _: bool,
        ) -> Result<Vec<AccessKeyInfo>, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }

        async fn remove_access_key(&self, _: &str) -> Result<Vec<AccessKeyInfo>, AdminError> {
            Err(AdminError::Invalid("not supported by the fake".into()))
        }
    }

    #[async_trait]
    impl Cluster for FakeCluster {
        async fn create(&mut self, _: Shape, _: &GatewaySettings) -> Result<(), DemoError> {
            Ok(())
        }

        fn link(&mut self, _: ProcessId, _: Link) -> Result<(), DemoError> {
            Ok(())
        }

        fn spawn(&mut self, _: ProcessId) -> Result<(), DemoError> {
            Ok(())
        }

        async fn until_ready(&mut self, _: ProcessId) -> Result<(), DemoError> {
            Ok(())
        }

        fn wipe(&mut self, _: ProcessId) -> Result<(), DemoError> {
            Ok(())
        }

        async fn signal(&mut self, _: ProcessId, _: Signal) -> Result<(), DemoError> {
            Ok(())
        }

        fn processes(&mut self) -> BTreeMap<ProcessId, Condition> {
            BTreeMap::from([(ProcessId::Node(1), Condition::Running)])
        }

        fn address(&self, who: ProcessId) -> Result<String, DemoError> {
            Ok(format!("{who}:1"))
        }

        fn native(&self, _: ProcessId, _: &str) -> Result<Native, DemoError> {
            Err(DemoError::usage("not supported by the fake"))
        }

        fn http(&self) -> Http {
            Http::new(Arc::new(TcpConnector), Arc::new(FixedClock), None)
        }

        fn admin(&self) -> Result<Arc<dyn Admin>, DemoError> {
            Ok(Arc::new(FakeAdmin(self.records)))
        }

        fn admin_of(&self, _: ProcessId) -> Result<Arc<dyn Admin>, DemoError> {
            self.admin()
        }

        fn hosts(&self) -> Vec<ProcessId> {
            vec![ProcessId::GATEWAY]
        }

        async fn kvfs(&self, _: &[&str]) -> Result<CommandOutput, DemoError> {
            Err(DemoError::usage("not supported by the fake"))
        }

        fn spoil(&self, _: &str) -> Result<(), DemoError> {
            Ok(())
        }

        fn listing(&self, _: &str) -> Vec<String> {
            Vec::new()
        }

        fn chunks(&self, _: ProcessId) -> Result<Vec<ChunkId>, DemoError> {
            Ok(self.chunks.iter().copied().collect())
        }

        fn read_chunk(&self, _: ProcessId, _: ChunkId) -> Result<Vec<u8>, DemoError> {
            Ok(b"paper".to_vec())
        }

        fn write_chunk(&self, _: ProcessId, _: ChunkId, _: &[u8]) -> Result<(), DemoError> {
            Ok(())
        }

        fn remove_chunk(&self, _: ProcessId, _: ChunkId) -> Result<(), DemoError> {
            Ok(())
        }

        fn temporary_files(&self, _: ProcessId) -> Result<usize, DemoError> {
            Ok(0)
        }

        fn peak_bytes(&self, _: ProcessId) -> Result<u64, DemoError> {
            Ok(1000)
        }

        fn log(&self, _: ProcessId) -> String {
            self.log.to_string()
        }

        fn shell(&self, words: &Words) -> Option<String> {
            Some(format!("do {}", words.verb()))
        }
    }

    const HEAD: &str =
        "name: n\nalias: a\nprinciple: p\nsource: s\nadr: 1\nbreak: b - kills the node\n\n";
    const BODY: &str = "\
        cluster nodes=1\n-> 1 data nodes and a gateway\n\
        let before peak dn1\n\
        plant kill dn1\n\
        expect growth dn1 = 0 since=$before [break]\n-> yes\n\
        expect peak dn1 >= 1000\n-> yes\n";

    fn fake_cluster() -> FakeCluster {
        FakeCluster {
            chunks: BTreeSet::new(),
            records: 0,
            log: "WARN nothing much",
        }
    }

    async fn run_on(cluster: FakeCluster, body: &str, sabotage: bool) -> (DemoReport, String) {
        let script = script::parse("n.demo", &format!("{HEAD}{body}")).unwrap();
        let mut out = Vec::new();
        let mut audience = Audience::watching(&mut out);
        let report = run(
            &script,
            Box::new(cluster),
            Arc::new(FixedClock),
            sabotage,
            &mut audience,
        )
        .await
        .unwrap();
        (report, String::from_utf8(out).unwrap())
    }

    #[tokio::test]
    async fn run_stops_at_the_first_unexpected_answer() {
        let (report, text) = run_on(fake_cluster(), BODY, false).await;
        assert!(
            report.passed && report.failed_line.is_none() && report.oracles.len() == 4,
            "{text}"
        );
        assert!(
            text.contains("     $ do cluster\n") && text.contains("     . before = 1000\n"),
            "{text}"
        );
        assert!(
            !text.contains("plant") && !text.contains("SABOTAGE"),
            "{text}"
        );

        let (report, text) =
            run_on(fake_cluster(), &BODY.replace("dn1 = 0", "dn1 > 0"), false).await;
        assert!(
            !report.passed && report.failed_line == Some(12) && report.oracles.is_empty(),
            "{text}"
        );
        assert!(
            text.contains("n.demo:12: DEVIATION\n  expected -> yes\n  found    -> no: found 0\n"),
            "{text}"
        );
        assert!(
            !text.contains("expect peak"),
            "later lines must not run: {text}"
        );
    }

    #[tokio::test]
    async fn run_with_sabotage_reports_the_break_line() {
        let (report, text) = run_on(fake_cluster(), BODY, true).await;
        assert_eq!(
            (report.sabotage.as_deref(), report.break_line),
            (Some("b"), Some(12))
        );
        assert!(
            text.contains("SABOTAGE   b: kills the node\n") && text.contains("plant kill dn1\n"),
            "{text}"
        );
        assert!(
            text.contains("was NOT noticed"),
            "the report must say that no line failed: {text}"
        );
        let (_, text) = run_on(fake_cluster(), &BODY.replace("dn1 = 0", "dn1 > 0"), true).await;
        assert!(
            text.contains("was noticed at the line that the script names"),
            "{text}"
        );
    }

    /// Time is paused, so the oracles' deadlines pass at once.
    #[tokio::test(start_paused = true)]
    async fn oracles_find_problems_that_no_line_checks() {
        let chunk = ChunkId::of(b"paper");
        let table = [
            (
                "placement",
                FakeCluster {
                    chunks: BTreeSet::from([chunk]),
                    ..fake_cluster()
                },
                "no object ever contained it",
            ),
            (
                "disks",
                FakeCluster {
                    records: 3,
                    ..fake_cluster()
                },
                "the metadata has 3 chunks, the objects have 0",
            ),
            (
                "logs",
                FakeCluster {
                    log: "ERROR it went wrong",
                    ..fake_cluster()
                },
                "dn1 logged: ERROR it went wrong",
            ),
        ];
        for (oracle, cluster, says) in table {
            let (report, text) = run_on(cluster, BODY, false).await;
            let failed: Vec<_> = report
                .oracles
                .iter()
                .filter(|verdict| !verdict.passed)
                .collect();
            assert!(!report.passed && report.failed_line.is_none(), "{text}");
            assert!(
                failed.len() == 1 && failed[0].oracle == oracle && failed[0].says.contains(says),
                "{text}"
            );
        }
    }
}
