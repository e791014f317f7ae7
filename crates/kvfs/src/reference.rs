//! Compares the manual's reference of commands with the command line. `KVFS_UPDATE=1` writes it.
//!
//! It does not copy the output of `--help`, which shows the values of this machine's variables.

use clap::{Arg, Command, CommandFactory};

use crate::args::Cli;

const PAGE: &str = "../../docs/operations/reference/commands.md";
const APPENDIX_PAGE: &str = "../../docs/appendix/commands.md";

/// Commands that an operator of `kvfs server` rarely needs.
const IN_APPENDIX: &[&str] = &[
    "bench",
    "coord",
    "demo",
    "dn",
    "dns",
    "edge",
    "heartbeat",
    "lab",
    "migrate",
    "node",
    "placement-sim",
    "role",
    "sign",
    "up",
    "urlkey",
];

/// Everything after this line is generated.
const MARKER: &str = "<!-- commands -->\n";

#[test]
fn command_page_contains_all_commands() {
    let root = Cli::command();
    let mut manual = describe("kvfs", &root);
    let mut appendix = String::new();
    for verb in root.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        let text = section(&format!("kvfs {}", verb.get_name()), verb);
        if IN_APPENDIX.contains(&verb.get_name()) {
            appendix += &text;
        } else {
            manual += &text;
        }
    }
    check_page(PAGE, &manual);
    check_page(APPENDIX_PAGE, &appendix);
}

fn check_page(path: &str, commands: &str) {
    let before = std::fs::read_to_string(path).unwrap();
    let (introduction, _) = before.split_once(MARKER).unwrap();
    let page = format!("{introduction}{MARKER}{commands}");
    if std::env::var_os("KVFS_UPDATE").is_some() {
        std::fs::write(path, page).unwrap();
    } else {
        assert!(page == before, "{path} is outdated: use KVFS_UPDATE=1");
    }
}

/// Describes `command`, which users call as `path`, and its subcommands.
fn section(path: &str, command: &Command) -> String {
    let mut text = describe(path, command);
    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        text += &section(&format!("{path} {}", verb.get_name()), verb);
    }
    text
}

/// Describes `command` without its subcommands.
fn describe(path: &str, command: &Command) -> String {
    let level = if path.matches(' ').count() > 1 {
        "###"
    } else {
        "##"
    };
    let about = prose(command.get_long_about().or(command.get_about()));
    let mut text = format!("\n{level} `{path}`\n\n{about}\n");

    let arguments = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set());
    let rows: String = arguments.map(row).collect();
    if !rows.is_empty() {
        text += &format!("\n| Argument | Meaning |\n|---|---|\n{rows}");
    }
    if let Some(notes) = command.get_after_help() {
        text += &format!("\n```text\n{notes}\n```\n");
    }
    text
}

fn row(argument: &Arg) -> String {
    let mut name: Vec<String> = Vec::new();
    name.extend(argument.get_short().map(|short| format!("-{short}")));
    name.extend(argument.get_long().map(|long| format!("--{long}")));
    let mut meaning = prose(argument.get_help()).replace('\n', " ");

    if argument.get_action().takes_values() {
        name.push(argument.get_value_names().unwrap_or_default().join(" "));
        let values = argument.get_possible_values();
        let values: Vec<&str> = values.iter().map(|value| value.get_name()).collect();
        if !values.is_empty() {
            meaning += &format!(". One of: {}", values.join(", "));
        }
        let default = argument.get_default_values().first();
        if let Some(default) = default.filter(|default| !default.is_empty()) {
            meaning += &format!(". Default: `{}`", default.to_string_lossy());
        }
    }
    if let Some(variable) = argument.get_env() {
        meaning += &format!(". Variable: `{}`", variable.to_string_lossy());
    }

    let [name, meaning] = [name.join(" "), meaning].map(|cell| cell.replace('|', "\\|"));
    format!("| `{name}` | {meaning} |\n")
}

fn prose(text: Option<&impl ToString>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}
