//! Checks the dashboard, the alerts and the manual against the metrics of the public interface.

use std::collections::BTreeSet;

/// The beginning of a line of `/metrics` that describes a metric.
pub const HELP: &str = "# HELP ";

const PAGE: &str = "../../docs/operations/reference/metrics-logs-and-traces.md";

/// Compares the manual's table with these lines of help, and with the types in `items`. With
/// `KVFS_UPDATE=1`, writes it.
pub fn check_page(help: &BTreeSet<String>, items: &BTreeSet<String>) {
    let mut table = String::from("<!-- metrics -->\n\n| Name | Type | Meaning |\n|---|---|---|\n");
    for line in help {
        let (name, meaning) = line[HELP.len()..].split_once(' ').unwrap();
        let infix = format!(" {name} ");
        let (_, kind) = items
            .iter()
            .find_map(|item| item.split_once(infix.as_str()))
            .unwrap();
        let suffix = if kind == "counter" { "_total" } else { "" };
        table += &format!("| `{name}{suffix}` | {kind} | {meaning} |\n");
    }

    let before = std::fs::read_to_string(PAGE).unwrap();
    let (head, rest) = before.split_once("<!-- metrics -->").unwrap();
    let (_, tail) = rest.split_once("<!-- end -->").unwrap();
    let page = format!("{head}{table}\n<!-- end -->{tail}");
    if std::env::var_os("KVFS_UPDATE").is_some() {
        std::fs::write(PAGE, page).unwrap();
    } else {
        assert!(page == before, "{PAGE} is outdated: use KVFS_UPDATE=1");
    }
}

#[test]
fn dashboard_and_alerts_use_existing_metrics() {
    let list = std::fs::read_to_string("tests/interface.txt").unwrap();
    let mut series = Vec::new();
    for line in list.lines() {
        if let ["metric", _, name, kind] = line.split(' ').collect::<Vec<_>>()[..] {
            let suffixes: &[_] = match kind {
                "counter" => &["_total"],
                "histogram" => &["_bucket", "_count", "_sum"],
                _ => &[""],
            };
            series.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
        }
    }

    for file in ["dashboard.json", "alerts.yml"] {
        let text = std::fs::read_to_string(format!("../../docs/operations/{file}")).unwrap();
        let words =
            text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        let used: Vec<_> = words.filter(|word| word.starts_with("kvfs_")).collect();
        assert!(!used.is_empty(), "{file} names no metric");
        for name in used {
            let exists = series.iter().any(|known| known == name);
            assert!(exists, "{file} uses {name}, which no process has");
        }
    }
}
