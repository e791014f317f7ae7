//! Declares for each command whether it destroys data. A test fails if a command is in none of the
//! lists.

use std::io::{self, IsTerminal};

use anyhow::Result;
use clap::ArgMatches;
use clap::parser::ValueSource;

use super::{Ask, Loss};
use crate::package;
use crate::session::Session;

/// Commands that first find out what they will delete, and then ask for confirmation themselves.
#[rustfmt::skip]
pub const PLANNED: &[&str] = &[
    "apply", "backup forget", "backup prune", "backup run",
    "bucket history", "bucket lifecycle", "bucket lock", "bucket remove", "cluster remove",
    "cluster resume", "coord members recover", "disk lose", "disk remove", "import", "mirror", "mv",
    "rb", "restore", "rm", "sync",
];

/// Commands whose arguments already say what will be deleted, so that `confirm_command` can ask for
/// them. Each entry has the command, the argument that makes it destructive (`None` if it always
/// is), and a description of the loss. `{}` stands for the value of that argument.
#[rustfmt::skip]
pub const NAMED: &[(&str, Option<&str>, &str)] = &[
    ("account remove",        Some("name"),       "remove the account {} with its keys and users"),
    ("backup remove",         Some("name"),       "revoke the key file of the backup {}"),
    ("bucket forks",          Some("cancel"),     "remove the unfinished fork {}"),
    ("bucket replicate",      Some("delete_versions"), "let deletes destroy data at the target"),
    ("cluster choose",        Some("generation"), "keep only the side {} of the metadata"),
    ("cluster recover",       Some("force"),      "give up whatever the plan cannot recover"),
    ("cluster replace",       Some("name"),       "give up the former disks of {}"),
    ("cluster rotate-credentials", None,          "revoke client.toml, and restart all servers"),
    ("coord members remove",  None,               "remove a coordinator"),
    ("coord members replace", None,               "replace a coordinator"),
    ("disk attach",           Some("force"),      "use a disk that may lack acknowledged data"),
    ("disk detach",           Some("force"),      "detach a disk that may have the last copies"),
    ("disk replace",          Some("disk"),       "give up the former disk at {}"),
    ("gc",                    Some("apply"),      "delete the chunks of removed objects"),
    ("keys remove",           Some("id"),         "remove the key {}"),
    ("kms give-up",           None,               "give up a lost master key"),
    ("meta release-hold",     None,               "delete chunks that the metadata does not know"),
    ("node lose",             Some("addr"),       "give up the node {}"),
    ("node replace",          Some("addr"),       "give up the former directory of {}"),
    ("oidc remove",           Some("url"),        "remove the provider {}"),
    ("snapshot remove",       Some("name"),       "remove the snapshot {}"),
    ("target remove",         Some("name"),       "remove the target {}"),
    ("target skip",           Some("name"),       "give up events for the target {}"),
    ("urlkey remove",         None,               "remove a URL key"),
    ("user key",              Some("remove"),     "remove the key {}"),
    ("user remove",           Some("name"),       "remove the user {} with its keys"),
];

/// Commands that read, add, write to a named destination, or make a change that can be taken back.
#[rustfmt::skip]
pub const HARMLESS: &[&str] = &[
    "account list", "anti-entropy repair", "anti-entropy run", "auto", "backup add", "backup check",
    "backup fill", "backup get", "backup list", "backup ls", "bench chunking",
    "bench erasure", "bench hash", "bench meta", "bench native", "bench placement", "bench s3",
    "bench s3-front", "bench urlkey", "bucket access", "bucket compression", "bucket cors",
    "bucket create",
    "bucket encrypt", "bucket fork", "bucket info", "bucket limit", "bucket list", "bucket notify",
    "bucket quota", "bucket redundancy", "bucket rewrite", "bucket versions", "bucket website",
    "certs", "certs dev", "cluster check", "cluster compression", "cluster list", "cluster plan",
    "cluster pre-stop",
    "cluster redundancy", "cluster secret", "cluster token", "completions", "config", "config show",
    "coord init", "coord members add", "coord members list", "coord members promote", "cp", "demo",
    "disk drain", "disk list", "dn", "dns add", "dns class", "dns domain", "dns list", "dns remove",
    "doctor", "du", "edge", "events", "fsck", "get", "heartbeat", "inspect", "keys create",
    "keys disable", "keys enable", "keys env", "keys list", "keys rotate", "kms create",
    "kms disable", "kms enable", "kms list", "kms rewrap", "kms rotate", "kms usage", "kms wrap",
    "lab", "lab record", "login", "logout", "ls", "man", "mb", "meta backup", "meta decrypt",
    "meta hash", "meta history", "meta info", "meta replay", "meta restore", "meta verify",
    "metrics config", "migrate", "node add", "node drain", "node list", "node move", "node relabel",
    "node remove", "oidc add", "oidc list", "placement-sim", "put", "ready", "rebalance", "recover",
    "repair check", "repair limit", "repair pause", "repair plan", "repair resume", "repair run",
    "role", "server", "share", "sign", "snapshot create", "snapshot list", "stat", "status",
    "target add", "target list", "trace", "ui", "undo", "up", "urlkey list", "urlkey rotate",
    "usage", "user add", "user check", "user detach", "user list", "user revoke", "version",
    "watch", "whoami", "why", "tag", "user disable", "user enable", "user info", "compare",
    "disk relabel",
];

/// The commands that need no confirmation, but can replace objects, their tags or the metadata.
#[rustfmt::skip]
pub const OVERWRITING: &[&str] = &[
    "backup get", "bucket rewrite", "cluster recover", "cp", "put", "tag", "undo",
];

/// The commands in [`PLANNED`] that do not change the store of the session.
const AT_TARGET: &[&str] = &["backup forget", "backup prune", "backup run"];

/// Asks for confirmation if the command is in [`NAMED`]. Fails unless the command may continue.
/// Also keeps a script from destroying data in the store of the Debian package by accident.
pub fn confirm_command(session: &Session<'_>, mut matches: &ArgMatches) -> Result<()> {
    let mut words = Vec::new();
    while let Some((word, below)) = matches.subcommand() {
        words.push(word);
        matches = below;
    }
    let command = words.join(" ");
    let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let named = NAMED
        .iter()
        .find(|(name, argument, _)| *name == command && argument.is_none_or(is_given));

    let is_dry_run = matches!(matches.try_get_one::<bool>("dry_run"), Ok(Some(true)));
    let is_destructive = match command.as_str() {
        // These protect the package's store themselves, once they know the direction of the copy.
        "cp" | "sync" => false,
        "bucket rewrite" => !is_given("status"),
        _ => named.is_some() || may_change_data(&command),
    };
    if is_destructive && !is_dry_run {
        protect_package(session);
    }

    // This command learns what it will destroy only between its changes, which is too late to
    // refuse.
    if command == "apply" {
        let mut loss = Loss::default();
        // If no store is configured, the command fails by itself.
        loss.reject(
            session
                .describe_store()
                .into_iter()
                .flat_map(|store| store.1),
        );
        return loss.confirm(session, Ask::Never.or_dry_run(is_dry_run));
    }

    let Some((_, argument, what)) = named else {
        return Ok(());
    };
    let value = argument.and_then(|id| matches.get_raw(id)?.next());
    let what = what.replace("{}", &value.unwrap_or_default().to_string_lossy());
    Loss::of(what).confirm(session, Ask::IfWarned.or_dry_run(is_dry_run))
}

/// Keeps a script from using the store of the Debian package unless it names that store. Call this
/// before a command that can destroy or overwrite data looks for its store.
pub(crate) fn protect_package(session: &Session<'_>) {
    // Standard error counts too, because a person can pipe data into a command.
    let has_terminal = io::stdin().is_terminal() || io::stderr().is_terminal();
    if !has_terminal && !session.store.names_store() {
        package::rule_out_for_script();
    }
}

/// Returns whether some arguments let a command destroy or overwrite data in the session's store.
fn may_change_data(command: &str) -> bool {
    OVERWRITING.contains(&command) || PLANNED.contains(&command) && !AT_TARGET.contains(&command)
}
