//! Finds the programs that the tests need, and installs missing ones if possible.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::steps;

/// A program, and the Debian package that contains it.
struct Need {
    /// Command that succeeds if the program is installed.
    probe: &'static [&'static str],
    package: &'static str,
}

/// Components of the Rust toolchain, and the command of cargo that each provides.
const COMPONENTS: [(&str, &str); 2] = [("rustfmt", "fmt"), ("clippy", "clippy")];

/// Programs without which nothing can be checked.
#[rustfmt::skip]
const REQUIRED: &[Need] = &[
    // `tidy` and the linters check the files that git tracks.
    Need { probe: &["git", "--version"], package: "git" },
    Need { probe: &["cc", "--version"], package: "gcc" },
];

/// Programs that some tests need. Without them, these tests are skipped.
#[rustfmt::skip]
const OPTIONAL: &[Need] = &[
    // The order of syncs and responses is read from a trace.
    Need { probe: &["strace", "--version"], package: "strace" },
    // The commands of the documentation run in network namespaces.
    Need { probe: &["curl", "--version"], package: "curl" },
    Need { probe: &["openssl", "version"], package: "openssl" },
    Need { probe: &["unshare", "--version"], package: "util-linux" },
    Need { probe: &["ip", "-V"], package: "iproute2" },
    // Small file systems are filled and frozen.
    Need { probe: &["mkfs.ext4", "-V"], package: "e2fsprogs" },
    // Containers without an engine.
    Need { probe: &["pgrep", "--version"], package: "procps" },
    Need { probe: &["bindfs", "--version"], package: "bindfs" },
    // Clients of S3.
    Need { probe: &["aws", "--version"], package: "awscli" },
    Need { probe: &["rclone", "--version"], package: "rclone" },
    Need { probe: &["restic", "version"], package: "restic" },
    Need { probe: &["/usr/bin/python3", "-c", "import boto3"], package: "python3-boto3" },
    Need { probe: &["/usr/bin/python3", "-c", "import cryptography"], package: "python3-cryptography" },
    // The console and the lab.
    Need { probe: &["chromedriver", "--version"], package: "chromium-driver" },
    // The linters.
    Need { probe: &["shellcheck", "--version"], package: "shellcheck" },
    Need { probe: &["npm", "--version"], package: "npm" },
    Need { probe: &["python3", "-c", "import ensurepip"], package: "python3-venv" },
];

/// As root on Debian, installs the missing programs. Otherwise names them, and fails only if one of
/// them is required.
pub fn provide(root: &Path) -> Result<()> {
    for (component, verb) in COMPONENTS {
        if !is_there(root, &["cargo", verb, "--version"]) {
            bail!("{component} is missing; install it with `rustup component add {component}`");
        }
    }

    provide_compose(root)?;

    let missing = |needs: &[Need]| -> Vec<&str> {
        let missing = needs.iter().filter(|need| !is_there(root, need.probe));
        missing.map(|need| need.package).collect()
    };
    let required = missing(REQUIRED);
    let packages = [required.clone(), missing(OPTIONAL)].concat();
    if packages.is_empty() {
        println!("   all programs are installed");
        return Ok(());
    }

    let by_hand = format!(
        "apt-get install --no-install-recommends {}",
        packages.join(" ")
    );
    if is_root() && is_there(root, &["apt-get", "--version"]) {
        return install(root, &packages).context(by_hand);
    }
    if !required.is_empty() {
        bail!(
            "missing: {}; on Debian, run `{by_hand}`",
            required.join(", ")
        );
    }
    println!("   tests that need a missing program are skipped; on Debian, run `{by_hand}`");
    Ok(())
}

/// Installs Compose below the target directory, if micromamba is there. Debian 12 only has version
/// 1, which reads volumes in another way.
fn provide_compose(root: &Path) -> Result<()> {
    let place = crate::prove::target(root)?.join("tools/compose");
    let is_installed = place.join("bin/docker-compose").exists()
        || is_there(root, &["docker", "compose", "version"]);
    if is_installed || !is_there(root, &["micromamba", "--version"]) {
        return Ok(());
    }
    let words = "create --yes --quiet --override-channels --channel conda-forge docker-compose>=2";
    let mut command = steps::command(root, "micromamba", &Vec::from_iter(words.split(' ')));
    command.arg("--prefix").arg(place);
    if let Err(error) = steps::run(command) {
        println!("   Compose was not installed, so its test may be skipped: {error:#}");
    }
    Ok(())
}

fn install(root: &Path, packages: &[&str]) -> Result<()> {
    let words = [&["install", "--yes", "--no-install-recommends"], packages].concat();
    let apt_get = |words: &[&str]| {
        let mut command = steps::command(root, "apt-get", words);
        command.env("DEBIAN_FRONTEND", "noninteractive");
        steps::run(command)
    };

    // New images have no package lists. Fetch them only if the first attempt fails.
    apt_get(&words).or_else(|_| apt_get(&["update"]).and_then(|()| apt_get(&words)))
}

/// Returns whether this user can create a network namespace and configure it.
pub fn has_network_namespaces(root: &Path) -> bool {
    let user: &[&str] = if is_root() { &[] } else { &["--map-root-user"] };
    let inside = ["--net", "ip", "link", "set", "lo", "up"];
    is_there(root, &[&["unshare"], user, &inside].concat())
}

/// Returns whether this command exists and succeeds.
pub fn is_there(root: &Path, probe: &[&str]) -> bool {
    let [program, arguments @ ..] = probe else {
        return false;
    };
    let mut command = Command::new(program);
    command
        .args(arguments)
        .current_dir(root)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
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
