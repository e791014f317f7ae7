//! The groups of commands in `kvfs --help`.

use clap::{Command, CommandFactory};

use crate::args::Cli;

#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 9] = [
    ("Run a store", &["server", "cluster", "status", "ready", "ui", "events", "config"]),
    ("Objects", &["put", "get", "cp", "ls", "stat", "rm", "sign", "import"]),
    ("Buckets and keys", &["mb", "rb", "bucket", "usage", "keys", "urlkey", "kms"]),
    ("Changes", &["restore", "snapshot", "watch", "target", "mirror"]),
    ("Users", &["account", "user", "oidc", "apply"]),
    ("Repair and backup",
        &["node", "repair", "gc", "inspect", "meta", "fsck", "recover", "migrate"]),
    ("Separate processes", &["dn", "coord", "edge", "dns", "heartbeat", "role", "certs"]),
    ("Learn and measure", &["up", "demo", "lab", "placement-sim", "bench"]),
    ("Shell", &["completions", "man"]),
];

/// Returns the command line, with its commands in groups.
pub fn command() -> Command {
    let command = Cli::command();
    let mut text = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        text += &format!("\n{title}:\n");
        for found in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let about = found
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            let sentence = about.split(". ").next().unwrap_or_default();
            text += &format!("  {:<15}{sentence}\n", found.get_name());
        }
    }
    command.help_template(text + "\nOptions:\n{options}{after-help}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let command = Cli::command();
        let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
    }
}
