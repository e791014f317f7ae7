//! Errors lead to their cause and print no secret, and stored texts keep their words.

use std::net::TcpListener;
use std::process::Output;

use anyhow::Result;
use domain::hold::{Hold, HoldCause};
use harness::{ROOT_USER, Servers};

use crate::one_key::Laptop;
use crate::support::kvfs;

/// Checks the exit code of a command, and parts of what it has printed. Returns all of that text.
#[track_caller]
fn assert_says(output: Output, code: i32, parts: &[&str]) -> String {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in: {text}");
    }
    text
}

/// Runs a command in a directory in which `my.toml` has this content.
fn with_file(content: &str, command: &str) -> Output {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("my.toml"), content).unwrap();
    kvfs(dir.path()).args(command.split(' ')).output().unwrap()
}

const SHOW_SETTINGS: &str = "--config my.toml config show server";

#[test]
fn errors_in_files_print_no_secret() {
    for (lines, place) in [
        ("root_password = horse-4711", "line 2"),
        ("root_password = \"horse-4711", "line 2"),
        ("root_password = 4711471147114711471147114711", "line 2"),
        ("root_pasword = 'horse-4711'", "kvfs.root_pasword"),
        (
            "root_password = '4711'\nROOT_PASSWORD = '4711'",
            "kvfs.ROOT_PASSWORD",
        ),
    ] {
        let output = with_file(&format!("[kvfs]\n{lines}\n"), SHOW_SETTINGS);
        let text = assert_says(output, 2, &["my.toml", place]);
        assert!(!text.contains("4711"), "{text}");
    }

    let output = with_file("admin_token = horse-4711\n", "--client my.toml status");
    let text = assert_says(output, 1, &["my.toml", "line 1"]);
    assert!(!text.contains("4711"), "{text}");
}

#[test]
fn errors_in_the_settings_file_name_the_file_and_the_key() {
    let output = with_file("[kvfs]\ngc-delay = '30m'\n", SHOW_SETTINGS);
    let nearest = "the nearest key is \"kvfs.gc_delay\"";
    assert_says(output, 2, &["my.toml, key \"kvfs.gc-delay\"", nearest]);

    let output = with_file("[kvfs]\ngc_delay = 'soon'\n", SHOW_SETTINGS);
    assert_says(output, 2, &["my.toml, key \"kvfs.gc_delay\"", "a duration"]);
}

#[test]
fn used_port_is_named_first() -> Result<()> {
    let other_program = TcpListener::bind("127.0.0.1:0")?;
    let address = other_program.local_addr()?;
    let output = with_file(
        "",
        &format!("server --addr {address} --cluster-addr 127.0.0.1:0"),
    );
    let start = format!("error: cannot listen on \"{address}\"");
    assert_says(output, 1, &[&start, "another port with --addr"]);
    Ok(())
}

#[tokio::test]
async fn common_mistakes_get_the_next_step() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let root = Laptop::root(server);

    root.write("typo", "not the password");
    let login = format!(
        "login http://{} --id {ROOT_USER} --secret-file typo",
        server.address
    );
    root.says(&login, 4, "error: wrong password");

    root.says("mb photos", 0, "");
    let notify = format!(
        "bucket notify photos --target http://{}/hook",
        server.address
    );
    root.says(&notify, 1, "`kvfs target add NAME URL`");

    // The harness supplies the secret in a variable, which these commands do not get.
    for verb in ["token", "secret"] {
        let text = root.says(&format!("cluster {verb}"), 1, "run this on a server");
        assert!(!text.contains("data directory"), "{text}");
        let output = server.run(&["cluster", verb]).await?;
        let text = assert_says(output, 1, &["Set KVFS_CLUSTER_SECRET"]);
        assert!(!text.contains("on a server"), "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn servers_get_no_advice_for_the_separate_roles() -> Result<()> {
    let mut servers = Servers::started(2, 1).await?;
    let log = servers[0].log() + &servers[1].log();
    assert!(!log.contains("coord members add"), "{log}");

    let output = servers[0].run(&["meta", "history"]).await?;
    let text = assert_says(output, 0, &["KVFS_SNAPSHOT_DIR"]);
    assert!(!text.contains("COORD_"), "{text}");

    servers[0]
        .kvfs(&["meta", "backup", "--out", "saved"])
        .await?;
    servers.stop().await?;
    let restore = "meta restore --from saved --data-dir kvfs-data/meta --force";
    let output = servers[0].run(&Vec::from_iter(restore.split(' '))).await?;
    assert_says(output, 0, &["next: start only this server"]);
    Ok(())
}

#[tokio::test]
async fn refusals_name_what_is_missing() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let root = Laptop::root(server);

    let output = server.run(&["backup", "remove", "attic"]).await?;
    assert_says(output, 3, &["there is no backup \"attic\""]);

    let boss = Laptop::new(server, &root.json("user add boss --policy admin"));
    boss.says("node list", 4, "the policy KvfsMonitor");
    root.says("user add otto --policy operator", 0, "");
    let only_root = "Only the root key and the admin token can give the policies KvfsMonitor and \
        KvfsOperator, change their holders, or create keys for these.";
    boss.says("user remove otto", 4, only_root);
    Ok(())
}

/// Stores contain these words, and later releases search for them there.
#[test]
fn stored_texts_keep_their_words() {
    let hold = domain::sentences::hold_sentence(&Hold::new(HoldCause::ClusterRecovery, 0));
    assert!(hold.contains("kvfs cluster recover"), "{hold}");
    // The tests of `consensus` check that the report of a rollback contains this constant.
    assert_eq!(consensus::LOST_CHANGES_FILE, "lost-changes.kvfs");
}
