//! `cargo xtask fuzz`: runs fuzz targets with libFuzzer, which keeps and mutates each input that
//! reaches new code.
//!
//! A target is a test that calls bolero, through `fuzz_target!`. Two `--cfg` flags replace bolero's
//! random inputs with libFuzzer, and [`WRAPPER`] adds the coverage counters. That needs stable
//! Rust, a C++ compiler and `timeout`. There is no sanitizer, because only the crates `erasure` and
//! `lanes` have unsafe code.
//!
//! The build and the corpora are in `target/fuzz`, so each run continues the last one. An input
//! that fails is copied to `__fuzz__` next to its target, where the normal tests replay it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::steps::{Steps, cargo, command};
use crate::summary::Counts;
use crate::tidy::tree;

/// Runs the selected targets one after the other. Returns whether none has failed.
pub fn run(root: &Path, words: &[&str]) -> Result<bool> {
    let options = Options::parse(words)?;
    let all = find_targets(root)?;
    if options.wants_list {
        for target in &all {
            let mark = if target.is_default() { "default" } else { "" };
            println!("{mark:<8}{:<10}{}", target.package, target.name);
        }
        return Ok(true);
    }

    let selected = select(&all, &options.names)?;
    let directory = crate::steps::target(root)?.join("fuzz");
    // Always build the packages of the default targets too. With fewer packages, Cargo would enable
    // other features of the dependencies, and compile them again.
    let needed = all
        .iter()
        .filter(|target| target.is_default())
        .chain(selected.iter().copied());
    // Build library tests and integration tests separately. A joint build would include test
    // binaries that do not use bolero, and with the instrumentation these fail to link.
    let mut binaries = BTreeMap::new();
    let kinds: BTreeSet<_> = selected.iter().map(|target| target.kind).collect();
    for kind in kinds {
        let of_kind = needed.clone().filter(|target| target.kind == kind);
        let packages = of_kind.map(|target| &*target.package).collect();
        binaries.insert(kind, build(root, &directory, kind, &packages)?);
    }

    let mut steps = Steps::default();
    for target in selected {
        steps.step(&target.name, || {
            let binary = binaries[target.kind]
                .get(&target.package)
                .context("cargo built no test binary")?;
            let work = directory
                .join("runs")
                .join(&target.package)
                .join(&target.name);
            target.fuzz(root, binary, &work, options.seconds)
        });
    }
    Ok(steps.finish())
}

/// The targets whose parsers read a request before its sender is authenticated.
const BEFORE_AUTHENTICATION: [&str; 23] = [
    // admin-api and membership, tested in simtest
    "backup_requests_are_decoded_or_refused",
    "no_admission_succeeds_without_the_root_key",
    // bootstrap
    "clients_cannot_override_their_proxy",
    "no_peer_is_accepted_without_the_secret",
    // edge
    "only_the_correct_signature_is_accepted",
    "paths_name_at_most_one_resource",
    "ranges_are_within_the_object",
    // minio
    "no_changed_metrics_token_is_accepted",
    // s3, and its tests in simtest
    "chunked_bodies_decode_in_the_same_way_in_any_pieces",
    "documents_are_parsed_or_refused",
    "form_policies_allow_only_what_was_signed",
    "forms_decode_in_the_same_way_in_any_pieces",
    "no_changed_token_is_accepted",
    "no_form_causes_a_server_error",
    "no_signature_is_accepted_without_the_secret",
    "no_unsigned_token_is_accepted",
    "paths_and_queries_name_at_most_one_operation",
    "preflights_allow_only_what_a_rule_names",
    "sigv2_allows_only_what_was_signed",
    "times_and_digests_are_read_or_refused",
    "visitors_cannot_redirect_to_another_site",
    // web
    "console_refuses_every_body_without_a_secret",
    "only_issued_sessions_are_accepted",
];

const WRAPPER: &str = ".config/fuzz-rustc.sh";

const DEFAULT_SECONDS: u32 = 300;

/// If the fuzzer still runs this many seconds after its planned end, its current input counts as
/// hanging. The margin allows for loading a large corpus on a busy machine.
const HANG_SECONDS: u64 = 120;

#[derive(Debug, PartialEq, Eq)]
struct Options<'a> {
    /// The time for each target.
    seconds: u32,
    wants_list: bool,
    /// Targets or packages. Empty means the default targets.
    names: Vec<&'a str>,
}

#[derive(Debug, PartialEq, Eq)]
struct FuzzTarget {
    package: String,
    /// The option of cargo that selects its test binary.
    kind: &'static str,
    /// The name of the function.
    name: String,
    /// The name with its modules, as the test runner has it.
    test: String,
    /// The directory in which bolero looks for saved inputs, relative to the root.
    saved: PathBuf,
}

impl<'a> Options<'a> {
    fn parse(words: &[&'a str]) -> Result<Self> {
        let mut options = Self {
            seconds: DEFAULT_SECONDS,
            wants_list: false,
            names: Vec::new(),
        };
        let mut words = words.iter().copied();
        while let Some(word) = words.next() {
            match word {
                "--list" => options.wants_list = true,
                "--seconds" => {
                    // For libFuzzer, 0 means no limit.
                    let seconds = words
                        .next()
                        .and_then(|word| word.parse().ok())
                        .filter(|seconds| *seconds > 0);
                    options.seconds = seconds.context("--seconds needs a number above 0")?;
                }
                _ if word.starts_with('-') => {
                    bail!("unknown option {word}; expected --seconds or --list")
                }
                _ => options.names.push(word),
            }
        }
        Ok(options)
    }
}

/// Reads the targets from the source code, so that listing them needs no build.
fn find_targets(root: &Path) -> Result<Vec<FuzzTarget>> {
    let files = tree::files(root)?;
    let found = files
        .iter()
        .filter_map(|(path, text)| targets_in(path, text));
    Ok(found.flatten().collect())
}

/// Returns `None` unless the file is a module of a library or of its integration tests.
fn targets_in(path: &str, text: &str) -> Option<Vec<FuzzTarget>> {
    let (kind, folder) = if path.contains("/src/") {
        ("--lib", "/src/")
    } else if path.contains("/simtest/") {
        ("--test=simulator", "/tests/it/")
    } else {
        ("--test=it", "/tests/it/")
    };
    let (package, file) = path.strip_prefix("crates/")?.split_once(folder)?;
    let mut module = file.strip_suffix(".rs")?.replace('/', "::");
    let saved = Path::new(path).with_file_name("__fuzz__");

    let mut targets = Vec::new();
    let mut name = "";
    for line in text.lines().map(str::trim) {
        if line == "mod fuzz {" {
            module += "::fuzz";
        } else if let Some(rest) = line.strip_prefix("fn ") {
            name = rest.split('(').next()?;
        } else if line.starts_with("fuzz_target!(") {
            let test = format!("{module}::{name}");
            targets.push(FuzzTarget {
                package: package.rsplit('/').next()?.into(),
                kind,
                name: name.into(),
                saved: saved.join(test.replace("::", "__")),
                test,
            });
        }
    }
    Some(targets)
}

fn select<'t>(all: &'t [FuzzTarget], names: &[&str]) -> Result<Vec<&'t FuzzTarget>> {
    let names = if names.is_empty() {
        &BEFORE_AUTHENTICATION[..]
    } else {
        names
    };
    let mut selected = Vec::new();
    for name in names {
        let before = selected.len();
        selected.extend(
            all.iter()
                .filter(|target| target.name == *name || target.package == *name),
        );
        ensure!(
            selected.len() > before,
            "unknown fuzz target {name}; see `cargo xtask fuzz --list`"
        );
    }
    Ok(selected)
}

/// Builds one kind of tests of the packages, and returns the binary of each.
fn build(
    root: &Path,
    directory: &Path,
    kind: &str,
    packages: &BTreeSet<&str>,
) -> Result<BTreeMap<String, PathBuf>> {
    let mut build = cargo(root, &["test", kind, "--no-run", "--locked"]);
    build
        .args(
            packages
                .iter()
                .map(|package| format!("--package={package}")),
        )
        .arg("--message-format=json-render-diagnostics")
        // Optimize libFuzzer itself, because the instrumented code calls it for each comparison.
        .arg("--config=profile.dev.package.bolero-libfuzzer.opt-level=2")
        .arg("--target-dir")
        .arg(directory)
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .env("RUSTFLAGS", "--cfg fuzzing --cfg fuzzing_libfuzzer")
        .env("RUSTC_WRAPPER", root.join(WRAPPER))
        .stderr(Stdio::inherit());
    let output = build.output().context("starting cargo")?;
    ensure!(output.status.success(), "the fuzz targets do not compile");

    let binary = |line: &str| {
        let message: Value = serde_json::from_str(line).ok()?;
        let package = message["manifest_path"].as_str()?.rsplit('/').nth(1)?;
        Some((package.into(), message["executable"].as_str()?.into()))
    };
    Ok(String::from_utf8(output.stdout)?
        .lines()
        .filter_map(binary)
        .collect())
}

impl FuzzTarget {
    fn is_default(&self) -> bool {
        BEFORE_AUTHENTICATION.contains(&&*self.name)
    }

    /// Runs libFuzzer in the directory `work`, and saves the input if one fails.
    fn fuzz(&self, root: &Path, binary: &Path, work: &Path, seconds: u32) -> Result<Counts> {
        let saved = root.join(&self.saved);
        let found = work.join("found");
        if found.exists() {
            fs::remove_dir_all(&found)?;
        }
        fs::create_dir_all(&found)?;
        fs::create_dir_all(work.join("corpus"))?;
        for kind in ["corpus", "crashes"] {
            copy_files(&saved.join(kind), &work.join("corpus"))?;
        }

        // Detect hangs with `timeout`, because libFuzzer's own timeout works only on the main
        // thread, and tests run on another one. `timeout` sends SIGABRT, which makes libFuzzer save
        // the current input.
        let limit = (u64::from(seconds) + HANG_SECONDS).to_string();
        let log_path = work.join("log");
        let log = File::create(&log_path)?;
        // Use relative paths, because bolero splits the arguments at spaces, which an absolute path
        // may contain. Lower `len_control`, so that inputs grow sooner. With its default, those of
        // a slow target stay at a few bytes.
        let arguments =
            format!("corpus -artifact_prefix=found/ -len_control=10 -max_total_time={seconds}");
        let status = command(work, "timeout", &["--foreground", "--signal=ABRT", &limit])
            .arg(binary)
            .args([&self.test, "--exact", "--nocapture"])
            .env("BOLERO_LIBFUZZER_ARGS", arguments)
            .stdout(log.try_clone()?)
            .stderr(log)
            .status()
            .context("starting timeout")?;

        let log = String::from_utf8_lossy(&fs::read(&log_path)?).into_owned();
        if let Some(progress) = progress(&log).filter(|_| status.success()) {
            println!("   {progress}");
            return Ok(Counts {
                passed: 1,
                ..Counts::default()
            });
        }
        for line in log.lines().filter(|line| !line.starts_with('#')) {
            println!("{line}");
        }
        let count = copy_files(&found, &saved.join("crashes"))?;
        ensure!(count > 0, "the fuzzer ended early with {status}");
        bail!("saved a failing input in {}/crashes", self.saved.display())
    }
}

/// Copies the files of a directory, if it exists. Returns their number.
fn copy_files(from: &Path, to: &Path) -> Result<usize> {
    if !from.exists() {
        return Ok(0);
    }
    let mut count = 0;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::create_dir_all(to)?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
        count += 1;
    }
    Ok(count)
}

/// Summarizes lines such as `#900 DONE cov: 70 ft: 95`. Returns `None` if the run has not ended, or
/// has measured no coverage.
fn progress(log: &str) -> Option<String> {
    let at = |event: &str| {
        log.lines().find_map(
            |line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [inputs, found, "cov:", edges, ..] if found == event => {
                    Some((inputs.strip_prefix('#')?, edges))
                }
                _ => None,
            },
        )
    };
    let (_, before) = at("INITED")?;
    let (inputs, after) = at("DONE")?;
    Some(format!(
        "{inputs} inputs, coverage from {before} to {after} edges"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{self, Scratch};

    #[test]
    fn options_are_parsed_or_refused() {
        let options = Options::parse(&["a", "--seconds", "7", "b"]).unwrap();
        assert_eq!((options.seconds, options.names), (7, vec!["a", "b"]));
        for words in [&["--seconds"][..], &["--seconds", "0"], &["--second"]] {
            assert!(Options::parse(words).is_err(), "{words:?}");
        }
    }

    #[test]
    fn each_default_name_is_one_target() {
        let all = find_targets(&crate::root().unwrap()).unwrap();
        assert_eq!(
            select(&all, &[]).unwrap().len(),
            BEFORE_AUTHENTICATION.len()
        );
        assert!(select(&all, &["unknown"]).is_err());
    }

    /// Bolero silently ignores the saved inputs of a test that was renamed.
    #[test]
    fn each_saved_input_has_a_target() {
        let root = crate::root().unwrap();
        let all = find_targets(&root).unwrap();
        for path in files::list(&root).unwrap() {
            if path.contains("/src/") && path.contains("/__fuzz__/") {
                let is_read = all
                    .iter()
                    .any(|target| Path::new(&path).starts_with(&target.saved));
                assert!(is_read, "no test has the name of the directory of {path}");
            }
        }
    }

    #[test]
    fn only_a_complete_run_passes_and_a_failing_input_is_saved() {
        let root = Scratch::with("fuzz", &[]);
        let source = "mod fuzz {\n fn c() {\n fuzz_target!(";
        let target = &targets_in("crates/a/src/b.rs", source).unwrap()[0];
        let saved = root.0.join("crates/a/src/__fuzz__/b__fuzz__c/crashes/x");
        #[rustfmt::skip]
        let cases = [
            // the fuzzer                                    passes saves
            ("echo '#2 INITED cov: 3\n#9 DONE cov: 5'",      true,  false),
            ("echo 'running 0 tests'",                       false, false),
            ("echo '#2 INITED cov: 3'; : >found/x; exit 77", false, true),
        ];
        for (script, passes, saves) in cases {
            let binary = root.0.join("fuzzer");
            // Do not execute the written file directly. A child process of another test could
            // inherit it while it is open for writing, and executing it would then fail with
            // `ETXTBSY`.
            fs::write(root.0.join("script"), format!("#!/bin/sh\n{script}")).unwrap();
            crate::steps::run(command(&root.0, "install", &["script", "fuzzer"])).unwrap();
            let result = target.fuzz(&root.0, &binary, &root.0.join("run"), 1);
            assert_eq!(
                (result.is_ok(), saved.exists()),
                (passes, saves),
                "{script}"
            );
        }
    }
}
