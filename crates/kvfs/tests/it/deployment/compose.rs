//! Compose reads our compose files and those in the manual. It needs no engine for that.
//!
//! Its exit code says little: it takes `c:/data` for a Windows path, and makes that an anonymous
//! volume. So the check looks at what it has understood.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use harness::scenario;
use needs::Need;
use serde_json::Value;

use crate::pages::pages_below;

#[test]
fn each_server_has_a_named_volume() {
    scenario::run(&[Need::Compose], async { volumes() });
}

/// Checks that each server of each file keeps its data on named volumes of its own.
fn volumes() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for file in files_in(&root.join("packaging/compose"))? {
        check(&file).with_context(|| file.display().to_string())?;
    }

    let home = tempfile::tempdir()?;
    let file = home.path().join("compose.yaml");
    let mut pages = files_in(&root)?;
    let manual = pages_below(&root, "docs/operations")?;
    pages.extend(manual.iter().map(|page| root.join(page)));
    for page in pages
        .iter()
        .filter(|page| page.extension() == Some("md".as_ref()))
    {
        for example in examples(&fs::read_to_string(page)?) {
            fs::write(&file, &example)?;
            check(&file).with_context(|| format!("{}:\n{example}", page.display()))?;
        }
    }
    ensure!(file.exists(), "no example was found in the manual");
    Ok(())
}

fn files_in(directory: &Path) -> Result<Vec<PathBuf>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}

/// Returns the compose files in a page. Of a diff, that is the new side.
fn examples(page: &str) -> impl Iterator<Item = String> {
    let blocks = page.split("\n```").skip(1).step_by(2);
    let texts = blocks.filter_map(|block| match block.split_once('\n')? {
        ("diff", text) => {
            let lines = text
                .lines()
                .filter_map(|line| line.strip_prefix([' ', '+']));
            Some(lines.collect::<Vec<_>>().join("\n"))
        }
        (_, text) => Some(text.to_string()),
    });
    texts.filter(|text| text.lines().any(|line| line == "services:"))
}

fn check(file: &Path) -> Result<()> {
    let output = needs::compose()
        .context("Compose is missing")?
        .args(["--project-name", "example", "--file"])
        .arg(file)
        .args(["config", "--format", "json"])
        .env("KVFS_ROOT_PASSWORD", "a password")
        .env("KVFS_CLUSTER_SECRET", "the secret of a cluster")
        .output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{errors}");
    let project: Value = serde_json::from_slice(&output.stdout)?;

    let mut taken = Vec::new();
    let services = project["services"].as_object().into_iter().flatten();
    let is_ours = |service: &Value| {
        service["image"] == "kvfs"
            || service["image"] == "kvfs:minio"
            || service["build"].is_object()
    };
    for (name, service) in services.filter(|(_, service)| is_ours(service)) {
        for directory in directories(service) {
            let mut mounts = service["volumes"].as_array().into_iter().flatten();
            let mount =
                mounts.find(|mount| mount["type"] == "volume" && mount["target"] == directory);
            let source = mount.and_then(|mount| mount["source"].as_str());
            let source = source.with_context(|| {
                format!(
                    "{directory} of {name} is no named volume: {}",
                    service["volumes"]
                )
            })?;
            ensure!(!taken.contains(&source), "{source} is used twice");
            taken.push(source);
        }
    }
    ensure!(!taken.is_empty(), "it has no server");
    Ok(())
}

/// Returns the disks and the data directory that a server is given, or else the image's volume.
fn directories(service: &Value) -> Vec<&str> {
    let variables = ["KVFS_DATA_DIR", "KVFS_DISKS", "MINIO_VOLUMES"];
    let arguments = service["command"].as_array().into_iter().flatten();
    let values = arguments.chain(variables.map(|name| &service["environment"][name]));
    let words = values
        .filter_map(Value::as_str)
        .flat_map(|value| value.split([' ', ',']));
    let named: Vec<_> = words.filter(|word| word.starts_with('/')).collect();
    if named.is_empty() {
        vec!["/data"]
    } else {
        named
    }
}
