//! Compares the filters of `kvfs sync` with those of `aws s3 sync`.

use std::fs;

use anyhow::{Result, ensure};
use harness::{Scale, Servers, scenario};
use needs::Need;
use sim::random::Random;
use testkit::entropy::first_seed;

use super::websites::aws;

const FOLDERS: [&str; 6] = ["", "", "a/", "a/b/", ".git/", "x.log/"];
const FILES: [&str; 8] = [
    "c", "c.log", "C.LOG", ".env", "d e.txt", "ü.txt", "[c]", "ab",
];
const PIECES: [&str; 16] = [
    "*", "*", "*", "**", "?", "a", "a/*", "a/b", "*/c", ".log", "*.txt", "c", "[a-c]", "[!c]",
    "[[]", ".*",
];

#[test]
fn sync_selects_the_same_files_as_aws() {
    scenario::run(&[Need::Program("aws")], like_aws(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn sync_selects_the_same_files_as_aws_soak() {
    scenario::run(&[Need::Program("aws")], like_aws(Scale::Soak));
}

/// Uploads generated trees with both programs.
async fn like_aws(scale: Scale) -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let machine = &servers[0];
    machine.kvfs(&["mb", "trees"]).await?;
    let trees = if scale.is_small() { 4 } else { 100 };
    let mut counts = [0, 0];
    for seed in (first_seed()..).take(trees) {
        let mut random = Random::new(seed);
        let tree = format!("t{seed}");
        for _ in 0..16 {
            let folder = machine.dir.join(&tree).join(random.pick(&FOLDERS));
            fs::create_dir_all(&folder)?;
            fs::write(folder.join(random.pick(&FILES)), "content")?;
        }
        let mut filters = Vec::new();
        for nth in 0..=random.below(4) {
            let flag = if nth == 0 || random.chance(400) {
                "exclude"
            } else {
                "include"
            };
            let pattern: String = (0..=random.below(3))
                .map(|_| *random.pick(&PIECES))
                .collect();
            filters.push(format!("--{flag}={pattern}"));
        }
        let filters: Vec<_> = filters.iter().map(String::as_str).collect();

        let [ours, theirs] = ["kvfs", "aws"].map(|program| format!("s3://trees/{tree}/{program}"));
        aws(machine, &[&["sync", &tree, &theirs][..], &filters].concat()).await?;
        let report = machine
            .kvfs(&[&["sync", &tree, &ours][..], &filters].concat())
            .await?;
        for [from, to] in [[&ours, &theirs], [&theirs, &ours]] {
            let missing = machine.kvfs(&["sync", from, to, "--dry-run"]).await?;
            ensure!(
                missing["copied"] == 0 && missing["equal"] == report["copied"],
                "seed {seed}, {filters:?}: {missing}"
            );
        }
        for (count, field) in counts.iter_mut().zip(["copied", "excluded"]) {
            *count += report[field].as_u64().unwrap_or(0);
        }
    }
    println!(
        "{trees} trees: both copied {} files, and excluded {}",
        counts[0], counts[1]
    );
    Ok(())
}
