//! Checks commands, flags and settings against the list of the public interface.
//!
//! This is a unit test because `--help` does not show hidden commands and aliases. The other kinds
//! of items are checked in `tests/it/interface`.

#[path = "../tests/it/interface/list.rs"]
mod list;

use std::collections::BTreeSet;

use clap::{Arg, Command};

use crate::{help, variables};

#[test]
fn commands_flags_and_settings_match_the_list() {
    let mut items = BTreeSet::new();
    add_command("kvfs", &help::command(), &mut items);
    items.extend(
        variables::known()
            .iter()
            .map(|name| format!("setting {name}")),
    );
    list::check(&["command", "argument", "flag", "setting"], &items);
}

/// Adds `command`, which users call as `path`, with its arguments and subcommands.
fn add_command(path: &str, command: &Command, items: &mut BTreeSet<String>) {
    items.insert(format!("command {path}"));

    // Programs rely on the position of an argument, not on its name.
    for (position, argument) in (1..).zip(command.get_positionals()) {
        add_argument(format!("argument {path} {position}"), argument, items);
    }

    for flag in command.get_arguments() {
        let longs = flag
            .get_long()
            .into_iter()
            .chain(flag.get_all_aliases().unwrap_or_default());
        let shorts = flag.get_short().into_iter();
        let shorts = shorts.chain(flag.get_all_short_aliases().unwrap_or_default());
        let longs = longs.map(|long| format!("--{long}"));
        for name in longs.chain(shorts.map(|short| format!("-{short}"))) {
            add_argument(format!("flag {path} {name}"), flag, items);
        }
    }

    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            add_command(&format!("{path} {name}"), subcommand, items);
        }
    }
}

/// Adds `item`, and each of the words that its argument accepts.
fn add_argument(item: String, argument: &Arg, items: &mut BTreeSet<String>) {
    if argument.get_action().takes_values() {
        for value in argument.get_possible_values() {
            items.extend(
                value
                    .get_name_and_aliases()
                    .map(|word| format!("{item} {word}")),
            );
        }
    }
    items.insert(item);
}
