//! `cargo xtask lint`: lints JavaScript, Python and shell scripts, and checks their types. It also
//! checks the format of JavaScript and Python.
//!
//! It checks all files of the repository, except those in `.config/lint/exempt.txt`.
//! Tests are linted, but need no types. The settings and versions of the tools are in
//! `.config/lint`. The tools from npm and PyPI are installed below the target directory. A
//! tool that cannot be installed is skipped.
//!
//! Each tool first has to accept a good sample and reject a bad one. So a broken configuration is
//! noticed even while the repository has no file for that tool.

mod install;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::needs::is_there;
use crate::steps::command;
use crate::summary::Counts;

/// Runs all checks. Each tool counts as one test.
pub fn run(root: &Path) -> Result<Counts> {
    let list = fs::read_to_string(root.join(EXEMPT)).context(EXEMPT)?;
    let exempt = parse_exempt(&list, |path| root.join(path).is_file())?;
    let scripts = find_scripts(root, &exempt)?;
    let places = Places {
        root: root.into(),
        tools: crate::steps::target(root)?.join("tools"),
        exempt,
    };

    Ok(run_checks(&places, &scripts, |language| {
        language.provide(&places)
    }))
}

/// Installs the pinned packages from npm, which include axe-core for the tests of the console.
pub fn install_npm_packages(root: &Path) -> Result<()> {
    let tools = crate::steps::target(root)?.join("tools");
    install::NPM.install(&root.join(CONFIG), &tools)
}

/// Runs the checks of each language whose tools `provide` has installed, and skips the others.
fn run_checks(
    places: &Places,
    scripts: &[Script],
    mut provide: impl FnMut(Language) -> Result<()>,
) -> Counts {
    let mut provided = BTreeMap::new();
    let mut counts = Counts::default();
    for check in CHECKS {
        let name = check.name;
        let tools = provided
            .entry(check.language)
            .or_insert_with(|| provide(check.language));
        if let Err(reason) = tools {
            println!("skipped: {name}: {reason:#}");
            counts.skipped += 1;
            continue;
        }
        match check.run(places, scripts) {
            Ok(files) => {
                println!("   {name}: 2 samples and {files} files are as expected");
                counts.passed += 1;
            }
            Err(error) => {
                println!("failed: {name}: {error:#}");
                counts.failed += 1;
            }
        }
    }
    counts
}

const CONFIG: &str = ".config/lint";
const EXEMPT: &str = ".config/lint/exempt.txt";

/// A third-party library that is included unchanged, and therefore not checked (ADR 162).
const VENDORED: &str = "crates/gateway/web/page/lit-html.js";

/// Scripts that are older than `cargo xtask lint`. They are linted, but their format is not
/// checked.
const UNFORMATTED: [&str; 2] = [
    "crates/gateway/web/page/console.js",
    "crates/gateway/web/page/view.js",
];

#[rustfmt::skip]
const CHECKS: &[Check] = &[
    // Biome reports an unused variable as a warning, which has to count as an error.
    Check { name: "biome", language: Language::JavaScript, tool: biome, covers_tests: true,
        bad: "const unused = 1;\nexport const used = 2;\n", finding: "noUnusedVariables" },
    Check { name: "biome format", language: Language::JavaScript, tool: biome_format,
        covers_tests: true, bad: "export const one=1\n", finding: "Formatter would have" },
    Check { name: "tsc", language: Language::JavaScript, tool: tsc, covers_tests: false,
        bad: "export const same = (value) => value;\n", finding: "TS7006" },
    Check { name: "ruff", language: Language::Python, tool: ruff, covers_tests: true,
        bad: "def same(value):\n    return value\n", finding: "ANN001" },
    Check { name: "ruff format", language: Language::Python, tool: ruff_format, covers_tests: true,
        bad: "one=1\n", finding: "would be reformatted" },
    Check { name: "mypy", language: Language::Python, tool: mypy, covers_tests: false,
        bad: "names: list = []\n", finding: "type-arg" },
    Check { name: "shellcheck", language: Language::Shell, tool: shellcheck, covers_tests: true,
        bad: "#!/bin/sh\nls $1\n", finding: "SC2086" },
];

struct Check {
    name: &'static str,
    language: Language,
    /// Runs the tool on at least one file, and returns its complaints. Empty means success.
    tool: fn(&Places, &[&Script]) -> Result<String>,
    covers_tests: bool,
    /// A sample that the tool must reject, with `finding` in its output.
    bad: &'static str,
    finding: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    JavaScript,
    Python,
    Shell,
}

struct Script {
    /// Relative to the root, or absolute for a sample.
    path: PathBuf,
    language: Language,
    is_test: bool,
}

struct Places {
    root: PathBuf,
    /// The directory for installed tools, their caches and the samples.
    tools: PathBuf,
    exempt: BTreeSet<String>,
}

/// Returns the paths in the list of exempt files. A path that does not exist is an error.
fn parse_exempt(list: &str, exists: impl Fn(&str) -> bool) -> Result<BTreeSet<String>> {
    let is_path = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let paths: BTreeSet<_> = list.lines().filter(is_path).map(String::from).collect();
    for path in &paths {
        ensure!(
            exists(path),
            "{path} no longer exists; remove its line from {EXEMPT}"
        );
    }
    Ok(paths)
}

fn find_scripts(root: &Path, exempt: &BTreeSet<String>) -> Result<Vec<Script>> {
    let mut scripts = Vec::new();
    for path in &crate::files::list(root)? {
        if exempt.contains(path) || path == VENDORED {
            continue;
        }

        // 128 bytes are enough for a shebang.
        let mut start = Vec::new();
        File::open(root.join(path))
            .and_then(|file| file.take(128).read_to_end(&mut start))
            .with_context(|| format!("reading {path}"))?;
        scripts.extend(classify(Path::new(path), &String::from_utf8_lossy(&start)));
    }
    Ok(scripts)
}

/// Returns `None` if the file, whose text begins with `start`, is not a script.
fn classify(path: &Path, start: &str) -> Option<Script> {
    let language = match path.extension() {
        Some(extension) => match extension.to_str()? {
            "js" | "mjs" | "cjs" => Language::JavaScript,
            "py" => Language::Python,
            "sh" => Language::Shell,
            _ => return None,
        },
        None => {
            let mut words = start
                .lines()
                .next()?
                .strip_prefix("#!")?
                .split([' ', '\t', '/']);
            words
                .any(|word| matches!(word, "sh" | "bash"))
                .then_some(Language::Shell)?
        }
    };
    let is_test = path.parent()?.iter().any(|part| part == "tests");
    Some(Script {
        path: path.into(),
        language,
        is_test,
    })
}

impl Language {
    /// Installs the tools for this language, or returns why that is impossible.
    fn provide(self, places: &Places) -> Result<()> {
        let (probe, needed) = self.prerequisite();
        ensure!(is_there(&places.root, probe), "{needed} is not installed");
        let recipe = match self {
            Self::JavaScript => install::NPM,
            Self::Python => install::VENV,
            Self::Shell => return Ok(()),
        };
        recipe.install(&places.root.join(CONFIG), &places.tools)
    }

    /// Returns a command that succeeds if the system has the program that the checks need, and that
    /// program's name.
    fn prerequisite(self) -> (&'static [&'static str], &'static str) {
        match self {
            Self::JavaScript => (&["npm", "--version"], "npm"),
            // Debian's Python always has the module `venv`, but only python3-venv has `ensurepip`.
            Self::Python => (&["python3", "-c", "import venv, ensurepip"], "python3-venv"),
            Self::Shell => (&["shellcheck", "--version"], "shellcheck"),
        }
    }

    /// Returns the file extension, and a sample that all tools must accept.
    fn good_sample(self) -> (&'static str, &'static str) {
        match self {
            Self::JavaScript => (
                "js",
                "/** @param {string} id */\n\
                 export const find = id => document.getElementById(id);\n",
            ),
            Self::Python => (
                "py",
                "import no_stubs\n\n\ndef name() -> str:\n    return no_stubs.name()\n",
            ),
            Self::Shell => ("sh", "#!/bin/sh\nls \"$1\"\n"),
        }
    }
}

impl Check {
    /// Checks the samples, then the scripts that this check covers. Returns the number of those
    /// scripts.
    fn run(&self, places: &Places, scripts: &[Script]) -> Result<usize> {
        let (extension, good) = self.language.good_sample();
        let samples = places.tools.join("samples").join(self.name);
        fs::create_dir_all(&samples)?;
        let check_sample = |name: &str, text: &str| {
            let path = samples.join(name).with_extension(extension);
            fs::write(&path, text)?;
            (self.tool)(
                places,
                &[&Script {
                    path,
                    language: self.language,
                    is_test: false,
                }],
            )
        };
        let output = check_sample("good", good)?;
        ensure!(output.is_empty(), "rejected the good sample:\n{output}");
        let output = check_sample("bad", self.bad)?;
        ensure!(
            output.contains(self.finding),
            "did not reject the bad sample with {}:\n{output}",
            self.finding
        );

        let covered: Vec<_> = scripts
            .iter()
            .filter(|script| script.language == self.language)
            .filter(|script| self.covers_tests || !script.is_test)
            .collect();
        if !covered.is_empty() {
            let output = (self.tool)(places, &covered)?;
            ensure!(output.is_empty(), "found problems:\n{output}");
        }
        Ok(covered.len())
    }
}

fn biome(places: &Places, scripts: &[&Script]) -> Result<String> {
    let mut biome = places.tool(
        "npm/node_modules/.bin/biome",
        &["lint", "--error-on-warnings", "--colors=off"],
    );
    biome.arg(format!("--config-path={CONFIG}/biome.json"));
    complaints(biome.args(paths(scripts)))
}

fn biome_format(places: &Places, scripts: &[&Script]) -> Result<String> {
    let mut biome = places.tool("npm/node_modules/.bin/biome", &["format", "--colors=off"]);
    biome.arg(format!("--config-path={CONFIG}/biome.json"));
    let is_formatted = |path: &&Path| UNFORMATTED.iter().all(|old| *path != Path::new(old));
    complaints(biome.args(paths(scripts).filter(is_formatted)))
}

fn tsc(places: &Places, scripts: &[&Script]) -> Result<String> {
    // `tsc` cannot take both a configuration and file arguments, so write a project file that
    // extends the configuration and lists the files.
    let mut files: Vec<_> = paths(scripts).map(|path| places.root.join(path)).collect();
    files.push(admin_types(places)?);
    let extends = places.root.join(CONFIG).join("tsconfig.json");
    let project = places.tools.join("tsconfig.json");
    fs::write(
        &project,
        json!({ "extends": extends, "files": files }).to_string(),
    )?;

    let mut tsc = places.tool(
        "npm/node_modules/.bin/tsc",
        &["--pretty", "false", "--project"],
    );
    Ok(without_exempt(
        &complaints(tsc.arg(project))?,
        &places.exempt,
    ))
}

/// Generates TypeScript declarations for the admin API from `docs/openapi.json`, and returns the
/// path of the result.
fn admin_types(places: &Places) -> Result<PathBuf> {
    let types = places.tools.join("admin.d.ts");
    let script = "crates/testing/xtask/scripts/admin-types.mjs";
    let status = command(&places.root, "node", &[script])
        .stdin(File::open(places.root.join("docs/openapi.json"))?)
        .stdout(File::create(&types)?)
        .status()
        .context("starting node")?;
    ensure!(status.success(), "{script} ended with {status}");
    Ok(types)
}

/// Removes the errors in exempt files from the output of tsc, which also checks imported files. An
/// error starts with `path(line,column)`, and its further lines are indented.
fn without_exempt(output: &str, exempt: &BTreeSet<String>) -> String {
    let mut keep = true;
    let lines = output.split_inclusive('\n').filter(|line| {
        if !line.starts_with(' ') {
            keep = !line
                .split_once('(')
                .is_some_and(|(path, _)| exempt.contains(path));
        }
        keep
    });
    lines.collect()
}

fn ruff(places: &Places, scripts: &[&Script]) -> Result<String> {
    let mut output = String::new();
    for group in scripts.chunk_by(|one, next| one.is_test == next.is_test) {
        let mut ruff = places.tool("venv/bin/ruff", &["check", "--no-cache"]);
        ruff.arg(format!("--config={CONFIG}/ruff.toml"));
        if group[0].is_test {
            ruff.arg("--ignore=ANN");
        }
        output += &complaints(ruff.args(paths(group)))?;
    }
    Ok(output)
}

fn ruff_format(places: &Places, scripts: &[&Script]) -> Result<String> {
    let mut ruff = places.tool("venv/bin/ruff", &["format", "--diff", "--no-cache"]);
    ruff.arg(format!("--config={CONFIG}/ruff.toml"));
    complaints(ruff.args(paths(scripts)))
}

fn mypy(places: &Places, scripts: &[&Script]) -> Result<String> {
    // Check each directory alone, because mypy refuses two modules with the same name.
    let mut output = String::new();
    for group in scripts.chunk_by(|one, next| one.path.parent() == next.path.parent()) {
        let mut mypy = places.tool("venv/bin/python", &["-m", "mypy", "--cache-dir"]);
        mypy.arg(places.tools.join("venv/mypy-cache"));
        mypy.arg(format!("--config-file={CONFIG}/mypy.ini"));
        output += &complaints(mypy.args(paths(group)))?;
    }
    Ok(output)
}

fn shellcheck(places: &Places, scripts: &[&Script]) -> Result<String> {
    let mut shellcheck = command(
        &places.root,
        "shellcheck",
        &["--norc", "--external-sources"],
    );
    complaints(
        shellcheck
            .env_remove("SHELLCHECK_OPTS")
            .args(paths(scripts)),
    )
}

impl Places {
    fn tool(&self, program: &str, arguments: &[&str]) -> Command {
        command(&self.root, self.tools.join(program), arguments)
    }
}

fn paths<'a>(scripts: &'a [&Script]) -> impl Iterator<Item = &'a Path> {
    scripts.iter().map(|script| script.path.as_path())
}

/// Runs a tool, and returns its output if it fails, or an empty text if it succeeds. The output is
/// not printed here, because the expected errors of a bad sample would look like real ones.
fn complaints(tool: &mut Command) -> Result<String> {
    let output = tool
        .output()
        .with_context(|| format!("starting {:?}", tool.get_program()))?;
    if output.status.success() {
        return Ok(String::new());
    }
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.code().is_some() && !text.is_empty(),
        "the tool ended with {}\n{text}",
        output.status
    );
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::Language::{JavaScript, Python, Shell};
    use super::*;
    use crate::files::Scratch;

    #[test]
    fn classify_finds_scripts_and_tests() {
        #[rustfmt::skip]
        let cases = [
            // path                    start                    language, is a test
            ("crates/gateway/web/page/a.js",   "",                      Some((JavaScript, false))),
            ("crates/gateway/web/tests/a.mjs", "",                      Some((JavaScript, true))),
            ("tests/deep/a.cjs",       "",                      Some((JavaScript, true))),
            ("crates/kvfs/tests/scripts/a.py", "",                      Some((Python, true))),
            ("crates/prover/tests.py", "",                      Some((Python, false))),
            ("a.sh",                   "",                      Some((Shell, false))),
            (".ci/run",                "#!/usr/bin/env bash\n", Some((Shell, false))),
            ("bin/tests",              "#!/bin/sh -e\n",        Some((Shell, false))),
            ("bin/other",              "#!/bin/zsh\n# sh\n",    None),
            ("LICENSE",                "sh\n",                  None),
            ("a.md",                   "#!/bin/sh\n",           None),
            ("a.json",                 "",                      None),
        ];
        for (path, start, expected) in cases {
            let found =
                classify(Path::new(path), start).map(|script| (script.language, script.is_test));
            assert_eq!(found, expected, "{path}");
        }
    }

    #[test]
    fn find_scripts_omits_exempt_files() {
        let root = Scratch::with("lint", &[("old.js", ""), ("new.js", ""), ("a.md", "")]);
        let scripts = find_scripts(&root.0, &["old.js".into()].into()).unwrap();
        let found: Vec<_> = scripts
            .iter()
            .map(|script| script.path.to_str().unwrap())
            .collect();
        assert_eq!(found, ["new.js"]);
    }

    #[test]
    fn failed_installation_is_a_skip_and_is_not_repeated() {
        let places = Places {
            root: PathBuf::new(),
            tools: PathBuf::new(),
            exempt: BTreeSet::new(),
        };
        let mut attempts = Vec::new();
        let counts = run_checks(&places, &[], |language| {
            attempts.push(language);
            anyhow::bail!("offline")
        });
        assert_eq!(counts.to_string(), "0 passed, 0 failed, 7 skipped");
        assert_eq!(attempts, [JavaScript, Python, Shell]);
    }

    #[test]
    fn exempt_file_must_exist() {
        let list = "# A comment.\n\na.js\nb.js\n";
        assert_eq!(parse_exempt(list, |_| true).unwrap().len(), 2);
        let error = parse_exempt(list, |path| path == "a.js").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("b.js no longer exists; remove its line")
        );
    }

    #[test]
    fn only_errors_in_exempt_files_are_removed() {
        let old = "old.js(1,2): error TS1: a\n  detail\n";
        let rest = "new.js(3,4): error TS2: old.js(\n  detail\nerror TS3: no file\n";
        let exempt = ["old.js".into()].into();
        assert_eq!(without_exempt(old, &exempt), "");
        assert_eq!(without_exempt(&format!("{old}{rest}"), &exempt), rest);
    }
}
