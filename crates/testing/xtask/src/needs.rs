//! Installs the programs that some tests need. A test whose program stays missing is skipped.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use needs::{Need, PACKAGES};

use crate::steps;

/// The additional programs that soak tests need, with their Debian packages.
const SOAK_PACKAGES: &[(Need, &str)] = &[
    (Need::Program("faketime"), "faketime"),
    (Need::Program("promtool"), "prometheus"),
    (Need::Program("qemu-x86_64"), "qemu-user"),
    (Need::Program("docker-registry"), "docker-registry"),
    (needs::JAVA, "default-jdk-headless"),
    (needs::MAVEN, "maven"),
    (needs::SLAPD, "slapd"),
    (needs::KAFKA_CLIENT, "python3-confluent-kafka"),
    (needs::AMQP_CLIENT, "python3-pika"),
    (Need::Program("jq"), "jq"),
    (Need::Program("ldapmodify"), "ldap-utils"),
];

/// The packages of soak tests that come from conda-forge. Debian's Go is too old for the AWS SDK.
const SOAK_CONDA: &str = "caddy etcd garage go-nocgo kubernetes-helm kubernetes-server \
    minio-client minio-server opentofu seaweedfs terraform-provider-aws traefik";

/// The oldest MinIO whose drives the soak tests read.
const OLDEST_MINIO: &str = "minio-server=2023.08.23.10.07.06";

/// As root on Debian, installs the missing programs. On a terminal, asks first.
pub fn provide(root: &Path) -> Result<()> {
    // Debian 12 only has version 1 of Compose, which interprets volumes differently.
    if Need::Compose.missing().is_some() {
        from_conda(root, needs::COMPOSE, "docker-compose>=2")?;
    }
    from_debian(root, PACKAGES)
}

/// Installs the missing programs of the soak tests. Returns the environment variables by which
/// those tests find the programs.
pub fn provide_for_soak(root: &Path) -> Result<Vec<(&'static str, String)>> {
    from_debian(root, SOAK_PACKAGES)?;
    let programs = from_conda(root, "tools/soak", SOAK_CONDA)?;
    let oldest_minio = from_conda(root, "tools/oldest-minio", OLDEST_MINIO)?;
    let path = format!("{}:{}", std::env::var("PATH")?, programs.display());
    let mut variables = vec![("PATH", path)];
    for (name, path) in [
        ("MINIO", programs.join("minio")),
        ("MINIO_OLDEST", oldest_minio.join("minio")),
        ("GARAGE", programs.join("garage")),
        ("WEED", programs.join("weed")),
        ("TOFU_PLUGINS", programs.with_file_name("plugins")),
    ] {
        if std::env::var_os(name).is_none() && path.exists() {
            variables.push((name, path.display().to_string()));
        }
    }
    Ok(variables)
}

fn from_debian(root: &Path, packages: &[(Need, &str)]) -> Result<()> {
    let missing = packages.iter().filter(|(need, _)| need.missing().is_some());
    let packages: Vec<_> = missing.map(|(_, package)| *package).collect();
    let names = packages.join(" ");
    if packages.is_empty() {
        println!("   all programs are installed");
    } else if is_root() && is_there(root, &["apt-get", "--version"]) && may_install(&names)? {
        install(root, &packages);
    } else {
        println!("   tests that need a missing program are skipped");
        println!("   in Debian, the programs are in these packages: {names}");
    }
    Ok(())
}

fn may_install(names: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        return Ok(true);
    }
    print!("   Some tests need these packages: {names}\n   Install them? [y/N] ");
    std::io::stdout().flush()?;
    let mut response = String::new();
    std::io::stdin().read_line(&mut response)?;
    Ok(matches!(&*response.trim().to_lowercase(), "y" | "yes"))
}

/// Installs packages at `place` below the target directory, if micromamba is there. Returns the
/// directory of their programs.
fn from_conda(root: &Path, place: &str, packages: &str) -> Result<PathBuf> {
    let place = steps::target(root)?.join(place);
    if is_there(root, &["micromamba", "--version"]) {
        let words = format!("create --yes --quiet --override-channels -c conda-forge {packages}");
        let mut command = steps::command(root, "micromamba", &Vec::from_iter(words.split(' ')));
        command.arg("--prefix").arg(&place);
        if let Err(error) = steps::run(command) {
            println!("   the installation failed, so tests may be skipped: {error:#}");
        }
    }
    Ok(place.join("bin"))
}

fn install(root: &Path, packages: &[&str]) {
    let apt_get = |words: &[&str]| {
        let mut command = steps::command(root, "apt-get", words);
        command.env("DEBIAN_FRONTEND", "noninteractive");
        // Fail quickly without a network, so that the tests are not delayed.
        command.args([
            "-o",
            "Acquire::Retries=0",
            "-o",
            "Acquire::http::Timeout=20",
        ]);
        steps::run(command).is_ok()
    };
    let add = |names: &[&str]| {
        apt_get(&[&["install", "--yes", "--no-install-recommends"], names].concat())
    };

    if add(packages) {
        return;
    }
    // The installation may have failed because a fresh container image has no package lists, so
    // fetch them and retry.
    let is_online = apt_get(&["update", "--error-on=any"]);
    if add(packages) || !is_online {
        return;
    }
    // Install the packages one by one, so that an unavailable package does not prevent the others.
    for package in packages {
        add(&[package]);
    }
}

/// Returns whether this command exists and succeeds.
pub fn is_there(root: &Path, probe: &[&str]) -> bool {
    let [program, arguments @ ..] = probe else {
        return false;
    };
    needs::succeeds(&mut steps::command(root, program, arguments))
}

fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output();
    id.is_ok_and(|id| id.stdout.trim_ascii() == b"0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_there_checks_that_the_program_succeeds() {
        let here = Path::new(".");
        assert!(is_there(here, &["true"]));
        assert!(!is_there(here, &["false"]));
        assert!(!is_there(here, &["no-such-program-as-this"]));
        assert!(!is_there(here, &[]));
    }
}
