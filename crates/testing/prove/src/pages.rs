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
use needs::Need;

use crate::first_steps::sandbox;
use crate::report;
use crate::section::Section;

/// Files of the repository that the commands use.
const READER_HAS: [&str; 1] = ["README.md"];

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

/// Returns a section for each page with commands, such as `operations/deploy/tls`. The README is
/// a test.
pub fn sections() -> Result<Vec<Section>> {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
    let mut sections = Vec::new();
    for page in markdown(root)? {
        let scripts = scripts(&std::fs::read_to_string(root.join(&page))?);
        let is_readme = page == Path::new("README.md");
        if scripts.is_empty() {
            ensure!(!is_readme, "the README has no commands");
            continue;
        }
        let name = page
            .strip_prefix("docs")
            .unwrap_or(&page)
            .with_extension("");
        let work = move |_| {
            scripts
                .iter()
                .try_for_each(|script| report::run(run(root, script)))
        };
        let section = Section::long(&name.to_string_lossy(), "the commands of the page", work);
        sections.push(section.test_if(is_readme).needs(NEEDS));
    }

    let alerts = Section::long("alerts", "the tests of the alert rules", move |_| {
        test_alerts(root)
    });
    sections.push(alerts.needs(&[Need::Program("promtool")]));
    Ok(sections)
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

/// The pages with commands for users: the README and everything below `docs`.
fn markdown(root: &Path) -> Result<Vec<PathBuf>> {
    let (mut pages, mut open) = (
        vec![PathBuf::from("README.md")],
        vec![PathBuf::from("docs")],
    );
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
