//! Destructive commands destroy only what was meant, and report the settings that are in force.

use clap::{Command, Subcommand};
use cli::confirmation::commands::{HARMLESS, NAMED, OVERWRITING, PLANNED};
use harness::scenario;

use crate::scripts::{self, BOTO3};

#[test]
fn commands_have_no_surprises() {
    scenario::run(&[BOTO3], scripts::python("surprises.py"));
}

#[test]
fn ambiguities_are_refusals() {
    scenario::run(&[BOTO3], scripts::python("ambiguities.py"));
}

#[test]
fn everyday_tasks_need_no_guesses() {
    scenario::run(&[BOTO3], scripts::python("everyday_tasks.py"));
}

#[test]
fn a_search_finds_what_a_full_listing_has() {
    scenario::run(&[BOTO3], scripts::python("search.py"));
}

#[test]
fn a_source_is_deleted_only_after_its_copy_is_proved() {
    scenario::run(&[BOTO3], scripts::python("proved_copies.py"));
}

#[test]
fn an_undo_brings_back_the_whole_version() {
    scenario::run(&[BOTO3], scripts::python("whole_versions.py"));
}

#[test]
fn a_folder_is_restored_from_its_versions() {
    scenario::run(&[BOTO3], scripts::python("restores_from_versions.py"));
}

#[test]
fn each_command_declares_whether_it_destroys() {
    let coord = cli::Coord::augment_subcommands(Command::new("coord"));
    let root = cli::Command::augment_subcommands(Command::new("kvfs")).subcommand(coord);
    let mut commands = Vec::new();
    walk(&root, "", &mut commands);

    // The binary adds the commands that need no store. Another test keeps this list complete.
    let listed = include_str!("../../interface.txt").lines();
    let own = listed
        .filter_map(|line| line.strip_prefix("command kvfs "))
        .filter(|path| {
            root.find_subcommand(path.split(' ').next().unwrap())
                .is_none()
        });
    commands.extend(own.map(String::from));

    let mut declared = [HARMLESS, PLANNED].concat();
    declared.extend(NAMED.iter().map(|row| row.0));
    for path in &commands {
        let count = declared.iter().filter(|other| *other == path).count();
        assert_eq!(count, 1, "declare `{path}` once in cli::gate::commands");
    }
    declared.extend(OVERWRITING);
    declared.retain(|path| commands.iter().all(|other| other != path));
    assert!(declared.is_empty(), "these are no commands: {declared:?}");
}

fn walk(parent: &Command, start: &str, found: &mut Vec<String>) {
    for command in parent.get_subcommands() {
        let path = format!("{start}{}", command.get_name());
        let has = |id: &str| command.get_arguments().any(|flag| flag.get_id() == id);
        if let Some((_, Some(id), _)) = NAMED.iter().find(|row| row.0 == path) {
            assert!(has(id), "`{path}` has no argument {id}");
        }
        if ["delete", "prune", "yes"].into_iter().any(has) {
            assert!(PLANNED.contains(&&*path), "`{path}` destroys");
        }
        walk(command, &format!("{path} "), found);
        if !command.has_subcommands() {
            found.push(path);
        }
    }
}
