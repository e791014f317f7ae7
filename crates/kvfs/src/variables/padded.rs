//! Lets the flags of commands ignore white space around the values of their variables, as the
//! settings of a server do. Such white space is common in environment files and Kubernetes secrets.
//!
//! clap reads the variables itself, so a flag with such a value gets a parser that trims the value
//! and then calls the flag's own parser.

use std::ffi::OsStr;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;

use bootstrap::text;
use clap::builder::{TypedValueParser, ValueParser};
use clap::{Arg, Command, Error};

use crate::args::LogFormat;

/// The variables whose values can end with a prefix of object keys, in which white space counts.
const WITH_PREFIX: [&str; 3] = ["KVFS_MIRROR_FROM", "KVFS_MIRROR_TO", "KVFS_BACKUP_TARGET"];

/// Makes all flags of a command and its subcommands trim their variables.
pub fn trim_variables(command: Command) -> Command {
    command
        .mut_args(|flag| match trimming_parser(&flag, padded_value(&flag)) {
            Some(parser) => flag.value_parser(parser),
            None => flag,
        })
        .mut_subcommands(trim_variables)
}

/// Returns the value of a flag's variable, if it has white space around it that cannot be meant.
fn padded_value(flag: &Arg) -> Option<String> {
    let name = flag.get_env()?.to_str()?;
    let value = std::env::var(name).ok()?;
    let is_padded = text::trimmed_unless_path(&value) != value;
    (is_padded && !has_key_prefix(name, &value)).then_some(value)
}

fn has_key_prefix(name: &str, value: &str) -> bool {
    let from_bucket = match value.split_once("://") {
        Some(("s3", rest)) => rest,
        Some((_, rest)) => rest.split_once('/').map_or("", |(_, path)| path),
        None if name == "KVFS_MIRROR_FROM" => value,
        None => "",
    };
    WITH_PREFIX.contains(&name) && from_bucket.trim_end().trim_end_matches('/').contains('/')
}

/// Returns a parser of the flag's type that trims the value `padded`.
fn trimming_parser(flag: &Arg, padded: Option<String>) -> Option<ValueParser> {
    let padded = padded?;
    let types = [
        Trimming::<String>::around,
        Trimming::<PathBuf>::around,
        Trimming::<bool>::around,
        Trimming::<u32>::around,
        Trimming::<u64>::around,
        Trimming::<Duration>::around,
        Trimming::<LogFormat>::around,
    ];
    types.iter().find_map(|around| around(flag, &padded))
}

#[derive(Clone)]
struct Trimming<T> {
    own: ValueParser,
    padded: String,
    output: PhantomData<T>,
}

impl<T: Clone + Send + Sync + 'static> Trimming<T> {
    /// Wraps the parser of `flag`, if that returns a `T`.
    fn around(flag: &Arg, padded: &str) -> Option<ValueParser> {
        let own = flag.get_value_parser();
        (own.type_id() == std::any::TypeId::of::<T>()).then(|| {
            ValueParser::new(Self {
                own: own.clone(),
                padded: padded.into(),
                output: PhantomData,
            })
        })
    }
}

impl<T: Clone + Send + Sync + 'static> TypedValueParser for Trimming<T> {
    type Value = T;

    fn parse_ref(&self, _: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<T, Error> {
        let is_variable = value == self.padded.as_str();
        let value = if is_variable {
            OsStr::new(text::trimmed(&self.padded))
        } else {
            value
        };

        // A parser can only be called through a command.
        let id = flag.map_or_else(|| "value".into(), |flag| flag.get_id().clone());
        let only = Arg::new(id.clone()).value_parser(self.own.clone());
        let mut matches = Command::new("kvfs").arg(only).try_get_matches_from([
            OsStr::new("kvfs"),
            OsStr::new("--"),
            value,
        ])?;
        Ok(matches.remove_one(id.as_str()).expect("it has a value"))
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn check(command: &Command) {
        for flag in command.get_arguments() {
            let parser = trimming_parser(flag, Some("8 ".into()));
            assert!(flag.get_env().is_none() || parser.is_some(), "{flag:?}");
        }
        command.get_subcommands().for_each(check);
    }

    #[test]
    fn each_type_of_a_variable_can_be_trimmed() {
        check(&crate::args::Cli::command());
    }

    #[test]
    fn a_prefix_of_keys_keeps_its_white_space() {
        for (name, value, expected) in [
            ("KVFS_MIRROR_FROM", "docs ", false),
            ("KVFS_MIRROR_FROM", "docs/draft ", true),
            ("KVFS_MIRROR_TO", "https://b:9000/docs/ ", false),
            ("KVFS_BACKUP_TARGET", "https://b:9000/docs/a ", true),
            ("KVFS_BACKUP_TARGET", "/mnt/backup ", false),
            ("KVFS_VAULT_KEY_URL", "https://vault/v1/keys/a ", false),
        ] {
            assert_eq!(has_key_prefix(name, value), expected, "{name}={value}");
        }
    }
}
