//! Counts the lines of the core: the files in the first table of the code guide.

use anyhow::{Context, Result, bail, ensure};

use crate::source::Source;

/// The page with the table.
pub const PAGE: &str = "docs/guide/README.md";

/// Maximum number of lines of code in the core, so that it can be read in an afternoon.
const MAX_LINES: usize = 5_000;

/// The beginning of the table's last row.
pub const TOTAL: &str = "| **In all** |";

/// Returns the page with the current counts in the last column. `read` returns the text of a file.
pub fn refresh(page: &str, read: &dyn Fn(&str) -> Result<String>) -> Result<String> {
    let mut lines: Vec<_> = page.lines().map(String::from).collect();
    let mut total = 0;
    for row in lines
        .iter_mut()
        .filter(|line| line.starts_with('|'))
        .skip(2)
    {
        if row.starts_with(TOTAL) {
            ensure!(
                total <= MAX_LINES,
                "the core has {total} lines of code; expected at most {MAX_LINES}"
            );
            set_count(row, total);
            return Ok(lines.join("\n") + "\n");
        }
        let link = row
            .split_once("](../../")
            .and_then(|parts| parts.1.split_once(')'));
        let (path, _) = link.with_context(|| format!("expected a link to a file in `{row}`"))?;
        let source = Source::read(path, &read(path)?);
        let count = source
            .shipped()
            .filter(|(_, line)| !line.code.trim().is_empty())
            .count();
        total += count;
        set_count(row, count);
    }
    bail!("expected a table that ends with `{TOTAL}`")
}

fn set_count(row: &mut String, count: usize) {
    row.pop();
    row.truncate(row.rfind('|').unwrap_or(0));
    *row += &format!("| {count} |");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(each: usize, total: usize) -> String {
        let row = format!("| [a](../../a.rs) | {each} |\n");
        format!("| File | Lines |\n|---|---|\n{row}{row}{TOTAL} {total} |\n\n| other | 0 |\n")
    }

    #[test]
    fn only_shipped_code_counts_and_there_is_a_limit() {
        let text = "//! A.\n\nfn a() {\n    // b\n}\n#[cfg(test)]\nmod tests {\n    fn c() {}\n}\n";
        assert_eq!(
            refresh(&page(0, 9), &|_| Ok(text.into())).unwrap(),
            page(2, 4)
        );

        let with = |lines| refresh(&page(0, 0), &|_| Ok("a();\n".repeat(lines)));
        assert!(with(2_500).is_ok() && with(2_501).is_err());
    }
}
