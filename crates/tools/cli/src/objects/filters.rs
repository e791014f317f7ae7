//! The flags `--exclude` and `--include`. Their order matters, which derived arguments would lose.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};
use transfer::files::Filter;

pub(super) struct Filters(pub Filter);

impl Args for Filters {
    fn augment_args(command: Command) -> Command {
        let flag = |name| {
            Arg::new(name)
                .long(name)
                .value_name("PATTERN")
                .action(ArgAction::Append)
        };
        command
            .arg(
                flag("exclude")
                    .help("Do not copy or delete matching names, as in '*.log' or 'tmp/*'"),
            )
            .arg(flag("include").help("Include matching names despite an earlier --exclude"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Filters {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let invalid = |why: &str| Error::raw(ErrorKind::InvalidValue, format!("{why}\n"));
        let mut patterns = Vec::new();
        for name in ["exclude", "include"] {
            let positions = matches.indices_of(name).into_iter().flatten();
            let values = matches.get_many::<String>(name).into_iter().flatten();
            patterns.extend(
                positions
                    .zip(values)
                    .map(|(at, text)| (at, text, name == "include")),
            );
        }
        patterns.sort();
        if let Some((_, text, true)) = patterns.first() {
            eprintln!("warning: --include {text:?} needs an earlier --exclude, such as '*'");
        }

        let mut filter = Filter::default();
        for (_, text, includes) in patterns {
            filter.push(text, includes).map_err(|why| invalid(&why))?;
        }
        Ok(Self(filter))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
