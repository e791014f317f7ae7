//! Checks routes, JSON fields, exit codes and metrics against the list of the public interface.
//!
//! All of them are observed on running processes. Commands, flags and settings are checked in
//! `src/interface.rs`.

mod cluster;
mod documents;
mod list;
mod monitoring;
mod routes;
mod script;
mod server;

use std::collections::BTreeSet;

use cluster::Cluster;

#[test]
fn routes_match_the_list() {
    let mut cluster = Cluster::start();
    cluster.start_up();
    cluster.start_server();
    list::check(&["route"], &routes::probe(&cluster));
}

#[test]
fn json_fields_exit_codes_and_metrics_match_the_list() {
    let script = std::fs::read_to_string("tests/it/interface/script.txt").unwrap();
    let mut items = BTreeSet::new();
    let failures = script::run(&script, &mut Cluster::start(), &mut items);

    // This exit code needs a full disk, so it is taken from the constant that servers use.
    let try_again = platform::poison::EXIT_TRY_AGAIN;
    items.insert(format!("exit {try_again} disk of the metadata is full"));

    // The help of metrics goes into the manual, and is no part of the interface.
    let (help, items): (BTreeSet<String>, BTreeSet<String>) = items
        .into_iter()
        .partition(|item| item.starts_with(monitoring::HELP));

    // A step that has failed explains why its items are gone.
    eprintln!("{}", failures.join("\n"));
    list::check(&["json", "exit", "metric"], &items);
    assert!(failures.is_empty(), "steps of the script have failed");
    monitoring::check_page(&help, &items);
}
