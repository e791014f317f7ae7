//! Runs the scripts in `scripts/programs`, and installs the programs that they use.
//!
//! A script gets the address of its servers and an access key as the AWS tools expect them, and
//! prints what it has found. It starts further servers with `stores.start_server`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::report::{goal, number};
use harness::{Servers, free_port};
use needs::Need;
use tokio::process::Command;

pub const BOTO3: Need = Need::Python("boto3");
pub const MINIO: Need = Need::Variable("MINIO", "the server of MinIO");

/// Required by a script that asserts rates, which only hold on a quiet machine.
pub const BENCHMARK: Need = Need::Variable(needs::BINDING_GOALS, "1, as `cargo xtask bench` does");

/// Time limit of a script.
const WITHIN: Duration = Duration::from_secs(1800);

/// Variables that scripts inherit: the places of programs, and the sizes of measurements.
const INHERITED: &[&str] = &[
    "BENCH_EVENTS",
    "BENCH_RUNS",
    "BENCH_SECONDS",
    "PATH",
    "GARAGE",
    "MINIO",
    "MINIO_OLDEST",
    "KVFS_LAST_RELEASE_BIN",
    "KVFS_RELEASE_0_8_BIN",
    "MINIO_ROOTFS",
    "WEED",
    "TOFU_PLUGINS",
];

/// Ports that are reserved for the programs that a script starts.
const PORTS: usize = 100;

/// Scripts that start all the stores that they use.
const WITHOUT_SERVER: &[&str] = &[
    "broker_kills.py",
    "broker_minio.py",
    "broker_refusals.py",
    "broker_speed.py",
    "chart.py",
    "compressed_objects.py",
    "container_restores.py",
    "container_users.py",
    "container_volumes.py",
    "disk_owner.py",
    "disk_swaps.py",
    "ended_access.py",
    "equal_sites.py",
    "expected_responses.py",
    "foreign_targets.py",
    "helm.py",
    "identity_speed.py",
    "installed_wheel.py",
    "internal_provider.py",
    "interrupted_phases.py",
    "kafka_faults.py",
    "limits.py",
    "minio_actions.py",
    "minio_cluster.py",
    "minio_console.py",
    "minio_habits.py",
    "minio_lost_drive.py",
    "minio_many.py",
    "minio_mounts.py",
    "minio_notify.py",
    "minio_parity.py",
    "minio_prepare.py",
    "minio_real_drives.py",
    "minio_real_prepare.py",
    "minio_rights.py",
    "minio_setups.py",
    "minio_side_by_side.py",
    "minio_volume.py",
    "mirror_live.py",
    "mirror_recovery.py",
    "move_manual.py",
    "move_speed.py",
    "offsite.py",
    "offsite_get.py",
    "offsite_into_bucket.py",
    "one_server.py",
    "online_restores.py",
    "placeholders.py",
    "private_ca.py",
    "rabbitmq_full_queue.py",
    "rabbitmq_outages.py",
    "rabbitmq_write_only.py",
    "replication_rules.py",
    "reports.py",
    "restore_sources.py",
    "rolled_back_site.py",
    "stopped_restores.py",
    "rollout.py",
    "safe_rollbacks.py",
    "safe_starts.py",
    "sdks.py",
    "slow_parts.py",
    "systemd_swap.py",
    "tails.py",
    "three_servers.py",
    "unknown_proxy.py",
    "upgraded_access.py",
    "upgraded_sites.py",
    "webhooks.py",
    "whole_sites.py",
];

/// Scripts that test a command or an API, and not the cluster. All others get three servers.
const WITH_ONE_SERVER: &[&str] = &[
    "ambiguities.py",
    "common_runtime.py",
    "encryption.py",
    "identities.py",
    "import_lazy.py",
    "import_mock.py",
    "import_protections.py",
    "import_speed.py",
    "key_files.py",
    "keycloak.py",
    "listed_certificates.py",
    "minio_admin.py",
    "minio_drives.py",
    "minio_first_start.py",
    "minio_guards.py",
    "minio_import.py",
    "mirror_round_trip.py",
    "providers.py",
    "restores.py",
    "restores_from_versions.py",
    "proved_copies.py",
    "whole_versions.py",
    "safe_access.py",
    "search.py",
    "surprises.py",
    "everyday_tasks.py",
    "user_check.py",
    "withdrawn_access.py",
];

/// Runs a script with the system's Python.
pub async fn python(script: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    run(Path::new("/usr/bin/python3"), script, home.path(), &[]).await
}

/// Runs a Python script that compares its measurements with its own goals.
pub async fn benchmark(script: &str) -> Result<()> {
    let outcome = python(script).await;
    goal(script, "ended", "of the script", outcome.is_ok());
    outcome
}

/// Returns a Python with these packages.
pub async fn python_with(home: &Path, packages: &[&str]) -> Result<PathBuf> {
    let tools = home.join("python/bin");
    install(&tools, packages).await?;
    Ok(tools.join("python"))
}

/// Returns an environment below `home` with these packages from conda-forge.
pub async fn from_conda(home: &Path, packages: &[&str]) -> Result<PathBuf> {
    let words = "create --yes --quiet --override-channels --channel conda-forge --prefix";
    let prefix = home.join("conda");
    let mut micromamba = Command::new("micromamba");
    micromamba
        .args(words.split(' '))
        .arg(&prefix)
        .args(packages);
    let installed = micromamba.output().await?;
    ensure!(installed.status.success(), "micromamba: {installed:?}");
    Ok(prefix)
}

/// Runs a script in the directory of the first server, below `home`. The servers have these
/// settings. Arguments can follow the name of the script.
pub async fn run(
    program: &Path,
    script: &str,
    home: &Path,
    settings: &[(&str, &str)],
) -> Result<()> {
    let (script, arguments) = script.split_once(' ').unwrap_or((script, ""));
    let mut servers = Servers::new_in(home, server_count(script), 1)?;
    for (name, value) in settings {
        servers.set(name, value);
    }
    servers.start().await?;

    let mut place = servers.home.path().to_path_buf();
    let mut access = BTreeMap::<String, String>::new();
    if let Some(first) = servers.first() {
        place.clone_from(&first.dir);
        access = serde_json::from_value(first.kvfs(&["keys", "env"]).await?)?;
    }
    let ports = (0..PORTS).map(|_| Ok(free_port()?.to_string()));
    let ports = ports.collect::<Result<Vec<_>>>()?.join(" ");

    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let inherited = std::env::vars().filter(|(name, _)| INHERITED.contains(&name.as_str()));
    let running = Command::new(program)
        .arg(own.join("tests/scripts/programs").join(script))
        .args(arguments.split_whitespace())
        .current_dir(&place)
        .env_clear()
        .env("AWS_REGION", "us-east-1")
        .env("AWS_DEFAULT_REGION", "us-east-1")
        .envs(inherited.chain(access))
        .env("HOME", &place)
        .env("KVFS", harness::binary()?)
        .env("PORTS", ports)
        .env("MANUAL", own.join("../../docs"))
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(WITHIN, running).await;
    let output = output.with_context(|| format!("{script} takes too long"))??;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "{script} failed with {}: {printed}{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    printed.lines().for_each(|line| number(script, line));
    servers.stop().await
}

/// Creates a Python environment whose programs are in `tools`, and installs packages in it.
pub async fn install(tools: &Path, packages: &[&str]) -> Result<()> {
    let environment = tools.parent().context("the environment has a directory")?;
    let made = Command::new("python3")
        .args(["-m", "venv"])
        .arg(environment)
        .status()
        .await;
    ensure!(
        made.context("running python3")?.success(),
        "python3 -m venv failed"
    );
    let mut pip = Command::new(tools.join("python"));
    pip.args(["-m", "pip", "install", "--quiet"]).args(packages);
    ensure!(
        pip.status().await?.success(),
        "pip could not install {packages:?}"
    );
    Ok(())
}

fn server_count(script: &str) -> usize {
    if WITHOUT_SERVER.contains(&script) {
        0
    } else if WITH_ONE_SERVER.contains(&script) {
        1
    } else {
        3
    }
}
