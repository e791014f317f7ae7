//! Sends every case of the table, compares the responses, and then sends them a hundred thousand
//! times.
//!
//! After each case, the store must still respond correctly to a valid request. After the long run,
//! it must use as much memory and as many file descriptors as at the beginning, so no wrong request
//! may leak them.

use anyhow::{Context, Result, ensure};
use harness::report::number;
use harness::{RoleCluster, Scale, Stopwatch, eventually, scenario};
use http::HeaderMap;

use super::requests::{self, Case, To};
use super::wire::{Then, exchange};
use super::{internal_requests, not_http};

/// Allowed growth of the memory between a tenth of the requests and the end, because allocators
/// keep some freed memory.
const SLACK_KIB: u64 = 16 << 10;

/// Allowed growth of the number of open files, because the connections between the processes come
/// and go.
const SLACK_FILES: usize = 8;

/// Wrong requests under way at the same time.
const AT_ONCE: usize = 16;

#[test]
fn invalid_requests_get_exact_errors() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn invalid_requests_get_exact_errors_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// Sends each case once, and then many times.
async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let fleet = RoleCluster::hosted(3).start(home.path()).await?;
    for (bucket, key) in [("b", "key"), ("full", "object")] {
        let body = futures_util::stream::iter([Ok::<_, std::io::Error>("hello".into())]);
        fleet
            .native()
            .put(bucket, key.as_bytes(), Some(5), HeaderMap::new(), body)
            .await?;
    }

    let mut cases = requests::cases(fleet.native());
    cases.extend(not_http::cases(fleet.native()));
    cases.extend(internal_requests::cases()?);
    let wrong = table(&fleet, &cases).await?;
    number("wrong requests in the table", cases.len());
    ensure!(
        wrong.is_empty(),
        "{} responses are not as they must be:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    long_run(
        &fleet,
        &cases,
        if scale.is_small() { 3_000 } else { 100_000 },
    )
    .await?;
    let mut found = fleet.native().get("b", b"key", HeaderMap::new()).await?;
    ensure!(
        found.next().await?.is_some_and(|bytes| bytes == "hello"),
        "the object has changed"
    );
    Ok(())
}

/// Sends each case once, in order. Returns a description of each wrong response.
async fn table(fleet: &RoleCluster, cases: &[Case]) -> Result<Vec<String>> {
    let mut wrong = Vec::new();
    for case in cases {
        let response = exchange(address(fleet, case.to)?, &case.bytes, case.then).await?;
        if response.status != case.status || !response.text.contains(case.says) {
            let expected = format!("{} {:?}", case.status, case.says);
            wrong.push(format!(
                "   {}: expected {expected}, got {:?}",
                case.what, response.text
            ));
        }
        fleet
            .native()
            .head("b", b"key")
            .await
            .with_context(|| format!("after {}: a good request", case.what))?;
    }

    Ok(wrong)
}

fn address(fleet: &RoleCluster, to: To) -> Result<&str> {
    match to {
        To::Gateway => Ok(&fleet.edge().address),
        To::Node => Ok(&fleet.nodes[0].as_ref().context("the node is down")?.address),
    }
}

/// Sends all cases except the large ones over and over, and compares the memory and the file
/// descriptors of the gateway and the node before and after.
async fn long_run(fleet: &RoleCluster, cases: &[Case], count: usize) -> Result<()> {
    let small: Vec<&Case> = cases
        .iter()
        .filter(|case| case.bytes.len() < 1 << 20)
        .collect();
    let begun = Stopwatch::start();
    send(fleet, &small, count / 10).await?;
    let before = Footprint::settled(fleet, None).await?;
    send(fleet, &small, count - count / 10).await?;
    let after = Footprint::settled(fleet, Some(&before)).await?;
    number(
        "wrong requests in a row",
        format!(
            "{count}, {:.0}/s",
            count as f64 / begun.elapsed().as_secs_f64()
        ),
    );
    for ((who, before), (_, after)) in before.0.iter().zip(&after.0) {
        number(
            &format!("{who}: resident KiB, after a tenth and at the end"),
            format!("{} {}", before.kib, after.kib),
        );
        number(
            &format!("{who}: file descriptors, likewise"),
            format!("{} {}", before.files, after.files),
        );
        ensure!(
            after.kib <= before.kib + SLACK_KIB,
            "{who} grew by {} KiB",
            after.kib - before.kib
        );
        ensure!(
            after.files <= before.files + SLACK_FILES,
            "{who} has {} more files open",
            after.files - before.files
        );
    }

    Ok(())
}

async fn send(fleet: &RoleCluster, cases: &[&Case], count: usize) -> Result<()> {
    use futures_util::{StreamExt, TryStreamExt};
    let sending = (0..count).map(|nth| async move {
        let case = cases[nth % cases.len()];
        // A listener may briefly reach its connection limit, which does not fail this test. A dead
        // process does.
        let response = exchange(address(fleet, case.to)?, &case.bytes, case.then).await?;
        // A client that closes its side early may not receive the response.
        let same =
            response.status == case.status || (case.then == Then::Closes && response.status == 0);
        ensure!(
            same,
            "{}: expected {}, got {:?}",
            case.what,
            case.status,
            response.text
        );
        Ok(())
    });

    futures_util::stream::iter(sending)
        .buffer_unordered(AT_ONCE)
        .try_collect()
        .await
}

struct Process {
    kib: u64,
    files: usize,
}

struct Footprint([(&'static str, Process); 2]);

impl Footprint {
    /// Waits until the earlier connections are closed, so that about as many files are open as at
    /// `before`. Returns the usage then.
    async fn settled(fleet: &RoleCluster, before: Option<&Self>) -> Result<Self> {
        let node = fleet.nodes[0].as_ref().context("the node is down")?;
        let look = |daemon: &bootstrap::Process| -> Result<Process> {
            Ok(Process {
                kib: daemon.memory_kib("VmRSS")?,
                files: daemon.open_files()?,
            })
        };

        eventually("the connections are closed", || async {
            let found = Self([("gateway", look(fleet.edge())?), ("node", look(node)?)]);
            // Without a baseline, allow 120 files. The connections between the cluster's own
            // processes need fewer.
            let most =
                |nth: usize| before.map_or(120, |before| before.0[nth].1.files + SLACK_FILES);
            let few = found
                .0
                .iter()
                .enumerate()
                .all(|(nth, (_, process))| process.files <= most(nth));
            ensure!(
                few,
                "open files: {:?}",
                found
                    .0
                    .iter()
                    .map(|(name, usage)| (name, usage.files))
                    .collect::<Vec<_>>()
            );
            Ok(found)
        })
        .await
    }
}
