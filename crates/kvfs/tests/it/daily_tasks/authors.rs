//! The commands show who has made each change.

use serde_json::{Value, json};

use super::{Shell, Site};

#[test]
fn authors_are_shown_to_the_administrator_and_to_operators() {
    let site = Site::start(1);
    site.remote.run("bucket create docs --versions");
    site.remote.run("bucket history docs --keep 1d");
    let ann = site.user("ann --write docs");
    let operator = site.user("olga --policy operator --read docs");
    ann.run("put - docs/a");
    site.remote.run("rm docs/a");
    ann.run("undo docs/a");

    for shell in [&site.remote, &site.local, &operator] {
        assert_eq!(of_versions(shell), json!(["ann", "admin", "ann"]));
        assert_eq!(of_changes(shell), json!(["ann", "admin", "ann"]));
        shell.says("stat docs/a", 0, "  author    ann\n");
        shell.says("ls --versions docs", 0, "latest  ann             a\n");
    }

    assert_eq!(of_versions(&ann), json!([null, null, null]));
    assert_eq!(of_changes(&ann), json!([null, null, null]));
    assert_eq!(ann.json("stat docs/a")["author"], Value::Null);
    ann.says("ls --versions docs", 0, "latest  -               a\n");

    site.remote.run("user remove ann");
    site.user("ann --write docs").run("put - docs/a");
    assert_eq!(
        of_versions(&site.remote),
        json!(["ann", "ann (removed)", "admin", "ann (removed)"])
    );
}

fn of_versions(shell: &Shell) -> Value {
    let versions = shell.json("ls --versions docs");
    let versions = versions.as_array().unwrap().iter();
    versions.map(|version| version["author"].clone()).collect()
}

fn of_changes(shell: &Shell) -> Value {
    let lines = shell.run("watch docs --since 2020-01-01 --no-follow --output json");
    let author = |line| serde_json::from_str::<Value>(line).unwrap()["author"].clone();
    lines.lines().map(author).collect()
}
