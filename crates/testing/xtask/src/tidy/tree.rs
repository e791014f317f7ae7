//! Collects the facts for all rules: packages from `cargo metadata`, and the text of each file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::source::{self, Source};
use crate::steps::cargo;

/// The workspace.
#[derive(Default)]
pub struct Tree {
    /// Packages of the workspace, by name.
    pub packages: BTreeMap<String, Package>,
    /// Text files, by path relative to the root.
    pub files: BTreeMap<String, String>,
    /// The Rust files among them, split into code and comments.
    pub sources: Vec<Source>,
}

/// A package of this workspace.
#[derive(Clone, Default)]
pub struct Package {
    /// Path of its manifest, relative to the root.
    pub manifest: String,
    /// Names of its dependencies, without dev-dependencies.
    pub dependencies: Vec<String>,
}

impl Tree {
    /// Reads the repository at `root`, without its ignored files.
    pub fn read(root: &Path) -> Result<Self> {
        Ok(Self::of(packages(root)?, files(root)?))
    }

    /// Creates a tree from packages and files.
    pub fn of(packages: BTreeMap<String, Package>, files: BTreeMap<String, String>) -> Self {
        let rust = files.iter().filter(|(path, _)| path.ends_with(".rs"));
        let mut sources: Vec<_> = rust.map(|(path, text)| Source::read(path, text)).collect();
        source::mark_test_modules(&mut sources);
        Self {
            packages,
            files,
            sources,
        }
    }

    /// Returns the source files of the package `name`, without tests and examples.
    pub fn sources_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Source> {
        let package = self.packages.get(name);
        let dir = package
            .and_then(|package| package.manifest.strip_suffix("Cargo.toml"))
            .map(|dir| format!("{dir}src/"));
        self.sources
            .iter()
            .filter(move |source| dir.as_ref().is_some_and(|dir| source.path.starts_with(dir)))
    }

    /// Returns the line of `manifest` that contains `dependency`, or 1.
    pub fn line_of(&self, manifest: &str, dependency: &str) -> usize {
        let text = self.files.get(manifest).map_or("", String::as_str);
        let names = |line: &str| {
            let rest = line
                .trim_start()
                .trim_start_matches('"')
                .strip_prefix(dependency);
            rest.is_some_and(|rest| rest.starts_with(['.', ' ', '=', '"']))
        };
        text.lines().position(names).map_or(1, |at| at + 1)
    }
}

fn packages(root: &Path) -> Result<BTreeMap<String, Package>> {
    let output = cargo(root, &["metadata", "--no-deps", "--format-version", "1"])
        .output()
        .context("cargo metadata")?;
    if !output.status.success() {
        bail!(
            "cargo metadata: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let metadata =
        serde_json::from_slice(&output.stdout).context("parsing the output of cargo metadata")?;
    parse(&metadata)
}

/// Parses the output of `cargo metadata`.
fn parse(metadata: &Value) -> Result<BTreeMap<String, Package>> {
    let root = metadata["workspace_root"]
        .as_str()
        .context("the output of cargo metadata has no workspace_root")?;
    let packages = metadata["packages"]
        .as_array()
        .context("the output of cargo metadata has no packages")?;
    packages
        .iter()
        .map(|package| parse_package(root, package).context("parsing the output of cargo metadata"))
        .collect()
}

fn parse_package(root: &str, package: &Value) -> Result<(String, Package)> {
    let name = package["name"].as_str().context("a package has no name")?;
    let manifest = package["manifest_path"]
        .as_str()
        .context("a package has no manifest_path")?;
    let manifest = manifest
        .strip_prefix(root)
        .unwrap_or(manifest)
        .trim_start_matches('/')
        .to_string();
    let dependencies = package["dependencies"]
        .as_array()
        .context("a package has no dependencies")?;
    let linked = dependencies
        .iter()
        .filter(|dependency| dependency["kind"] != "dev");
    let dependencies = linked
        .filter_map(|dependency| dependency["name"].as_str().map(String::from))
        .collect();
    Ok((
        name.to_string(),
        Package {
            manifest,
            dependencies,
        },
    ))
}

/// Returns the path and text of each text file. A PNG picture has an empty text, so that pages can
/// link to it.
pub fn files(root: &Path) -> Result<BTreeMap<String, String>> {
    // Skip files that are not text.
    let text = |path: String| {
        let file = root.join(&path);
        if path.ends_with(".png") {
            return Some((path, String::new()));
        }
        Some((path, std::fs::read_to_string(file).ok()?))
    };
    let paths = crate::files::list(root)?;
    Ok(paths.into_iter().filter_map(text).collect())
}

/// Creates a tree for tests of rules.
#[cfg(test)]
pub fn planted(packages: &[(&str, &[&str])], files: &[(&str, &str)]) -> Tree {
    let package = |(name, dependencies): &(&str, &[&str])| {
        let dependencies = dependencies.iter().map(ToString::to_string).collect();
        (
            name.to_string(),
            Package {
                manifest: format!("crates/{name}/Cargo.toml"),
                dependencies,
            },
        )
    };
    let files = files
        .iter()
        .map(|(path, text)| (path.to_string(), text.to_string()));
    Tree::of(packages.iter().map(package).collect(), files.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dev_dependencies_are_ignored() {
        let metadata = serde_json::json!({
            "workspace_root": "/somewhere",
            "packages": [{
                "name": "meta",
                "manifest_path": "/somewhere/crates/meta/Cargo.toml",
                "dependencies": [
                    { "name": "domain", "kind": null },
                    { "name": "testkit", "kind": "dev" },
                    { "name": "maker", "kind": "build" },
                ],
            }],
        });

        let packages = parse(&metadata).unwrap();
        assert_eq!(packages["meta"].manifest, "crates/meta/Cargo.toml");
        assert_eq!(packages["meta"].dependencies, ["domain", "maker"]);
    }

    #[test]
    fn line_of_finds_the_dependency() {
        let manifest = "crates/a/Cargo.toml";
        let tree = planted(
            &[],
            &[(
                manifest,
                "[dependencies]\nhttp-body = \"1\"\nhttp.workspace = true\n",
            )],
        );
        assert_eq!(tree.line_of(manifest, "http"), 3);
        assert_eq!(tree.line_of(manifest, "axum"), 1);
    }
}
