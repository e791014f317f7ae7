//! Reads the files in which stores hand out an access key, and in which applications keep it.
//!
//! | Form | Example | Reader |
//! |---|---|---|
//! | JSON of kvfs, AWS or MinIO | `{"id": "…", "secret": "…"}` | serde_json |
//! | profiles of AWS or rclone | `secret_access_key = …` below `[NAME]` | rust-ini |
//! | CSV of AWS | the header `Access key ID,Secret access key`, and one row | csv |
//! | the output of `kvfs user add` | `secret access key: …` | rust-ini, or serde_json for a Secret |
//! | variables | `export AWS_SECRET_ACCESS_KEY='…'` | shlex |
//! | one line | `ID:SECRET` | |
//!
//! A wrong secret can replace a working one, and lock an application out. So [`values`] refuses
//! what the usual readers of a form would understand differently, such as a comment after a value.
//! Errors name lines, and never contain any text of the file.

mod values;

use std::collections::BTreeMap;

use ini::{Ini, ParseOption};
use serde::Deserialize;

/// The prefix of the variables of AWS.
pub(crate) const AWS: &str = "aws";

/// The prefix of the variables with which `kvfs` commands sign in.
pub(crate) const KVFS: &str = "kvfs";

/// An access key in a file. It does not implement `Debug`, so that the secret stays out of logs.
pub(crate) struct Key {
    pub id: String,
    pub secret: String,
    /// Only temporary credentials have one.
    pub session_token: Option<String>,
    /// The number of the line with the id, counted from 1.
    pub line: usize,
    /// Whether later profiles of the file have other keys.
    pub has_alternatives: bool,
}

/// Why a file is refused. The numbers are those of lines, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("line {0} {1}")]
    Line(usize, Flaw),
    #[error("lines {0} and {1} have different values; keep only the key that you mean")]
    Conflict(usize, usize),
}

/// What is wrong with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Flaw {
    #[error(
        "has a comment after its value; move the comment, or use the form NAME='VALUE' if it \
         belongs to the value"
    )]
    Comment,
    #[error(
        "refers to a variable or a command; write the value itself, or use the form NAME='VALUE' \
         if this text is the value"
    )]
    Expansion,
    #[error(
        "has a quote, a space or a special character with an unclear meaning; remove it, or use \
         the form NAME='VALUE' if it belongs to the value"
    )]
    Unclear,
    #[error("does not have the form NAME=VALUE")]
    Assignment,
    #[error("is not valid JSON, or repeats a part of the key")]
    Json,
    #[error("does not have the columns of the header")]
    Columns,
    #[error("has only a part of an access key; expected both its id and its secret")]
    Incomplete,
}

type Result<T> = std::result::Result<T, Problem>;

/// The number and the trimmed text of a line.
type Line<'a> = (usize, &'a str);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Id,
    Secret,
    SessionToken,
}

/// The parts of a key that a file or a profile has named so far, with the numbers of their lines.
#[derive(Default)]
struct Parts(BTreeMap<Part, (usize, String)>);

/// The fields of a key in JSON.
#[derive(Deserialize)]
struct Document {
    /// `aws iam create-access-key` wraps the key in another object.
    #[serde(rename = "AccessKey")]
    wrapped: Option<Box<Document>>,
    #[serde(
        alias = "accessKey",
        alias = "AccessKeyId",
        alias = "AWS_ACCESS_KEY_ID"
    )]
    id: Option<String>,
    #[serde(
        alias = "secretKey",
        alias = "SecretAccessKey",
        alias = "AWS_SECRET_ACCESS_KEY"
    )]
    secret: Option<String>,
    #[serde(
        rename = "sessionToken",
        alias = "SessionToken",
        alias = "AWS_SESSION_TOKEN"
    )]
    session_token: Option<String>,
}

/// Returns the access key in a file, or `None` if the file has none of the forms. Of variables,
/// those with the first of the `prefixes` that occurs in the file count.
pub(crate) fn parse(text: &str, prefixes: &[&str]) -> Result<Option<Key>> {
    let lines = lines(text);
    let Some(&(number, first)) = lines.first() else {
        return Ok(None);
    };
    let has_variables = |prefix: &&&str| {
        let mut names = lines.iter().filter_map(|(_, line)| assignment(line));
        names.any(|(name, _)| Part::of_variable(name, prefix).is_some())
    };

    if first.starts_with('{') {
        in_json(text, number)
    } else if first.starts_with('[') {
        in_profiles(&lines)
    } else if let Some(columns) = header(first) {
        in_table(&columns, &lines[1..])
    } else if first == "apiVersion: v1" {
        in_printed_secret(&lines)
    } else if lines.iter().any(|(_, line)| is_printed(line)) {
        in_printed_text(&lines)
    } else if let Some(prefix) = prefixes.iter().find(has_variables) {
        in_variables(&lines, prefix)
    } else {
        in_one_line(&lines)
    }
}

/// Returns the value that a line `export NAME=VALUE` gives to a variable.
pub(crate) fn exported(text: &str, name: &str) -> Result<Option<String>> {
    let mut parts = Parts::default();
    for (number, line) in lines(text) {
        if let Some((_, value)) = assignment(line).filter(|(found, _)| *found == name) {
            parts.set(Part::Secret, number, values::shell_word(value))?;
        }
    }
    Ok(parts.0.remove(&Part::Secret).map(|(_, value)| value))
}

/// Returns the lines, except for comments, empty lines and the empty rows of a table.
fn lines(text: &str) -> Vec<Line<'_>> {
    // Files that were joined with `cat` can have a byte order mark at the start of any line.
    let all = text.lines().flat_map(|line| line.split('\r'));
    let all = (1..).zip(all.map(bootstrap::text::trimmed));
    all.filter(|(_, line)| !line.trim_matches(',').is_empty() && !line.starts_with(['#', ';']))
        .collect()
}

fn in_json(text: &str, number: usize) -> Result<Option<Key>> {
    let outer: Document =
        serde_json::from_str(text).map_err(|error| Problem::Line(error.line(), Flaw::Json))?;
    let document = outer.wrapped.as_deref().unwrap_or(&outer);
    let mut parts = Parts::default();
    for (part, value) in [
        (Part::Id, &document.id),
        (Part::Secret, &document.secret),
        (Part::SessionToken, &document.session_token),
    ] {
        parts.set(part, number, Ok(value.clone().unwrap_or_default()))?;
    }
    parts.finish()
}

/// Returns the first key. The later profiles are not used, so their flaws do not matter.
fn in_profiles(lines: &[Line<'_>]) -> Result<Option<Key>> {
    let mut profiles: Vec<(&str, Vec<Line<'_>>)> = Vec::new();
    for section in lines.chunk_by(|_, (_, next)| !next.starts_with('[')) {
        let (name, entries) = (section[0].1, &section[1..]);
        match profiles.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => known.extend(entries),
            None => profiles.push((name, entries.to_vec())),
        }
    }

    let mut keys = profiles
        .iter()
        .filter_map(|(_, entries)| in_entries(entries).transpose());
    let Some(mut key) = keys.next().transpose()? else {
        return Ok(None);
    };
    let is_same = |other: Key| other.id == key.id && other.secret == key.secret;
    key.has_alternatives = !keys.all(|other| other.is_ok_and(is_same));
    Ok(Some(key))
}

/// Reads lines of the forms `NAME = VALUE` and `NAME: VALUE`, and ignores other names.
fn in_entries(lines: &[Line<'_>]) -> Result<Option<Key>> {
    let mut parts = Parts::default();
    // Parse one line at a time, because rust-ini does not say in which line a value is.
    for &(number, line) in lines {
        let literally = ParseOption {
            enabled_quote: false,
            enabled_escape: false,
            ..ParseOption::default()
        };
        let parsed = Ini::load_from_str_opt(line, literally);
        let parsed = parsed.map_err(|_| Problem::Line(number, Flaw::Assignment))?;
        for (name, value) in parsed.iter().flat_map(|(_, entries)| entries.iter()) {
            if let Some(part) = Part::named(name) {
                parts.set(part, number, values::literal(value, line))?;
            }
        }
    }
    parts.finish()
}

/// Returns the part in each column, if the line is the header of a table with a key.
fn header(line: &str) -> Option<Vec<Option<Part>>> {
    let columns = Vec::from_iter(cells(line)?.iter().map(Part::named));
    (columns.contains(&Some(Part::Id)) && columns.contains(&Some(Part::Secret))).then_some(columns)
}

fn cells(line: &str) -> Option<csv::StringRecord> {
    let mut options = csv::ReaderBuilder::new();
    let options = options.has_headers(false).trim(csv::Trim::All);
    // The reader would silently close a quote at the end of the line.
    let is_closed = line.matches('"').count().is_multiple_of(2);
    let record = options.from_reader(line.as_bytes()).into_records().next()?;
    record.ok().filter(|_| is_closed)
}

fn in_table(columns: &[Option<Part>], rows: &[Line<'_>]) -> Result<Option<Key>> {
    let mut parts = Parts::default();
    for &(number, row) in rows {
        let cells = cells(row).filter(|cells| cells.len() == columns.len());
        let cells = cells.ok_or(Problem::Line(number, Flaw::Columns))?;
        for (part, cell) in columns.iter().zip(&cells) {
            match part {
                Some(Part::Id | Part::Secret) if cell.is_empty() => {
                    return Err(Problem::Line(number, Flaw::Incomplete));
                }
                Some(part) => parts.set(*part, number, values::literal(cell, cell))?,
                None => {}
            }
        }
    }
    parts.finish()
}

/// Reads a Secret exactly as `--format kubernetes` prints it, with its values as JSON strings.
fn in_printed_secret(lines: &[Line<'_>]) -> Result<Option<Key>> {
    let [
        _,
        (_, "kind: Secret"),
        (_, "metadata:"),
        _,
        (_, "stringData:"),
        entries @ ..,
    ] = lines
    else {
        return Ok(None);
    };
    let mut parts = Parts::default();
    for &(number, line) in entries {
        let (name, value) = line.split_once(':').unwrap_or_default();
        let Ok(value) = serde_json::from_str::<String>(value) else {
            return Ok(None);
        };
        if let Some(part) = Part::of_variable(name, AWS) {
            parts.set(part, number, Ok(value))?;
        }
    }
    parts.finish()
}

fn is_printed(line: &str) -> bool {
    line.starts_with("access key id:") || line.starts_with("secret access key:")
}

/// Reads the text of `kvfs user add`, which has further sentences around the key.
fn in_printed_text(lines: &[Line<'_>]) -> Result<Option<Key>> {
    let printed = lines.iter().copied().filter(|(_, line)| is_printed(line));
    in_entries(&Vec::from_iter(printed))
}

/// Returns the name and the raw value in a line `NAME=VALUE` or `export NAME=VALUE`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (left, value) = line.split_once('=')?;
    let (&["export", name] | &[name]) = &Vec::from_iter(left.split_whitespace())[..] else {
        return None;
    };
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    is_name.then_some((name, value))
}

fn in_variables(lines: &[Line<'_>], prefix: &str) -> Result<Option<Key>> {
    let mut parts = Parts::default();
    for &(number, line) in lines {
        let unset = line.strip_prefix("unset ").map(|name| (name, ""));
        let found = unset.or_else(|| assignment(line));
        let (name, value) = found.ok_or(Problem::Line(number, Flaw::Assignment))?;
        if let Some(part) = Part::of_variable(name, prefix) {
            parts.set(part, number, values::shell_word(value))?;
        }
    }
    parts.finish()
}

fn in_one_line(lines: &[Line<'_>]) -> Result<Option<Key>> {
    let &[(number, line)] = lines else {
        return Ok(None);
    };
    let [id, secret] = Vec::from_iter(line.split(':'))[..] else {
        return Ok(None);
    };
    // Settings, URLs and paths have a colon too. In an id, `=` can only be the padding of base64.
    let is_setting = id.trim_end_matches('=').contains(['=', ' ', '\t'])
        || Part::named(id).is_some()
        || secret.starts_with(char::is_whitespace);
    if is_setting || secret.starts_with("//") || secret.starts_with('\\') {
        return Ok(None);
    }
    let mut parts = Parts::default();
    parts.set(Part::Id, number, values::literal(id, line))?;
    parts.set(Part::Secret, number, values::literal(secret, line))?;
    parts.finish()
}

impl Part {
    /// Returns the part that a column or an entry of a profile names.
    fn named(name: &str) -> Option<Self> {
        Self::of_variable(name, AWS).or_else(|| Self::of_variable(name, ""))
    }

    /// Returns the part whose name follows `prefix`, in any case and with any word separators.
    fn of_variable(name: &str, prefix: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace(['_', ' '], "");
        match name.strip_prefix(prefix)? {
            "accesskeyid" => Some(Self::Id),
            "secretaccesskey" => Some(Self::Secret),
            "sessiontoken" => Some(Self::SessionToken),
            _ => None,
        }
    }
}

impl Parts {
    /// Records a value, unless it contradicts an earlier one. An empty value unsets the part.
    fn set(&mut self, part: Part, number: usize, value: values::Value) -> Result<()> {
        let value = value.map_err(|flaw| Problem::Line(number, flaw))?;
        if value.is_empty() {
            self.0.remove(&part);
            return Ok(());
        }
        let (first, known) = self
            .0
            .entry(part)
            .or_insert_with(|| (number, value.clone()));
        if *known == value {
            Ok(())
        } else {
            Err(Problem::Conflict(*first, number))
        }
    }

    fn finish(mut self) -> Result<Option<Key>> {
        match [Part::Id, Part::Secret, Part::SessionToken].map(|part| self.0.remove(&part)) {
            [Some((line, id)), Some((_, secret)), token] => Ok(Some(Key {
                id,
                secret,
                session_token: token.map(|(_, token)| token),
                line,
                has_alternatives: false,
            })),
            [Some((line, _)), None, _] | [None, Some((line, _)), _] => {
                Err(Problem::Line(line, Flaw::Incomplete))
            }
            [None, None, _] => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests;
