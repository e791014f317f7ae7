//! The flags `--exclude` and `--include`. They are parsed by hand, because their order matters and
//! clap's derive macro would lose it.

use std::path::Path;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};
use transfer::files::Filter;

pub(super) struct Filters {
    pub filter: Filter,
    /// The advice to show if the shell seems to have expanded a pattern, so that its further
    /// matches became paths to copy.
    pub expansion: Option<String>,
}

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
            patterns.extend(values(matches, name).map(|(at, text)| (at, text, name == "include")));
        }
        patterns.sort();
        let paths: Vec<_> = values(matches, "source")
            .chain(values(matches, "destination"))
            .collect();
        let expansion = patterns
            .iter()
            .find_map(|(at, text, _)| find_expansion(*at, text, &paths));

        let mut filter = Filter::default();
        for (_, text, includes) in patterns {
            filter.push(text, includes).map_err(|why| invalid(&why))?;
        }
        Ok(Self { filter, expansion })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Returns the values of an argument, with their positions in the command line.
fn values<'a>(matches: &'a ArgMatches, name: &str) -> impl Iterator<Item = (usize, &'a String)> {
    let positions = matches.indices_of(name).into_iter().flatten();
    positions.zip(matches.get_many::<String>(name).into_iter().flatten())
}

/// Detects a pattern that the shell has expanded: the pattern is the name of a local file, and a
/// similar name follows it as a path.
fn find_expansion(at: usize, pattern: &str, paths: &[(usize, &String)]) -> Option<String> {
    let nth = paths.iter().position(|path| path.0 == at + 1)?;
    let next = paths[nth].1;
    let [one, other] = [pattern, next.as_str()].map(Path::new);
    let has_same_start = pattern
        .get(..3)
        .is_some_and(|start| next.starts_with(start));
    let are_alike = (pattern.contains('/') || has_same_start) && one.parent() == other.parent()
        || one.extension().is_some() && one.extension() == other.extension();
    // A shell's expansion is sorted, so the two names must be in order. Most locales sort by
    // letters and digits first, so accept that order too.
    let letters = |name: &str| {
        name.to_lowercase()
            .replace(|ch: char| !ch.is_alphanumeric(), "")
    };
    let is_sorted = pattern < next.as_str() || letters(pattern) <= letters(next);
    let is_expanded = is_sorted
        && (nth >= 2 || are_alike)
        && [one, other]
            .iter()
            .all(|path| path.symlink_metadata().is_ok())
        && paths.iter().all(|path| path.1 != pattern);
    is_expanded.then(|| {
        format!(
            "the shell seems to have expanded a pattern to `{pattern} {next}`, so {next} is taken \
             for a source or the destination; put the pattern in quotes, and after the paths"
        )
    })
}
