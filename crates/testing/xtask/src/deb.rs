//! Makes a Debian package of the files that `cargo xtask dist` has collected.
//!
//! The systemd unit, the settings and the scripts are in `packaging`. The package starts nothing,
//! and its removal keeps all data. It depends on the glibc that the binary needs. So build the
//! binary on the oldest release that it should run on.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::needs::is_there;
use crate::platform::Release;
use crate::steps::{self, command};
use crate::{files, notices};

/// Files of the package, and their sources below `target/dist/NAME`.
const FILES: [(&str, &str); 7] = [
    ("usr/bin/kvfs", "kvfs"),
    (
        "usr/share/bash-completion/completions/kvfs",
        "completions/kvfs.bash",
    ),
    (
        "usr/share/zsh/vendor-completions/_kvfs",
        "completions/_kvfs",
    ),
    (
        "usr/share/fish/vendor_completions.d/kvfs.fish",
        "completions/kvfs.fish",
    ),
    ("usr/share/doc/kvfs/README.md", "README.md"),
    ("usr/share/doc/kvfs/CHANGELOG.md", "CHANGELOG.md"),
    ("usr/share/doc/kvfs/THIRD-PARTY-NOTICES", notices::FILE),
];

/// Packs the files in `dist`, next to that directory. Returns `None` if there is no `dpkg-deb`.
pub fn pack(root: &Path, dist: &Path, version: &str, glibc: Release) -> Result<Option<PathBuf>> {
    if !is_there(root, &["dpkg-deb", "--version"]) {
        return Ok(None);
    }
    let tree = dist.with_file_name("deb");
    fs::remove_dir_all(&tree).ok();
    for (to, from) in FILES {
        copy(&dist.join(from), &tree.join(to))?;
    }
    for page in names(&dist.join("man"))? {
        let to = tree.join("usr/share/man/man1").join(&page);
        copy(&dist.join("man").join(&page), &to)?;
    }

    let packaging = root.join("packaging");
    let texts = tree.join("usr/share/doc/kvfs");
    copy(
        &packaging.join("debian/copyright"),
        &texts.join("copyright"),
    )?;
    // Keep the paths of the repository, because messages print them and the pages link to each
    // other by them.
    let manual = files::list(root)?.into_iter();
    for path in manual.filter(|path| path.starts_with("docs/")) {
        copy(&root.join(&path), &texts.join(&path))?;
    }
    let changelog = fs::read_to_string(packaging.join("debian/changelog"))?;
    fs::write(
        texts.join("changelog"),
        changelog.replace("VERSION", &debian_version(version)),
    )?;
    let packed = ["-9nr", "usr/share/man", "usr/share/doc/kvfs/changelog"];
    steps::run(command(&tree, "gzip", &packed))?;
    let unit = "kvfs@.service";
    copy(
        &packaging.join(unit),
        &tree.join("usr/lib/systemd/system").join(unit),
    )?;
    let settings = names(&packaging.join("etc"))?;
    for name in &settings {
        copy(
            &packaging.join("etc").join(name),
            &tree.join("etc/kvfs").join(name),
        )?;
    }

    let scripts = tree.join("DEBIAN");
    for name in ["postinst", "prerm"] {
        copy(&packaging.join("debian").join(name), &scripts.join(name))?;
    }
    let architecture = output(root, "dpkg", &["--print-architecture"])?;
    let control = fs::read_to_string(packaging.join("debian/control"))?
        .replace("VERSION", &debian_version(version))
        .replace("ARCHITECTURE", &architecture)
        .replace("GLIBC", &glibc.to_string());
    fs::write(scripts.join("control"), control)?;
    // List the settings as conffiles, so that an upgrade keeps the operator's changes to them.
    let conffiles = settings.iter().map(|name| format!("/etc/kvfs/{name}\n"));
    fs::write(scripts.join("conffiles"), conffiles.collect::<String>())?;

    // Only root may read the settings files, because they contain secrets. Their directory stays
    // readable, because the service reads certificates and keys from it.
    steps::run(command(&tree, "chmod", &["-R", "u=rwX,go=rX", "."]))?;
    let mut close = command(&tree.join("etc/kvfs"), "chmod", &["go="]);
    close.args(&settings);
    steps::run(close)?;
    let package = dist.with_file_name(format!("kvfs_{version}_{architecture}.deb"));
    let mut build = command(
        &tree,
        "dpkg-deb",
        &["--root-owner-group", "-Zgzip", "--build", "."],
    );
    build.arg(&package);
    steps::run(build)?;
    fs::remove_dir_all(&tree)?;
    Ok(Some(package))
}

/// Returns a version that sorts a prerelease before its release (Debian Policy, 5.6.12).
fn debian_version(version: &str) -> String {
    version.replace('-', "~")
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a file has a directory")?)?;
    fs::copy(from, to).with_context(|| format!("copying {}", from.display()))?;
    Ok(())
}

/// Returns the names of the files in a directory.
fn names(directory: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(directory).with_context(|| directory.display().to_string())?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names: Vec<_> = names.collect::<Result<_>>()?;
    names.sort();
    Ok(names)
}

fn output(root: &Path, program: &str, arguments: &[&str]) -> Result<String> {
    let output = command(root, program, arguments).output();
    let output = output.with_context(|| format!("starting {program}"))?;
    Ok(String::from_utf8(output.stdout)?.trim().to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn package_has_settings_that_only_root_can_read() {
        let root = crate::root().unwrap();
        let home = std::env::temp_dir().join(format!("kvfs-deb-{}", std::process::id()));
        let dist = home.join("kvfs-0.1.0");
        let sources = FILES.map(|(_, from)| from).into_iter();
        for file in sources.chain(["man/kvfs.1"]) {
            let program = file == "kvfs";
            let fake = if program {
                "packaging/debian/prerm"
            } else {
                "LICENSE"
            };
            copy(&root.join(fake), &dist.join(file)).unwrap();
        }
        if let Some(package) = pack(&root, &dist, "0.1.0-rc.1", Release(2, 28)).unwrap() {
            let package = package.to_string_lossy();
            let contents = output(&root, "dpkg-deb", &["--contents", &package]).unwrap();
            let has = |mode: &str, path: &str| {
                let mut lines = contents.lines();
                lines.any(|line| line.starts_with(mode) && line.ends_with(path))
            };
            assert!(has("-rwxr-xr-x root/root", "./usr/bin/kvfs"), "{contents}");
            assert!(has(
                "-rw-r--r-- root/root",
                "./usr/share/man/man1/kvfs.1.gz"
            ));
            assert!(has("-rw------- root/root", "./etc/kvfs/dn.env"));
            assert!(has("-rw------- root/root", "./etc/kvfs/server.env"));
            assert!(has("drwxr-xr-x root/root", "./etc/kvfs/"));
            assert!(has("-rw-r--r-- root/root", notices::FILE));
            for link in crate::manual::RELEASED_LINKS.lines() {
                let page = link.split_once('#').map_or(link, |(page, _)| page);
                let path = format!("./usr/share/doc/kvfs/{page}");
                assert!(has("-rw-r--r-- root/root", &path), "{path}");
            }

            let conffiles = output(&root, "dpkg-deb", &["--info", &package, "conffiles"]).unwrap();
            assert!(conffiles.contains("/etc/kvfs/dn.env"));
            let depends = output(&root, "dpkg-deb", &["--field", &package, "Depends"]).unwrap();
            assert!(depends.contains("libc6 (>= 2.28)"), "{depends}");
            let version = output(&root, "dpkg-deb", &["--field", &package, "Version"]).unwrap();
            assert_eq!(version, "0.1.0~rc.1");
        }
        fs::remove_dir_all(home).unwrap();
    }

    #[test]
    fn packaged_settings_exist() {
        let root = crate::root().unwrap();
        let read = |page| fs::read_to_string(root.join("docs/operations").join(page)).unwrap();
        let known = read("reference/settings.md")
            + &read("../appendix/settings-of-the-separate-roles.md")
            + &read("operate/backup.md")
            + &read("use/mirror-a-bucket.md");
        let known: BTreeSet<_> = known.split('`').collect();
        for name in names(&root.join("packaging/etc")).unwrap() {
            let text = fs::read_to_string(root.join("packaging/etc").join(&name)).unwrap();
            let settings = text.lines().filter(|line| !line.starts_with('#'));
            for (setting, _) in settings.filter_map(|line| line.split_once('=')) {
                // The unit uses `ROLE`. All others are settings of kvfs.
                assert!(
                    setting == "ROLE" || known.contains(setting),
                    "{name}: {setting}"
                );
            }
        }
    }

    #[test]
    fn prerelease_sorts_before_its_release() {
        assert_eq!(debian_version("1.2.0"), "1.2.0");
        assert_eq!(debian_version("1.2.0-rc.1"), "1.2.0~rc.1");
        assert_eq!(debian_version("2.0.0-pre-2"), "2.0.0~pre~2");
    }

    #[test]
    fn install_and_upgrade_let_the_service_into_its_directory() {
        let script = "mkdir -p etc/kvfs && chmod $1 etc/kvfs
            for name in adduser chgrp systemctl; do ln -sf /bin/true $name; done
            ln -sf /bin/false dpkg-statoverride
            DPKG_ROOT=$PWD PATH=$PWD:$PATH sh \"$0\" configure $2 && stat -c %a etc/kvfs";
        let postinst = crate::root().unwrap().join("packaging/debian/postinst");
        let home = crate::files::Scratch::with("postinst", &[]);
        for (mode, former_version, expected) in [
            ("755", "", "750"),
            ("700", "0.1.0", "750"),
            ("711", "0.1.0", "711"),
        ] {
            let arguments = [
                "-c",
                script,
                postinst.to_str().unwrap(),
                mode,
                former_version,
            ];
            assert_eq!(output(&home.0, "sh", &arguments).unwrap(), expected);
        }
    }

    #[test]
    fn service_may_use_low_ports() {
        let unit =
            fs::read_to_string(crate::root().unwrap().join("packaging/kvfs@.service")).unwrap();
        for setting in ["CapabilityBoundingSet", "AmbientCapabilities"] {
            assert!(unit.contains(&format!("\n{setting}=CAP_NET_BIND_SERVICE\n")));
        }
    }
}
