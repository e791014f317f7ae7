//! Two or three sites take random writes, deletes and changes of tags, while things fail.
//!
//! Links are cut or lose their responses, leaders and gateways are killed, and the clocks of the
//! coordinators are wrong by up to 400 days. Odd seeds have three sites, and half of the seeds also
//! delete versions. The test checks these properties:
//!
//! - A write sorts above all versions of its key that its site had.
//! - After each step, every version whose status is `COMPLETED` exists at all sites.
//! - After the faults, all sites are equal, and have exactly the versions that were not deleted.
//! - Then no request flows, apart from the periodic check of each target's identity.
//!
//! `REPLICATION_SEEDS=0..200` chooses the seeds. A failure prints the steps of its seed.

use std::collections::BTreeSet;

use sim::cluster::on_one_thread;
use sim::random::Random;

use super::Sites;
use super::links::{Bug, Fault};
use crate::s3::failover::restart_leader;
use crate::support::{MS, SECOND, pass, until};

/// There are few keys, so that the sites often write the same one.
const KEYS: [&str; 3] = ["a", "b", "c"];

const STEPS: usize = 50;

const DAY_MS: i64 = 86_400_000;

const SKEWS_MS: [i64; 5] = [-400 * DAY_MS, -60_000, 0, 60_000, 400 * DAY_MS];

#[test]
fn sites_converge() {
    let seeds = std::env::var("REPLICATION_SEEDS").unwrap_or("0..4".into());
    let (first, end) = seeds.split_once("..").expect("REPLICATION_SEEDS=FROM..TO");
    let mut failures = Vec::new();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        if let Err(violation) = on_one_thread(run(seed, None)) {
            failures.push(format!(
                "REPLICATION_SEEDS={seed}..{}: {violation}",
                seed + 1
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn a_sender_that_ignores_errors_is_found() {
    assert_found(Bug::IgnoresErrors, "is COMPLETED, but");
}

#[test]
fn tags_without_clocks_are_found() {
    assert_found(Bug::ForgetsClocks, "differ");
}

fn assert_found(bug: Bug, expected: &str) {
    let mut violations = (0..10).filter_map(|seed| on_one_thread(run(seed, Some(bug))).err());
    let found = violations.find(|violation| violation.contains(expected));
    println!("{}", found.expect("no seed has found the bug"));
}

async fn run(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut program = Program {
        sites: Sites::start(seed, 2 + seed as usize % 2, 3).await,
        random: Random::new(seed),
        deletes_versions: seed % 4 >= 2,
        expected: BTreeSet::new(),
        pending: Vec::new(),
        steps: Vec::new(),
    };
    program.sites.links.state.lock().bug = bug;
    program.sites.connect(program.deletes_versions).await;
    let result = program.run().await;
    result.map_err(|violation| format!("{violation}\n{}", program.steps.join("\n")))
}

struct Program {
    sites: Sites,
    random: Random,
    deletes_versions: bool,
    /// The paths of the versions and delete markers that were written and not deleted.
    expected: BTreeSet<String>,
    /// The versions that were not yet seen to be `COMPLETED`, each with the site of its write.
    pending: Vec<(usize, String)>,
    steps: Vec<String>,
}

impl Program {
    async fn run(&mut self) -> Result<(), String> {
        for _ in 0..STEPS {
            let site = self.random.below(self.sites.all.len() as u64) as usize;
            let step = match self.random.below(10) {
                0..4 => self.write(site).await?,
                4..8 => self.change_version(site).await,
                _ => self.disturb(site).await,
            };
            self.steps.push(format!("site {site}: {step}"));
            pass(self.random.below(200) as u32 * MS).await;
            self.check_statuses().await?;
        }

        self.sites.links.mend();
        self.catch_up().await?;
        self.sites.compare().await?;
        let found = BTreeSet::from_iter(self.sites.all[0].paths("").await);
        if found != self.expected {
            let wrong = Vec::from_iter(found.symmetric_difference(&self.expected));
            return Err(format!(
                "these versions were lost or have returned: {wrong:?}"
            ));
        }
        self.check_silence().await
    }

    async fn write(&mut self, nth: usize) -> Result<String, String> {
        let site = &self.sites.all[nth];
        let key = *self.random.pick(&KEYS);
        let text = format!("step {:02}", self.steps.len());
        let put = format!("PUT /docs/{key} x-amz-meta-site:{nth}");
        let seen = site.paths(key).await;
        let (what, response) = match self.random.below(10) {
            0..2 => ("marker", site.ok(&format!("DELETE /docs/{key}"), "").await),
            2 => (
                "upload",
                site.upload(key, "", &[text.as_str(), "end"]).await,
            ),
            3 => ("long put", site.ok(&put, &text.repeat(10_000)).await),
            _ => ("put", site.ok(&put, &text).await),
        };

        // Ids have a fixed length, so their texts sort like their numbers.
        let path = format!("/docs/{key}?versionId={}", response.version());
        if seen.iter().any(|earlier| *earlier >= path) {
            return Err(format!("{path} does not sort above {seen:?}"));
        }
        self.expected.insert(path.clone());
        if what != "marker" {
            self.pending.push((nth, path.clone()));
        }
        Ok(format!("{what} {path}"))
    }

    /// Changes one of the newest versions of a key, whichever site has written it.
    async fn change_version(&mut self, nth: usize) -> String {
        let site = &self.sites.all[nth];
        let key = *self.random.pick(&KEYS);
        let paths = site.paths(key).await;
        let Some(path) = paths.get(self.random.below(2) as usize) else {
            return "nothing".into();
        };
        if self.deletes_versions && self.random.chance(300) {
            site.ok(&format!("DELETE {path}"), "").await;
            self.expected.remove(path);
            self.pending.retain(|(_, pending)| pending != path);
            return format!("delete {path}");
        }

        let value = self.random.below(6);
        let response = match value {
            0 => site.send(&format!("DELETE {path}&tagging"), "").await,
            _ => site.set_tag(path, &value.to_string()).await,
        };
        // The version can be a delete marker, or another site's delete can have just arrived.
        assert!(
            matches!(response.status, 200 | 204 | 404 | 405),
            "{response:?}"
        );
        format!("tag {path} with {value}: {}", response.status)
    }

    async fn disturb(&mut self, nth: usize) -> String {
        let count = self.sites.all.len();
        let other = (nth + 1 + self.random.below(count as u64 - 1) as usize) % count;
        let cluster = self.sites.all[nth].cluster.clone();
        match self.random.below(13) {
            0..2 => {
                self.sites.links.cut(nth, other);
                format!("is cut off from {other}")
            }
            2..4 => {
                let fault = *self.random.pick(&[Fault::Cut, Fault::LosesResponses]);
                self.sites.links.fail(nth, other, fault);
                format!("link to {other}: {fault:?}")
            }
            4..7 => {
                self.sites.links.mend();
                "all links work".into()
            }
            7..10 => {
                let skew_ms = *self.random.pick(&SKEWS_MS);
                cluster.set_skew_ms(skew_ms);
                format!("clock is off by {skew_ms} ms")
            }
            10..12 => {
                until("there is a leader", async || cluster.leader().is_some()).await;
                restart_leader(&cluster).await;
                "leader is killed".into()
            }
            _ => {
                self.sites.restart_gateway(nth).await;
                "gateway is killed".into()
            }
        }
    }

    async fn check_statuses(&mut self) -> Result<(), String> {
        for (nth, path) in std::mem::take(&mut self.pending) {
            let original = self.sites.all[nth].head(&path).await;
            if original.header("x-amz-replication-status") != "COMPLETED" {
                self.pending.push((nth, path));
                continue;
            }
            for (other, site) in self.sites.all.iter().enumerate() {
                let copy = site.head(&path).await;
                if copy.header("etag") != original.header("etag") {
                    return Err(format!(
                        "{path} is COMPLETED, but site {other} has {copy:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Waits until all versions are `COMPLETED`, and no rule has work or a failed key.
    async fn catch_up(&mut self) -> Result<(), String> {
        let mut left = String::new();
        for _ in 0..600 {
            pass(SECOND).await;
            self.check_statuses().await?;
            let mut failures = String::new();
            for site in &self.sites.all {
                failures += &site.failures().await;
            }
            let busy = self.sites.busy_rules().await;
            if self.pending.is_empty() && failures.is_empty() && busy.is_empty() {
                return Ok(());
            }
            left = format!("{:?} {failures} {busy:?}", self.pending);
        }
        Err(format!("replication does not end: {left}"))
    }

    async fn check_silence(&self) -> Result<(), String> {
        let links = &self.sites.links;
        *links.state.lock() = Default::default();
        pass(3 * SECOND).await;
        let state = links.state.lock();
        let rules = self.sites.all.len() * (self.sites.all.len() - 1);
        if state.posts > 0 || state.probes > rules {
            return Err(format!(
                "idle sites sent {} posts and {} probes",
                state.posts, state.probes
            ));
        }
        Ok(())
    }
}
