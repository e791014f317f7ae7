//! Runs every command in the documentation: the `sh` blocks of a page in order, in an empty
//! directory.
//!
//! A block marked `sh server` runs in the background. The next block starts when the gateway is
//! ready. Other blocks (`text`, `ini`, `toml`) are not run.
//!
//! | Comment between blocks | Effect |
//! |---|---|
//! | `<!-- in a new directory -->` | stops all processes, and starts a new directory |
//! | `<!-- wait: COMMAND -->` | repeats the command until it succeeds, for up to two minutes |
//! | `<!-- run: COMMAND -->` | runs a step that the text describes, such as stopping the server |

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use harness::scenario;
use needs::Need;

use crate::first_steps::sandbox;

/// Files of the repository that the commands use.
const READER_HAS: [&str; 1] = ["README.md"];

/// The directory of files that are run like pages, but that readers of the manual do not see.
const PRACTICE: &str = "crates/kvfs/tests/practice";

/// Waits until the `kvfs up` or `kvfs server` of this directory serves.
const WAIT: &str = "kvfs ready --wait 120s\n";

/// Repeats `CONDITION` until it succeeds. Ends the script after two minutes.
const POLL: &str = r#"SECONDS=0
until { CONDITION; } > wait.log 2>&1; do
  [ $SECONDS -lt 120 ] || { sed -n "$((LINENO - 1))p" "$0"; cat wait.log; exit 1; }
  sleep 0.2
done
"#;

const NEEDS: &[Need] = &[
    Need::Namespaces,
    Need::Program("curl"),
    Need::Program("openssl"),
    Need::Program("aws"),
];

#[test]
fn readme_commands_work() {
    scenario::run(NEEDS, async {
        let count = run_page(Path::new("README.md")).await?;
        ensure!(count > 0, "the README has no commands");
        Ok(())
    });
}

#[test]
fn first_commands_for_readers_of_the_go_version_work() {
    scenario::run(&[Need::Namespaces], async {
        let page = Path::new("docs/differences-from-the-go-version.md");
        let all = scripts(&std::fs::read_to_string(root().join(page))?).concat();
        for command in ["kvfs up", "kvfs demo alpha", "kvfs demo epsilon"] {
            let is_run = all.lines().any(|line| line == command);
            ensure!(is_run, "the page lacks `{command}`");
        }
        run_page(page).await.map(drop)
    });
}

/// The Go version's records end at 064, and new subjects start at 101. Each number must begin a row
/// of the index, even if its record has been folded into another.
#[test]
fn every_decision_number_is_in_the_index() {
    const NEVER_WRITTEN: [u32; 7] = [20, 21, 23, 26, 195, 196, 197];
    let index = std::fs::read_to_string(root().join("docs/adr/README.md")).unwrap();
    let numbers = (1..=64).chain(101..=198);
    for number in numbers.filter(|number| !NEVER_WRITTEN.contains(number)) {
        let number = format!("{number:03}");
        let mut first_cells = index.lines().filter_map(|line| line.split('|').nth(1));
        let is_listed = first_cells.any(|cell| cell.contains(&number));
        assert!(is_listed, "docs/adr/README.md lacks {number}");
    }
}

/// `KVFS_PAGE=tls` selects the pages with `tls` in their paths.
#[test]
#[ignore = "soak test"]
fn documented_commands_work_soak() {
    scenario::run(NEEDS, async {
        let filter = std::env::var("KVFS_PAGE").unwrap_or_default();
        let mut pages = pages_below(root(), "docs")?;
        pages.extend(pages_below(root(), PRACTICE)?);
        pages.retain(|page| page.to_string_lossy().contains(&filter));

        let mut passed = 0;
        let mut failed = Vec::new();
        for page in pages {
            match run_page(&page).await {
                Ok(0) => {}
                Ok(_) => {
                    println!("{}: passed", page.display());
                    passed += 1;
                }
                Err(error) => {
                    println!("{}: {error:#}", page.display());
                    failed.push(page);
                }
            }
        }
        ensure!(failed.is_empty(), "these pages failed: {failed:?}");
        ensure!(passed > 0, "no page with commands matches {filter:?}");
        Ok(())
    });
}

#[test]
fn restores_of_the_manual_work() {
    scenario::run(&[Need::Namespaces], async {
        let count = run_page(Path::new("docs/operations/recover/restore-a-backup.md")).await?;
        ensure!(count > 0, "the page has no commands");
        Ok(())
    });
}

#[test]
#[ignore = "soak test"]
fn alert_rules_pass_their_tests_soak() {
    scenario::run(&[Need::Program("promtool")], async { test_alerts(root()) });
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// Runs the scripts of a page, and returns their number.
async fn run_page(page: &Path) -> Result<usize> {
    let scripts = scripts(&std::fs::read_to_string(root().join(page))?);
    for script in &scripts {
        run(root(), script).await?;
    }
    Ok(scripts.len())
}

fn test_alerts(root: &Path) -> Result<()> {
    let output = Command::new("promtool")
        .args(["test", "rules", "alerts.test.yml"])
        .current_dir(root.join("docs/operations"))
        .output()?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
    Ok(())
}

async fn run(root: &Path, script: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    for file in READER_HAS {
        std::fs::copy(root.join(file), home.path().join(file))?;
    }
    let built = home.path().join("target/release");
    std::fs::create_dir_all(&built)?;
    std::os::unix::fs::symlink(harness::binary()?.canonicalize()?, built.join("kvfs"))?;
    sandbox::must_run(home.path(), script).await.map(drop)
}

/// Returns the Markdown files below `directory`, at any depth. All paths are relative to `root`.
pub fn pages_below(root: &Path, directory: &str) -> Result<Vec<PathBuf>> {
    let mut pages = Vec::new();
    let mut open = vec![PathBuf::from(directory)];
    while let Some(dir) = open.pop() {
        for entry in std::fs::read_dir(root.join(&dir))? {
            let entry = entry?;
            let path = dir.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }

    pages.sort();
    Ok(pages)
}

/// The scripts that a page's blocks make.
fn scripts(page: &str) -> Vec<String> {
    let (mut all, mut script, mut block) = (Vec::new(), String::new(), None::<bool>);
    for line in page.lines() {
        match (block, line.trim_end()) {
            (None, "```sh") => block = Some(false),
            (None, "```sh server") => {
                block = Some(true);
                script += "{\n";
            }
            (None, "<!-- in a new directory -->") => all.push(std::mem::take(&mut script)),
            (Some(server), "```") => {
                if server {
                    script += "} > server.log 2>&1 &\n";
                    script += WAIT;
                }
                block = None;
            }
            (Some(_), line) => {
                script += line;
                script += "\n";
            }
            (None, line) => {
                if let Some(condition) = comment(line, "wait") {
                    script += &POLL.replace("CONDITION", condition);
                } else if let Some(command) = comment(line, "run") {
                    script += command;
                    script += "\n";
                }
            }
        }
    }

    all.push(script);
    all.retain(|script| !script.trim().is_empty());
    all
}

/// Returns the command of a comment `<!-- KIND: COMMAND -->`.
fn comment<'a>(line: &'a str, kind: &str) -> Option<&'a str> {
    let rest = line.strip_prefix("<!-- ")?.strip_prefix(kind)?;
    rest.strip_prefix(": ")?.strip_suffix(" -->")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_become_scripts() {
        let page = "\
# Page
```sh
a
```
```text
no command
```
```sh server
kvfs up
```
<!-- in a new directory -->
```sh
b
```
";
        assert_eq!(
            scripts(page),
            [
                format!("a\n{{\nkvfs up\n}} > server.log 2>&1 &\n{WAIT}"),
                "b\n".to_string()
            ]
        );
        assert!(scripts("nothing").is_empty());
    }

    #[test]
    fn run_comment_adds_its_command() {
        assert_eq!(scripts("<!-- run: a -->\n```sh\nb\n```\n"), ["a\nb\n"]);
    }

    #[test]
    fn wait_comment_polls_before_the_next_block() {
        let page = "<!-- other -->\n<!-- wait: test -e a -->\n```sh\nb\n```\n";
        let poll = POLL.replace("CONDITION", "test -e a");
        assert_eq!(scripts(page), [format!("{poll}b\n")]);
    }
}
