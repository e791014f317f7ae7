//! Checks that the dashboard and the alerts use only metrics of the public interface.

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
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        let used: Vec<_> = words.filter(|word| word.starts_with("kvfs_")).collect();
        assert!(!used.is_empty(), "{file} names no metric");
        for name in used {
            let exists = series.iter().any(|it| it == name);
            assert!(exists, "{file} uses {name}, which no process has");
        }
    }
}
