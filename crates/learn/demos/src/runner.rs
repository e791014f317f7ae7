//! Runs a script line by line, and compares each response with the expected one. At the end, runs
//! the oracles, which are the general checks that every demo must pass.

use std::io;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use platform::Clock;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::report::{Audience, DemoReport, Done};
use crate::script::{Line, Script, Step};
use crate::stage::Stage;
use crate::words::replaced;

/// Runs `script` on `cluster` until the first unexpected response. If `sabotage` is set, also
/// executes the `plant` lines, which inject a fault that must make the demo fail.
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
            let done = execute(&mut stage, line).await;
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

async fn execute(stage: &mut Stage, line: &Line) -> Done {
    let begun = Instant::now();

    let planted = line.words.verb() == "plant";
    let line_words = if planted {
        line.words.after(1)
    } else {
        line.words.clone()
    };

    let is_loop = ["repeat", "parallel"].contains(&line.words.verb());
    // Leave the variables of a loop as they are. `$i` has another value in each round, so the loop
    // replaces them itself.
    let words = if is_loop {
        Ok(line_words)
    } else {
        line_words.with(&stage.variables)
    };

    let mut variables = stage.variables.clone();
    variables.insert("i".into(), "$i".into());
    // If a variable has no value, the response of the line says so.
    let resolved = replaced(&line.text, &variables).unwrap_or_else(|_| line.text.clone());

    let mut found = None;
    let mut shell = None;
    match words {
        Err(problem) => found = Some(format!("error: {problem}")),
        Ok(words) => {
            match stage.perform(&words).await {
                Ok(response) if planted => stage.notes.extend(response),
                Ok(response) => found = response,
                Err(error) => found = Some(format!("error: {error}")),
            }
            // Build the shell command after executing the line, because a process that the line
            // starts has no address or process id before that.
            shell = match &stage.servers {
                Some(servers) => servers.shell(&words),
                None => stage.cluster.shell(&words),
            };
        }
    }

    Done {
        line: line.number,
        text: line.text.clone(),
        resolved,
        shell,
        expected: line.response.clone(),
        found,
        notes: std::mem::take(&mut stage.notes),
        ms: begun.elapsed().as_millis() as u64,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use admin_api::endpoints::responses::Counts;
    use admin_api::endpoints::{META_INFO, STATUS};
    use admin_api::status::MetaInfo;
    use async_trait::async_trait;
    use client::{Connector, Http, HttpAdmin, Native, Stream, TcpConnector};
    use domain::ChunkId;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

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

    /// Connects to an admin API in memory, which reports this number of chunk records.
    struct FakeAdmin(u64);

    #[async_trait]
    impl Connector for FakeAdmin {
        async fn connect(&self, _: &str) -> std::io::Result<Box<dyn Stream>> {
            let (client, server) = tokio::io::duplex(4096);
            tokio::spawn(respond(server, self.0));
            Ok(Box::new(client))
        }
    }

    async fn respond(mut connection: DuplexStream, chunks: u64) -> std::io::Result<()> {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(connection.read_u8().await?.into());
        }
        let body = if request.contains(META_INFO.route.path) {
            let info = MetaInfo {
                chunks,
                ..MetaInfo::default()
            };
            serde_json::json!(Counts::from(info))
        } else {
            assert!(request.contains(STATUS.route.path), "{request}");
            serde_json::json!({
                "cluster_id": "", "epoch": 1, "nodes": [], "degraded": 0, "misplaced": 0,
                "garbage": 0, "trash": 0,
                "hold_deletes": null,
                "gc": {
                    "passes": 0, "bodies": 0, "records": 0, "copies": 0, "spared": 0, "note": null
                },
                "consensus": { "term": 1, "last_log": 1, "applied": 1, "checkpointed": 1 },
            })
        };
        let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
        connection.write_all(response.as_bytes()).await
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

        fn admin(&self) -> Result<HttpAdmin, DemoError> {
            let connector = Arc::new(FakeAdmin(self.records));
            let http = Http::new(connector, Arc::new(FixedClock), None);
            Ok(HttpAdmin::new(http, vec!["fake:1".into()], "token"))
        }

        fn admin_of(&self, _: ProcessId) -> Result<HttpAdmin, DemoError> {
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
    async fn run_stops_at_the_first_unexpected_response() {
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
