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
    "meta",
    "migrate",
    "node",
    "placement-sim",
    "role",
    "sign",
    "up",
    "urlkey",
];

/// Flags that several commands share, with the heading under which the page describes them once.
#[rustfmt::skip]
const SHARED_FLAGS: &[(&str, &[&str])] = &[
    ("Options for another store",
        &["ca", "path-style", "profile", "region", "timeout", "virtual-host"]),
    ("Options for Vault",
        &["vault-ca-file", "vault-key-url", "vault-token-file", "wrapped-key-file"]),
    ("Options for a given access key", &["id", "secret-env", "secret-file"]),
];

const TABLE_HEAD: &str = "\n| Argument | Meaning |\n|---|---|\n";

/// Everything after this line is generated.
const MARKER: &str = "<!-- commands -->\n";

/// A group of options, and the rows that describe it.
struct SharedOptions {
    heading: &'static str,
    rows: Vec<String>,
}

/// Describes commands for one page.
struct Writer<'a> {
    shared: &'a [SharedOptions],
    /// The path from this page to the page with the shared options. Empty on that page itself.
    path_to_shared: &'static str,
}

#[test]
fn command_page_contains_all_commands() {
    let root = Cli::command();
    let shared = shared_options(&root);
    let of_manual = Writer {
        shared: &shared,
        path_to_shared: "",
    };
    let of_appendix = Writer {
        shared: &shared,
        path_to_shared: "../operations/reference/commands.md",
    };

    let mut manual = of_manual.describe("kvfs", &root);
    for group in &shared {
        manual += &format!("\n### {}\n{TABLE_HEAD}", group.heading);
        manual += &group.rows.concat();
    }
    let mut appendix = String::new();
    for verb in root.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        let path = format!("kvfs {}", verb.get_name());
        if IN_APPENDIX.contains(&verb.get_name()) {
            appendix += &of_appendix.section(&path, verb);
        } else {
            manual += &of_manual.section(&path, verb);
        }
    }

    check_page(PAGE, &manual);
    check_page(APPENDIX_PAGE, &appendix);
}

/// Returns the groups of [`SHARED_FLAGS`]. If commands describe the flags of a group differently,
/// the group gets the most common description, and the other commands keep their own rows.
fn shared_options(root: &Command) -> Vec<SharedOptions> {
    let mut commands = vec![root];
    let mut next = 0;
    while let Some(command) = commands.get(next).copied() {
        commands.extend(command.get_subcommands());
        next += 1;
    }

    let mut shared = Vec::new();
    for &(heading, flags) in SHARED_FLAGS {
        let is_member = |argument: &&Arg| {
            let long = argument.get_long();
            long.is_some_and(|long| flags.contains(&long))
        };
        let mut variants: Vec<Vec<String>> = commands
            .iter()
            .map(|command| command.get_arguments().filter(is_member).map(row).collect())
            .collect();
        variants.retain(|rows| rows.len() == flags.len());
        let uses = |rows: &&Vec<String>| variants.iter().filter(|other| other == rows).count();
        let rows = variants.iter().max_by_key(uses).expect(heading).clone();
        shared.push(SharedOptions { heading, rows });
    }
    shared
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

impl Writer<'_> {
    /// Describes `command`, which users call as `path`, and its subcommands.
    fn section(&self, path: &str, command: &Command) -> String {
        let mut text = self.describe(path, command);
        for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
            text += &self.section(&format!("{path} {}", verb.get_name()), verb);
        }
        text
    }

    /// Describes `command` without its subcommands.
    fn describe(&self, path: &str, command: &Command) -> String {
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
        let mut rows: Vec<String> = arguments.map(row).collect();
        let mut links = Vec::new();
        for group in self.shared {
            if group.rows.iter().all(|shared| rows.contains(shared)) {
                rows.retain(|own| !group.rows.contains(own));
                let anchor = group.heading.to_lowercase().replace(' ', "-");
                let name = group.heading.replacen("Options", "the options", 1);
                links.push(format!("[{name}]({}#{anchor})", self.path_to_shared));
            }
        }
        if !rows.is_empty() {
            text += TABLE_HEAD;
            text += &rows.concat();
        }
        if !links.is_empty() {
            text += &format!("\nThe command accepts {}.\n", links.join(" and "));
        }
        if let Some(notes) = command.get_after_help() {
            text += &format!("\n```text\n{notes}\n```\n");
        }
        text
    }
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
