//! The lists of commands in `kvfs --help` and `kvfs help --all`, and the spellings that all
//! commands share.

use std::ffi::OsStr;

use bootstrap::text::trimmed;
use clap::builder::{StringValueParser, TypedValueParser, ValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory};

use crate::args::Cli;
use crate::variables::padded::trim_variables;

type Groups = [(&'static str, &'static [&'static str])];

/// The commands for daily tasks.
#[rustfmt::skip]
const COMMON: &Groups = &[
    ("Run a store", &["server", "login", "ui", "cluster", "disk"]),
    ("Find a problem", &["status", "doctor", "trace", "why"]),
    ("Objects", &["ls", "cp", "sync", "rm", "undo", "share"]),
    ("Buckets and users", &["bucket", "user", "keys", "import"]),
    ("Backups and replication", &["backup", "bucket replicate", "mirror", "snapshot", "restore"]),
];

#[rustfmt::skip]
const GROUPS: &Groups = &[
    ("Run a store", &["server", "cluster", "disk", "ready", "config", "version"]),
    ("Connect", &["login", "logout", "whoami", "ui"]),
    ("Find a problem", &["status", "doctor", "trace", "why", "events", "metrics"]),
    ("Objects",
        &["put", "get", "cp", "sync", "mv", "ls", "du", "stat", "tag", "rm", "share", "sign",
          "import"]),
    ("Buckets and keys", &["mb", "rb", "bucket", "usage", "keys", "urlkey", "kms"]),
    ("Changes", &["undo", "restore", "snapshot", "watch", "target", "compare", "mirror"]),
    ("Users", &["account", "user", "oidc", "apply"]),
    ("Repair and backup",
        &["backup", "repair", "gc", "inspect", "meta", "fsck", "recover", "migrate"]),
    ("Separate processes", &["dn", "coord", "edge", "node", "dns", "heartbeat", "role", "certs"]),
    ("Learn and measure", &["up", "demo", "lab", "placement-sim", "bench"]),
    ("Shell", &["completions", "man"]),
];

/// Each command, with the other words that people try for it out of habit.
#[rustfmt::skip]
const HABITS: &Groups = &[
    ("get", &["cat", "download"]), ("put", &["upload", "pipe"]), ("cp", &["copy"]),
    ("ls", &["list", "find", "tree"]), ("rm", &["delete", "del", "remove"]),
    ("mv", &["move", "rename"]), ("mb", &["mkdir"]), ("share", &["presign"]),
    ("bucket fork", &["fork", "clone"]), ("cluster plan", &["plan"]),
    ("bucket replicate", &["replicate", "replication"]),
];

/// Commands that people expect but that do not exist, and how to do those tasks.
#[rustfmt::skip]
const OTHER_WAYS: &[(&str, &str)] = &[
    ("backup restore", "To restore a backup, run `kvfs cluster recover --from TARGET` on a running \
        server. For the separate roles, see `kvfs meta restore --help`."),
    ("backup resume", "`kvfs cluster resume` ends the pause after a restore."),
    ("bucket policy", "`kvfs bucket access` shows and changes who may use a bucket, and `kvfs \
        bucket redundancy` how its objects are stored."),
    ("disk add", "To add a disk, mount it, and restart its server with the new path beside the \
        old ones, as in `kvfs server /mnt/d1 /mnt/d2`, or in the setting KVFS_DISKS."),
    ("group", "`kvfs user add NAME --group GROUP` puts a user into a group, and `kvfs apply FILE` \
        sets the permissions of groups."),
    ("policy", "`kvfs user add NAME --policy FILE.json` gives a user a policy, and `kvfs apply \
        FILE` creates policies that several users share. For a bucket, see `kvfs bucket access`."),
];

/// The variables that choose a store. An empty one does not count as unset, because a script that
/// sets it has meant some store, and its commands must not go to the default store instead.
const CHOOSE_STORE: [&str; 4] = ["KVFS_STORE", "KVFS_ENDPOINT", "KVFS_CLIENT", "KVFS_COORD"];

/// Makes the error for an unknown first word suggest the command with that meaning, and not one
/// with similar letters. If no command does that task, the error explains how to do it.
pub fn with_suggestion(mut error: clap::Error, words: &[String]) -> clap::Error {
    let typed = words.join(" ") + " ";
    let is_typed = |name: &str| typed.starts_with(&format!("{name} "));
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some((name, way)) = OTHER_WAYS.iter().find(|entry| is_typed(entry.0))
    {
        let message = format!("there is no command `kvfs {name}`. {way}\n");
        return clap::Error::raw(ErrorKind::InvalidSubcommand, message);
    }
    // Whoever only drops the unknown option would remove the whole server.
    if error.kind() == ErrorKind::UnknownArgument
        && typed.contains("cluster remove ")
        && words.iter().any(|word| word.starts_with("--disk"))
    {
        let message = "`kvfs cluster remove` removes a whole server, and has no option --disk. To \
            remove one disk, run `kvfs disk remove SERVER:PATH`.\n";
        return clap::Error::raw(ErrorKind::UnknownArgument, message);
    }
    if let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand)
        && words.first() == Some(word)
        && let Some((meant, _)) = HABITS.iter().find(|habit| habit.1.contains(&word.as_str()))
    {
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::String((*meant).into()),
        );
    }
    error
}

/// Returns the definition of the command line, with the short help. Only the top-level help shows
/// the global options.
pub fn command() -> Command {
    let command = Cli::command();
    let mut text = listed(&command, COMMON) + "\nOptions of all commands:\n";
    for option in command
        .get_arguments()
        .filter(|option| !option.is_hide_set())
    {
        let value = option.get_value_names().unwrap_or_default().join(" ");
        let name = format!("--{} {value}", option.get_long().unwrap_or_default());
        text += &format!("  {name:<22}{}\n", first_sentence(option.get_help()));
    }
    text += "\n`kvfs help --all` lists all commands, and `kvfs help COMMAND` explains one.\n\
        `kvfs demo` and `kvfs lab` show how the store works, in the terminal and in your browser.";
    let is_empty = |name: &OsStr| std::env::var(name).is_ok_and(|value| trimmed(&value).is_empty());
    trim_variables(without_empty_variables(command, &is_empty))
        .help_template(text + "{after-help}")
        .mut_args(|argument| argument.hide(true))
        .mut_subcommands(with_spellings)
}

/// Returns the help with all commands, if `words` ask for it.
pub fn of_all(words: &[String]) -> Option<String> {
    let [first, second] = words else { return None };
    (matches!(&**first, "help" | "--help" | "-h") && second == "--all").then(|| {
        let command = Cli::command();
        let text = listed(&command, GROUPS) + "\nOptions of all commands:\n{options}{after-help}";
        command.help_template(text).render_help().to_string()
    })
}

fn listed(command: &Command, groups: &Groups) -> String {
    let mut text = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in groups {
        text += &format!("\n{title}:\n");
        for name in *names {
            let sentence = first_sentence(find(command, name).and_then(Command::get_about));
            text += &format!("  {name:<18}{sentence}\n");
        }
    }
    text
}

/// Returns the command with a name such as `bucket replicate`.
fn find<'a>(top: &'a Command, name: &str) -> Option<&'a Command> {
    name.split(' ')
        .try_fold(top, |above, word| above.find_subcommand(word))
}

fn first_sentence(text: Option<&impl ToString>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    text.split(". ").next().unwrap_or_default().into()
}

/// Makes all flags ignore their variables if those are empty, as the settings of a server do.
/// Compose and Helm often pass on an unset variable as an empty one.
fn without_empty_variables(command: Command, is_empty: &dyn Fn(&OsStr) -> bool) -> Command {
    let is_unset = |name: &OsStr| is_empty(name) && CHOOSE_STORE.iter().all(|kept| name != *kept);
    command
        .mut_args(|argument| {
            if argument.get_env().is_some_and(is_unset) {
                argument.env(None::<&'static str>)
            } else {
                argument
            }
        })
        .mut_subcommands(|verb| without_empty_variables(verb, is_empty))
}

/// Makes `add` and `create` aliases, and allows `s3://` before the name of a bucket.
fn with_spellings(command: Command) -> Command {
    let has_both = ["add", "create"]
        .iter()
        .all(|name| command.find_subcommand(name).is_some());
    command.mut_args(with_scheme).mut_subcommands(|verb| {
        with_spellings(match verb.get_name() {
            "add" if !has_both => verb.alias("create"),
            "create" if !has_both => verb.alias("add"),
            _ => verb,
        })
    })
}

fn with_scheme(argument: Arg) -> Arg {
    let is_text = argument.get_value_parser().type_id() == ValueParser::string().type_id();
    if argument.get_id() != "bucket" || !is_text {
        return argument;
    }
    argument.value_parser(
        StringValueParser::new().map(|text| match text.strip_prefix("s3://") {
            Some(name) => name.strip_suffix('/').unwrap_or(name).to_string(),
            None => text,
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the variables of a command and of all commands below it.
    fn variables(command: &Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(Arg::get_env);
        let own = own.map(|name| name.to_string_lossy().into_owned());
        Vec::from_iter(own.chain(command.get_subcommands().flat_map(variables)))
    }

    #[test]
    fn empty_variables_are_unset_unless_they_choose_a_store() {
        let command = without_empty_variables(Cli::command(), &|_| true);
        assert_eq!(variables(&command), CHOOSE_STORE);

        let command = without_empty_variables(Cli::command(), &|_| false);
        assert_eq!(variables(&command), variables(&Cli::command()));
    }

    #[test]
    fn compose_passes_on_all_variables_of_a_backup() {
        let file = include_str!("../../../packaging/compose/backup.yaml");
        let command = Cli::command();
        let backup = command.find_subcommand("backup").unwrap();
        let mut names = variables(backup.find_subcommand("run").unwrap());
        names.retain(|name| name.starts_with("KVFS_"));
        assert!(!names.is_empty());
        for name in names {
            assert!(file.contains(&format!("  {name}:")), "{name}");
        }
    }

    #[test]
    fn each_command_is_in_one_group() {
        let command = Cli::command();
        let visible = command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|group| group.1).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
        let common = COMMON.iter().flat_map(|group| group.1).copied();
        for name in common.chain(HABITS.iter().map(|habit| habit.0)) {
            let found = find(&command, name);
            assert!(found.is_some_and(|found| !found.is_hide_set()), "{name}");
        }
    }
}
