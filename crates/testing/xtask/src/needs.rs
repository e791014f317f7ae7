//! Installs the programs that some tests need. A test whose program stays missing is skipped.

use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use needs::{Need, PACKAGES};

use crate::steps;

/// As root on Debian, installs the missing programs. On a terminal, asks first.
pub fn provide(root: &Path) -> Result<()> {
    provide_compose(root)?;

    let missing = PACKAGES.iter().filter(|(need, _)| need.missing().is_some());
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

/// Installs Compose below the target directory, if micromamba is there. Debian 12 only has version
/// 1, which reads volumes in another way.
fn provide_compose(root: &Path) -> Result<()> {
    let place = crate::steps::target(root)?.join(needs::COMPOSE);
    if Need::Compose.missing().is_none() || !is_there(root, &["micromamba", "--version"]) {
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

fn install(root: &Path, packages: &[&str]) {
    let apt_get = |words: &[&str]| {
        let mut command = steps::command(root, "apt-get", words);
        command.env("DEBIAN_FRONTEND", "noninteractive");
        // Without a network, the tests must begin soon.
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
    // New images have no package lists.
    let is_online = apt_get(&["update", "--error-on=any"]);
    if add(packages) || !is_online {
        return;
    }
    // One unavailable package must not cost the others.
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
