//! The confirmation that each command needs before it destroys something.
//!
//! The command describes what it will delete. This module prints which store is affected, and asks
//! on a terminal. If it is unclear which store or which objects are meant, it refuses, with
//! or without a terminal, and says how to be explicit. A warning is only for the consequences of
//! what the user has plainly asked for. [`commands`] declares for each command whether it destroys
//! data.

pub mod commands;

use std::io::{self, IsTerminal};

use anyhow::{Result, bail, ensure};
use clap::Args;

use crate::errors::WrongUsage;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::session::Session;

/// The data that a command is about to destroy.
#[derive(Default)]
pub(crate) struct Loss {
    /// A description that begins with a verb, as in `delete 3 objects in photos/`. `None` if
    /// nothing will be destroyed.
    pub what: Option<String>,
    /// The store, if the arguments name it. The default is the store of the session.
    pub store: Option<String>,
    /// Facts that may change the user's mind, such as the protection that a removal costs. They do
    /// not stop a script, so a sign that the user means something else does not belong here.
    pub warnings: Vec<String>,
    /// The ambiguities about which store or which objects are meant, which make the command refuse.
    /// An example is an `--exclude` pattern that the shell has expanded into further paths to move.
    /// Each message says how to be explicit.
    pub rejected_arguments: Vec<String>,
}

/// When to ask for confirmation. There is never a prompt unless standard input is a terminal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ask {
    Always,
    /// Only if standard error is a terminal too. This is for commands that did not ask in earlier
    /// releases: a program that captures their output would hang at a prompt that nobody sees.
    IfPromptIsVisible,
    /// Like [`Self::IfPromptIsVisible`], but only if there is a warning. This is for commands in
    /// which the user names exactly what to delete.
    IfWarned,
    Never,
    /// Nothing will be changed, so only print the warnings.
    DryRun,
}

// The flags of a command that deletes many objects.
#[derive(Args)]
pub(crate) struct Consent {
    /// Show what would happen, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Delete without asking. The prompt only appears on a terminal.
    #[arg(short, long)]
    pub yes: bool,
}

impl Consent {
    pub fn ask(&self) -> Ask {
        Ask::Always.unless(self.yes).or_dry_run(self.dry_run)
    }
}

impl Ask {
    pub fn unless(self, has_agreed: bool) -> Self {
        if has_agreed { Self::Never } else { self }
    }

    pub fn or_dry_run(self, is_dry_run: bool) -> Self {
        if is_dry_run { Self::DryRun } else { self }
    }

    /// Returns whether there will be a prompt, even without a warning.
    pub fn prompts(self) -> bool {
        let is_wanted =
            self == Self::Always || self == Self::IfPromptIsVisible && io::stderr().is_terminal();
        is_wanted && io::stdin().is_terminal()
    }
}

impl Loss {
    pub fn of(what: String) -> Self {
        Self {
            what: Some(what),
            ..Self::default()
        }
    }

    /// Makes the command refuse if there are any `ambiguities`.
    pub fn reject(&mut self, ambiguities: impl IntoIterator<Item = impl ToString>) {
        let messages = ambiguities
            .into_iter()
            .map(|ambiguity| ambiguity.to_string());
        self.rejected_arguments.extend(messages);
    }

    /// Prints the warnings, and asks the user as `ask` says. Fails if the user declines, or if an
    /// argument is rejected.
    pub fn confirm(mut self, session: &Session<'_>, ask: Ask) -> Result<()> {
        if self.what.is_some() && self.store.is_none() {
            // If no store is configured, skip the confirmation. The command then fails by itself.
            if let Ok((store, ambiguities)) = session.describe_store() {
                self.store = Some(store);
                self.reject(ambiguities);
            }
        }
        for warning in &self.warnings {
            if !self.rejected_arguments.contains(warning) {
                eprintln!("warning: {}", OneLine(warning));
            }
        }
        if !self.rejected_arguments.is_empty() {
            let why = OneLine(self.rejected_arguments.join(". "));
            if ask != Ask::DryRun {
                bail!(WrongUsage(format!("{why}. Nothing was changed")));
            }
            eprintln!("warning: without --dry-run, this is refused: {why}");
        }

        let Some((what, store)) = self.what.zip(self.store) else {
            return Ok(());
        };
        let notice = OneLine(format!("about to {what}, with the store at {store}"));
        let has_warning = ask == Ask::IfWarned && !self.warnings.is_empty();
        if ask.prompts() || has_warning && Ask::IfPromptIsVisible.prompts() {
            confirm(&format!("{notice}. Continue?"))?;
        } else if ask != Ask::DryRun && session.output == Output::Text {
            eprintln!("{notice}");
        }
        Ok(())
    }

    /// Offers a step that goes beyond what the user can have expected, and that therefore needs an
    /// explicit yes. Returns `false` if nobody can be asked. Fails if the user declines.
    pub fn offer(self, session: &Session<'_>, has_agreed: bool) -> Result<bool> {
        // `confirm` asks nothing if it cannot name the store, which must not count as a yes.
        let can_ask = Ask::IfPromptIsVisible.prompts() && session.describe_store().is_ok();
        if !has_agreed && !can_ask {
            return Ok(false);
        }
        self.confirm(session, Ask::IfPromptIsVisible.unless(has_agreed))?;
        Ok(true)
    }
}

/// Asks a question on the terminal, and fails unless the reply is yes.
pub(crate) fn confirm(question: &str) -> Result<()> {
    eprint!("{question} [y/N] ");
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    ensure!(
        matches!(&*reply.trim().to_lowercase(), "y" | "yes"),
        "cancelled; nothing was changed"
    );
    Ok(())
}

/// Returns a text such as `3 objects (12 B)`.
pub(crate) fn amount(count: u64, noun: &str, bytes: u64) -> String {
    format!("{} ({})", counted(count, noun), human(bytes))
}

/// Returns a text such as `1 day` or `2 days`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
