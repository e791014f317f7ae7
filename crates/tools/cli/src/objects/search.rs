//! The flags with which `kvfs ls` selects objects by name, size, age, tags and metadata, and sorts
//! them.
//!
//! Commands that delete do not have these flags on purpose, because a mistaken filter would then
//! destroy data.

use anyhow::{Result, ensure};
use bootstrap::sizes;
use jiff::Timestamp;
use s3_wire::pattern::matches;
use transfer::files::Labels;
use unicode_normalization::UnicodeNormalization;

use super::attributes::{is_list, split_pair};
use super::ranking::{MAX_SORTED, Order};
use crate::errors::WrongUsage;
use crate::moment::{Moment, duration_unless_time};

/// The characters besides `*` that have a meaning in the patterns of other programs.
const SPECIAL: &str = "?[{|^$\\";

#[derive(clap::Args)]
#[group(multiple = true, requires = "target")]
pub(super) struct Search {
    /// Show only names that match, such as `'*.jpg'`. The only wildcard is `*`. A pattern with a
    /// slash is compared with the whole key, and any other with the part after the last slash.
    #[arg(long, value_name = "PATTERN")]
    name: Option<String>,
    /// Show only objects that are larger than this size, such as 100MiB.
    #[arg(long, value_name = "SIZE", value_parser = sizes::parse::<u64>)]
    larger: Option<u64>,
    /// Show only objects that are smaller than this size.
    #[arg(long, value_name = "SIZE", value_parser = sizes::parse::<u64>)]
    smaller: Option<u64>,
    /// Show only objects that are older than an age such as 30d, or a time such as 2026-12-24.
    #[arg(long, value_name = "AGE", value_parser = time_ms)]
    older_than: Option<u64>,
    /// Show only objects that are newer than this age or time.
    #[arg(long, value_name = "AGE", value_parser = time_ms)]
    newer_than: Option<u64>,
    /// Show only objects that have exactly this tag. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = tag, conflicts_with = "versions")]
    tag: Vec<Label>,
    /// Show only objects whose header x-amz-meta-NAME, or NAME such as content-type, has exactly
    /// this value. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = metadata, conflicts_with = "versions")]
    meta: Vec<Label>,
    /// Show the first 1000 objects in this order, and no folders. Equal values are ordered by key.
    #[arg(long, value_name = "ORDER", conflicts_with = "versions")]
    pub sort: Option<Order>,
    /// Show at most this many entries. With --sort, the maximum is 1000.
    #[arg(long, value_name = "COUNT", value_parser = limit)]
    pub limit: Option<u64>,
}

/// The name and the value of a tag, or of an item of user metadata.
type Label = (String, String);

/// Whether an object has the wanted tags and metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Match,
    Mismatch,
    /// The result depends on values that the caller may not read.
    Hidden,
}

impl Search {
    /// Fails if the flags contradict each other.
    pub fn check(&self) -> Result<()> {
        ensure!(
            self.sort.is_none() || self.limit.is_none_or(|limit| limit <= MAX_SORTED),
            WrongUsage(format!(
                "--sort shows at most {MAX_SORTED} objects. Choose a lower --limit"
            ))
        );
        for (flag, labels) in [("--tag", &self.tag), ("--meta", &self.meta)] {
            for (name, value) in labels {
                ensure!(
                    !labels
                        .iter()
                        .any(|other| other.0 == *name && other.1 != *value),
                    WrongUsage(format!(
                        "{flag} gives two values for {name:?}, but an object has only one, and all \
                         conditions must match. Run the command once for each value"
                    ))
                );
            }
        }
        Ok(())
    }

    /// Returns whether the listing must include tags and user metadata, which only S3 offers.
    pub fn needs_labels(&self) -> bool {
        !self.tag.is_empty() || !self.meta.is_empty()
    }

    /// Returns whether there is a condition on the name, the size or the age.
    pub fn has_simple_filter(&self) -> bool {
        let bounds = [self.larger, self.smaller, self.older_than, self.newer_than];
        self.name.is_some() || bounds.iter().any(Option::is_some)
    }

    /// Compares the tags and the metadata of an object with `--tag` and `--meta`.
    pub fn compare(&self, labels: &Labels) -> Verdict {
        let mut verdict = Verdict::Match;
        for (wanted, found) in [(&self.tag, &labels.tags), (&self.meta, &labels.metadata)] {
            match found {
                Some(found) if !wanted.iter().all(|label| has_label(found, label)) => {
                    return Verdict::Mismatch;
                }
                None if !wanted.is_empty() => verdict = Verdict::Hidden,
                _ => {}
            }
        }
        verdict
    }

    /// Returns a clause that explains [`Verdict::Hidden`].
    pub fn why_hidden(&self) -> String {
        let mut reasons = Vec::new();
        if !self.tag.is_empty() {
            reasons.push("tags are hidden without the permission s3:GetObjectTagging");
        }
        if !self.meta.is_empty() {
            reasons.push(
                "metadata is hidden without the permission s3:GetObject, and for an object that \
                 has SSE-C or is being replaced",
            );
        }
        reasons.join("; ")
    }

    /// Returns whether an entry meets the conditions on its name, size and age. A folder has
    /// neither a size nor a time, and a delete marker has no size, so they fail the conditions on
    /// those values.
    pub fn selects(&self, key: &str, bytes: Option<u64>, modified_ms: Option<u64>) -> bool {
        let has_name = |pattern: &str| {
            let last_part = key
                .trim_end_matches('/')
                .rsplit('/')
                .next()
                .unwrap_or_default();
            let name = if pattern.contains('/') {
                key
            } else {
                last_part
            };
            let nfc = |text: &str| text.nfc().collect::<String>();
            // An exact match counts too, because `*` can stand for a mark that NFC would combine
            // with the letter before it.
            matches(pattern, name) || matches(&nfc(pattern), &nfc(name))
        };
        let conditions = [
            self.name.as_deref().map(has_name),
            self.larger
                .map(|limit| bytes.is_some_and(|bytes| bytes > limit)),
            self.smaller
                .map(|limit| bytes.is_some_and(|bytes| bytes < limit)),
            self.older_than
                .map(|limit| modified_ms.is_some_and(|ms| ms < limit)),
            self.newer_than
                .map(|limit| modified_ms.is_some_and(|ms| ms >= limit)),
        ];
        !conditions.contains(&Some(false))
    }

    /// Returns a note for an empty result, if the user has probably meant a condition differently.
    pub fn note_on_no_match(&self, prefix: &str) -> Option<String> {
        self.note_on_wildcards(prefix)
            .or_else(|| self.note_on_labels())
    }

    /// Explains a value of `--tag` or `--meta` that `mc find` would take for a pattern, a list or
    /// an absent label.
    fn note_on_labels(&self) -> Option<String> {
        let mut values = self.tag.iter().chain(&self.meta).map(|label| &label.1);
        let is_pattern =
            |value: &str| value.contains(|found| found == '*' || SPECIAL.contains(found));
        let value = values.find(|value| value.is_empty() || is_pattern(value) || is_list(value))?;
        Some(format!(
            "nothing was found with exactly the value {value:?}. --tag and --meta take no patterns \
             and no lists. For several conditions, repeat the option"
        ))
    }

    /// Explains a character such as `?` or `[` in `--name` or `prefix`, which is no wildcard here.
    fn note_on_wildcards(&self, prefix: &str) -> Option<String> {
        let mut characters = self
            .name
            .iter()
            .flat_map(|name| name.chars())
            .chain(prefix.chars());
        let literal = characters.find(|character| SPECIAL.contains(*character))?;
        Some(format!(
            "nothing was found. `{literal}` is an ordinary character here, and the only wildcard \
             is `*` in --name. To search for several patterns, run the command once for each"
        ))
    }
}

/// Returns whether one of `labels` reads like `wanted` in the form `NAME=VALUE`. The name of a tag
/// can contain `=` too, so an argument does not show where the name ends.
fn has_label(labels: &[Label], wanted: &Label) -> bool {
    let text = |(name, value): &Label| format!("{name}={value}");
    let wanted = text(wanted);
    labels.iter().any(|label| text(label) == wanted)
}

fn tag(text: &str) -> Result<Label, &'static str> {
    let (name, value) = split_pair(text)?;
    if name.is_empty() {
        return Err("the name before `=` is missing");
    }
    Ok((name, value))
}

/// Parses `NAME=VALUE`. The name is that of a header, so its case does not matter.
fn metadata(text: &str) -> Result<Label, &'static str> {
    let (header, value) = tag(text)?;
    let header = header.to_ascii_lowercase();
    let name = header.strip_prefix("x-amz-meta-").unwrap_or(&header);
    let is_listed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.bytes().all(is_listed) {
        return Err("a listing shows only names that consist of a-z, 0-9, `-`, `_` and `.`");
    }
    Ok((name.into(), value))
}

fn limit(text: &str) -> Result<u64, &'static str> {
    let count = text.parse().ok().filter(|count| *count > 0);
    count.ok_or("expected a whole number of at least 1")
}

/// Converts an age or a time to Unix milliseconds.
fn time_ms(text: &str) -> Result<u64, String> {
    let now = Timestamp::now();
    if let Some(age) = duration_unless_time(text)? {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        return Ok(now.as_millisecond().cast_unsigned().saturating_sub(age_ms));
    }
    match Moment::parse(text, &now.to_string()) {
        Ok(moment) => Ok(moment.ms),
        Err(error) => Err(format!("{error}; an age such as 30d works too")),
    }
}
