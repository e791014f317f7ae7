//! Scripts with outside programs, each against three servers of its own.
//!
//! The scripts are in the directory `programs`. Each gets the address and an access key as the AWS
//! tools expect them, and prints what it has found.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Servers, free_port};
use needs::Need;
use tokio::process::Command;

use super::conformance::install;
use crate::report::number;

/// Time limit of a script.
const WITHIN: Duration = Duration::from_secs(1800);

/// Variables that scripts inherit: the places of programs.
const INHERITED: [&str; 6] = [
    "PATH",
    "GARAGE",
    "MINIO",
    "MINIO_ROOTFS",
    "WEED",
    "TOFU_PLUGINS",
];

/// Ports that are reserved for the programs that a script starts.
const PORTS: usize = 100;

/// Scripts that start their own stores, or test a command and not the cluster. They get one server.
const WITH_OWN_STORES: &[&str] = &[
    "chart.py",
    "common_runtime.py",
    "container_users.py",
    "container_volumes.py",
    "encryption.py",
    "ended_access.py",
    "helm.py",
    "identity_speed.py",
    "import_mock.py",
    "import_protections.py",
    "import_speed.py",
    "installed_wheel.py",
    "minio_actions.py",
    "minio_admin.py",
    "minio_console.py",
    "minio_first_start.py",
    "minio_guards.py",
    "minio_habits.py",
    "minio_setups.py",
    "minio_volume.py",
    "mirror_recovery.py",
    "mirror_round_trip.py",
    "one_server.py",
    "providers.py",
    "restores.py",
    "reports.py",
    "rollout.py",
    "three_servers.py",
    "upgraded_access.py",
    "user_check.py",
    "webhooks.py",
];

/// Compares the store with the model of S3 in botocore: Debian's, or else the newest.
pub async fn members(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = if quick {
        "/usr/bin/python3".into()
    } else {
        python_with(home.path(), &["boto3"]).await?
    };
    run(&python, "members.py", home.path(), &[]).await
}

/// Reads objects with the AWS Common Runtime, and uses each checksum of the newest botocore.
pub async fn common_runtime() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["boto3", "awscrt"]).await?;
    run(&python, "common_runtime.py", home.path(), &[]).await
}

/// Runs the programs that people bring from MinIO and AWS.
pub async fn applications() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["django", "django-storages[s3]"]).await?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);
    npm.args(["--no-update-notifier", "--prefix"])
        .arg(home.path());
    npm.args(["minio", "@aws-sdk/client-s3", "@aws-sdk/lib-storage"]);
    let installed = npm.arg("@aws-sdk/s3-request-presigner").output().await?;
    ensure!(installed.status.success(), "npm: {installed:?}");

    for (program, script) in [
        (Path::new("bash"), "mc.sh"),
        (Path::new("bash"), "opentofu.sh"),
        (Path::new("node"), "javascript.mjs"),
        (&python, "django_static.py"),
    ] {
        run(program, script, home.path(), &[]).await?;
    }
    Ok(())
}

/// Uploads from a browser through the proxies of the manual.
pub async fn proxies() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["boto3"]).await?;
    let trusted = [("KVFS_TRUSTED_PROXIES", "127.0.0.1")];
    run(&python, "proxies.py", home.path(), &trusted).await
}

/// Sends the same requests to the store and to MinIO.
pub async fn differences() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["boto3"]).await?;
    run(&python, "differences.py", home.path(), &[]).await
}

/// Restores buckets whose histories are at their limits.
pub async fn restores() -> Result<()> {
    let home = tempfile::tempdir()?;
    let audit = [("KVFS_S3_AUDIT_LOG", "audit.log")];
    run(
        Path::new("/usr/bin/python3"),
        "restores.py",
        home.path(),
        &audit,
    )
    .await
}

/// Follows a bucket with MinIO's client. Installs it from conda-forge, unless it is in `PATH`.
pub async fn events_mc() -> Result<()> {
    if Need::Program("mc").missing().is_none() {
        return script("events_mc.py").await;
    }
    let tools = tempfile::tempdir()?;
    let prefix = from_conda(tools.path(), &["minio-client"]).await?;
    script(&format!("events_mc.py {}/bin", prefix.display())).await
}

/// Manages identities with OpenTofu. Installs it from conda-forge, unless `TOFU_PLUGINS` is set.
pub async fn opentofu() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut script = "opentofu_users.sh".to_string();
    if std::env::var_os("TOFU_PLUGINS").is_none() {
        let prefix = from_conda(home.path(), &["opentofu", "terraform-provider-aws"]).await?;
        script += &format!(" {}", prefix.display());
    }
    run(Path::new("bash"), &script, home.path(), &[]).await
}

/// Manages identities with Ansible.
pub async fn ansible() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["ansible", "boto3"]).await?;
    run(&python, "ansible_users.py", home.path(), &[]).await
}

/// Uses a mock with the rules of common OIDC providers.
pub async fn providers() -> Result<()> {
    let home = tempfile::tempdir()?;
    let token = [("KVFS_OIDC_TOKEN_FILE", "own-token")];
    run(
        Path::new("/usr/bin/python3"),
        "providers.py",
        home.path(),
        &token,
    )
    .await
}

/// Upgrades three servers from the binary `old`, while their credentials are in use.
pub async fn upgraded_access(old: PathBuf) -> Result<()> {
    let old = old.canonicalize().context("KVFS_OLD_BIN")?;
    script(&format!("upgraded_access.py {}", old.display())).await
}

/// Parses events with AWS's library for Lambda functions.
pub async fn events_powertools() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["boto3", "aws-lambda-powertools[parser]"]).await?;
    run(&python, "events_powertools.py", home.path(), &[]).await
}

/// Uses MinIO's clients for its admin API, with both stores.
pub async fn minio_admin() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = python_with(home.path(), &["boto3", "minio"]).await?;
    run(&python, "minio_admin.py", home.path(), &[]).await
}

/// Packs the binary into a wheel, and installs that.
pub async fn wheel() -> Result<()> {
    let wheels = tempfile::tempdir()?;
    let mut cargo = Command::new("cargo");
    cargo
        .args(["xtask", "wheel"])
        .arg(harness::binary()?)
        .arg(wheels.path());
    let packed = cargo
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .await?;
    ensure!(packed.status.success(), "cargo xtask wheel: {packed:?}");
    script(&format!("installed_wheel.py {}", wheels.path().display())).await
}

/// Runs a script that needs no other package than boto3.
pub async fn script(script: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    run(Path::new("/usr/bin/python3"), script, home.path(), &[]).await
}

/// Returns a Python with these packages.
pub(super) async fn python_with(home: &Path, packages: &[&str]) -> Result<PathBuf> {
    let tools = home.join("python/bin");
    install(&tools, packages).await?;
    Ok(tools.join("python"))
}

/// Returns an environment below `home` with these packages from conda-forge.
pub(crate) async fn from_conda(home: &Path, packages: &[&str]) -> Result<PathBuf> {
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
pub(super) async fn run(
    program: &Path,
    script: &str,
    home: &Path,
    settings: &[(&str, &str)],
) -> Result<()> {
    let (script, arguments) = script.split_once(' ').unwrap_or((script, ""));
    let mut servers = Servers::new_in(
        home,
        if WITH_OWN_STORES.contains(&script) {
            1
        } else {
            3
        },
        1,
    )?;
    settings
        .iter()
        .for_each(|(name, value)| servers.set(name, value));
    servers.start().await?;
    let place = servers[0].dir.clone();
    let access = servers[0].kvfs(&["keys", "env"]).await?;
    let access: BTreeMap<String, String> = serde_json::from_value(access)?;
    let ports = (0..PORTS).map(|_| Ok(free_port()?.to_string()));
    let ports = ports.collect::<Result<Vec<_>>>()?.join(" ");

    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let inherited = std::env::vars().filter(|(name, _)| INHERITED.contains(&name.as_str()));
    let running = Command::new(program)
        .arg(own.join("src/s3/programs").join(script))
        .args(arguments.split_whitespace())
        .current_dir(&place)
        .env_clear()
        .envs(inherited.chain(access))
        .env("HOME", &place)
        .env("KVFS", harness::binary()?)
        .env("PORTS", ports)
        .env("MANUAL", own.join("../../../docs"))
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
