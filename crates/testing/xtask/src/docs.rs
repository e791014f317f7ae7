//! `cargo xtask docs`: copies source code and the output of commands into the pages.
//!
//! A page says where a block comes from:
//!
//! ````text
//! <!-- source: crates/core/domain/src/quorum.rs fn met -->
//! ```rust
//! ```
//! ````
//!
//! | Marker | Contents | Checked by CI |
//! |---|---|---|
//! | `source: FILE ITEM` | the item that begins with these words, with its comment | yes |
//! | `source: FILE` | the whole file | yes |
//! | `output: COMMAND` | what the command prints, which is the same on each machine | yes |
//! | `example: COMMAND` | the same, with times and other values that change | no |
//!
//! Commands run in an empty directory, with `kvfs` in `PATH`. Their output begins with the command,
//! up to the first pipe: what follows only selects lines.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::prove::target;
use crate::steps::{self, cargo};
use crate::summary::Counts;

/// Directory of the pages.
pub const PAGES: &str = "docs/";

/// Where the contents of a block come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    /// An item of a source file. Without words, the whole file.
    Source {
        file: &'a str,
        item: &'a str,
    },
    Output(&'a str),
    Example(&'a str),
}

impl<'a> Origin<'a> {
    /// Parses the line before a block. `None` if it is no marker.
    pub fn parse(line: &'a str) -> Option<Self> {
        let marker = line.strip_prefix("<!-- ")?.strip_suffix(" -->")?;
        let (kind, rest) = marker.split_once(": ")?;
        match kind {
            "source" => {
                let (file, item) = rest.split_once(' ').unwrap_or((rest, ""));
                Some(Self::Source { file, item })
            }
            "output" => Some(Self::Output(rest)),
            "example" => Some(Self::Example(rest)),
            _ => None,
        }
    }
}

/// Returns `page` with new contents in its marked blocks. If `contents` returns `None`, a block
/// stays.
pub fn refresh(
    page: &str,
    contents: &dyn Fn(Origin<'_>) -> Result<Option<String>>,
) -> Result<String> {
    let mut lines = page.lines();
    let mut result = String::with_capacity(page.len());
    while let Some(line) = lines.next() {
        result += line;
        result.push('\n');
        let Some(origin) = Origin::parse(line) else {
            continue;
        };

        let fence = lines.next().unwrap_or_default();
        ensure!(
            fence.starts_with("```"),
            "expected a block of code after `{line}`"
        );
        let old: Vec<_> = lines.by_ref().take_while(|line| *line != "```").collect();
        let new = contents(origin).with_context(|| line.to_string())?;
        let new = new.unwrap_or_else(|| old.join("\n"));
        result += &format!("{fence}\n{}\n```\n", new.trim_end());
    }
    Ok(result)
}

/// Returns the item of a source file that begins with `words`, with its comment and without
/// indentation. Without words, returns the whole file.
pub fn item(text: &str, words: &str) -> Result<String> {
    if words.is_empty() {
        return Ok(text.trim_end().to_string());
    }
    let lines: Vec<&str> = text.lines().collect();
    let begins = |line: &str| {
        let line = line.trim_start();
        let private = ["pub(crate) ", "pub(super) ", "pub "]
            .iter()
            .find_map(|visible| line.strip_prefix(visible));
        private.unwrap_or(line).starts_with(words)
    };
    let found: Vec<usize> = (0..lines.len()).filter(|at| begins(lines[*at])).collect();
    let [at] = found[..] else {
        bail!("expected one item `{words}`, found {}", found.len());
    };

    let indentation = lines[at].len() - lines[at].trim_start().len();
    let belongs =
        |line: &str| line.trim_start().starts_with("///") || line.trim_start().starts_with("#[");
    let above = lines[..at]
        .iter()
        .rev()
        .take_while(|line| belongs(line))
        .count();
    let ends = |line: &&str| {
        let code = line.get(indentation..).unwrap_or_default();
        !code.starts_with(' ') && code.ends_with(['}', ';'])
    };
    let length = lines[at..].iter().position(ends);
    let end = at + length.with_context(|| format!("`{words}` does not end"))?;
    let item = lines[at - above..=end].iter();
    let item: Vec<_> = item
        .map(|line| line.get(indentation..).unwrap_or_default())
        .collect();
    Ok(item.join("\n"))
}

/// Returns the directory of `kvfs`. Builds it first, unless the variable `KVFS_BIN` names one.
pub fn binaries(root: &Path) -> Result<PathBuf> {
    if let Some(built) = std::env::var_os("KVFS_BIN") {
        return Ok(Path::new(&built).parent().context("KVFS_BIN")?.into());
    }
    let build = ["build", "--release", "--locked", "--package", "kvfs"];
    steps::run(cargo(root, &build))?;
    Ok(target(root)?.join("release"))
}

/// Updates all pages.
pub fn run(root: &Path) -> Result<bool> {
    let binaries = binaries(root)?;
    for (path, page) in pages(root)? {
        let contents = |origin: Origin<'_>| match origin {
            Origin::Source { file, item: words } => {
                item(&std::fs::read_to_string(root.join(file))?, words).map(Some)
            }
            Origin::Output(command) | Origin::Example(command) => {
                println!("   {command}");
                output(&binaries, command).map(Some)
            }
        };
        let new = refresh(&page, &contents).with_context(|| path.clone())?;
        if new != page {
            std::fs::write(root.join(&path), new)?;
            println!("updated {path}");
        }
    }
    Ok(true)
}

/// Runs the commands whose output does not depend on the machine. Returns how many still print what
/// is on the pages, and how many do not.
pub fn check_output(root: &Path, binaries: &Path) -> Result<Counts> {
    let counts = Cell::new(Counts::default());
    for (path, page) in pages(root)? {
        let contents = |origin: Origin<'_>| {
            let Origin::Output(command) = origin else {
                return Ok(None);
            };
            let now = output(binaries, command)?;
            let is_equal = page.contains(&format!("\n{}\n```\n", now.trim_end()));
            if !is_equal {
                println!("{path}: `{command}` now prints\n{now}");
            }
            let (passed, failed) = (u64::from(is_equal), u64::from(!is_equal));
            counts.set(
                counts.get()
                    + Counts {
                        passed,
                        failed,
                        skipped: 0,
                    },
            );
            Ok(None)
        };
        refresh(&page, &contents).with_context(|| path.clone())?;
    }
    Ok(counts.get())
}

/// Returns the path and text of each page.
fn pages(root: &Path) -> Result<Vec<(String, String)>> {
    let paths = crate::files::list(root)?;
    let pages = paths
        .iter()
        .filter(|path| path.starts_with(PAGES) && path.ends_with(".md"));
    pages
        .map(|path| Ok((path.to_string(), std::fs::read_to_string(root.join(path))?)))
        .collect()
}

/// Runs a command of a shell in an empty directory, and returns what it prints.
fn output(binaries: &Path, command: &str) -> Result<String> {
    let home = std::env::temp_dir().join(format!("kvfs-docs-{}", std::process::id()));
    std::fs::create_dir_all(&home)?;
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("sh")
        .args(["-c", command])
        .current_dir(&home)
        .env("PATH", format!("{}:{path}", binaries.display()))
        .env("NO_COLOR", "1")
        .output();
    std::fs::remove_dir_all(&home)?;
    let output = output?;
    ensure!(
        output.status.success(),
        "`{command}` failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout)?;
    let shown = command.split(" | ").next().unwrap_or(command);
    let lines = text.lines().map(str::trim_end);
    let lines: Vec<_> = std::iter::once("").chain(lines).collect();
    Ok(format!("$ {shown}{}", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
use a;

impl Line {
    /// Returns the sum.
    #[must_use]
    pub(crate) fn sum(
        &self,
    ) -> u32 {
        let all = [1, 2];
        if all.is_empty() {
            return 0;
        }

        3
    }
}

/// Numbers.
const ALL: [u32; 1] = [
    7,
];
";

    #[test]
    fn items_are_copied_with_their_comment() {
        let sum = item(SOURCE, "fn sum").unwrap();
        assert!(
            sum.starts_with("/// Returns the sum.\n#[must_use]\npub(crate) fn sum(\n    &self,\n")
        );
        assert!(sum.ends_with("\n\n    3\n}"));
        assert_eq!(
            item(SOURCE, "const ALL").unwrap(),
            "/// Numbers.\nconst ALL: [u32; 1] = [\n    7,\n];"
        );
        assert!(item(SOURCE, "fn missing").is_err());
        assert_eq!(item(SOURCE, "").unwrap(), SOURCE.trim_end());
    }

    #[test]
    fn only_marked_blocks_change() {
        let page = "# A\n\n```text\nold\n```\n\n<!-- output: echo 1 -->\n```text\nold\n```\nend\n";
        let contents = |origin: Origin<'_>| {
            assert_eq!(origin, Origin::Output("echo 1"));
            Ok(Some("new\n".into()))
        };
        let new = page.replace("1 -->\n```text\nold", "1 -->\n```text\nnew");
        assert_eq!(refresh(page, &contents).unwrap(), new);
        assert_eq!(refresh(page, &|_| Ok(None)).unwrap(), page);
        assert!(refresh("<!-- output: echo 1 -->\ntext\n", &contents).is_err());
    }
}
