//! Parses the files in which stores hand out an access key, and in which applications keep it.
//!
//! | Form | Example |
//! |---|---|
//! | one line | `ID:SECRET` |
//! | variables for a shell, systemd or Docker | `export AWS_SECRET_ACCESS_KEY='…'` |
//! | profiles of AWS or rclone | `secret_access_key = …` below `[NAME]` |
//! | the text that kvfs prints, or YAML | `secret access key: …` |
//! | JSON of kvfs, AWS or MinIO | `{"id": "…", "secret": "…"}` |
//! | CSV of AWS | the header `Access key ID,Secret access key`, and one row |
//!
//! A wrong secret can replace a working one, and lock an application out. So the parser never
//! guesses: it refuses what the usual readers of a form would understand differently, such as a
//! comment after a value. Its errors name lines, and never contain any text of the file.

mod values;

use std::fmt;

use serde_json::Value;

use self::values::Syntax;

/// An access key in a file. It does not implement `Debug`, so that the secret stays out of logs.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_docs)]
pub struct Key {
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs)]
pub enum Problem {
    Line(usize, Flaw),
    Conflict(usize, usize),
}

/// What is wrong with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs)]
pub enum Flaw {
    Comment,
    Expansion,
    Backslash,
    Quote,
    UnexpectedQuotes,
    Remainder,
    NotText,
    Base64,
    Assignment,
    Json,
    Columns,
    Incomplete,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number, flaw) => write!(f, "line {number} {}", flaw.describe()),
            Self::Conflict(first, last) => write!(
                f,
                "lines {first} and {last} have different values; keep only the key that you mean"
            ),
        }
    }
}

impl std::error::Error for Problem {}

impl Flaw {
    fn describe(self) -> &'static str {
        match self {
            Self::Comment => {
                "has a comment after its value; move the comment, or use the form NAME='VALUE' if \
                 it belongs to the value"
            }
            Self::Expansion => {
                "refers to a variable or a command; write the value itself, or use the form \
                 NAME='VALUE' if this text is the value"
            }
            Self::Backslash => {
                "has a backslash with an unclear meaning; put the value in single quotes"
            }
            Self::Quote => "has a quote that is not closed, or a typographic one",
            Self::UnexpectedQuotes => {
                "has a quote before a value; remove the quotes, or use JSON for special characters"
            }
            Self::Remainder => "has further text after its value",
            Self::NotText => "has a control character, or bytes that are not UTF-8",
            Self::Base64 => "has a value in base64; decode it, or use a Secret with `stringData`",
            Self::Assignment => "cannot be understood; expected NAME=VALUE or export NAME=VALUE",
            Self::Json => "is not valid JSON",
            Self::Columns => "does not have the columns of the header",
            Self::Incomplete => {
                "has only a part of an access key; expected both its id and its secret"
            }
        }
    }
}

type Result<T> = std::result::Result<T, Problem>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Id,
    Secret,
    SessionToken,
}

/// A value with the number of its line.
type Located = (usize, String);

/// The parts of a key that a file or one of its profiles has named so far.
#[derive(Default)]
struct Parts([Option<Located>; 3]);

/// Returns the access key in a file, if it has one. Of several named profiles, the first counts.
pub fn parse(text: &str) -> Result<Option<Key>> {
    if text.trim_start().starts_with('{') {
        return in_json(text);
    }
    let lines = lines(text);
    if let Some(key) = in_table(&lines)? {
        return Ok(Some(key));
    }
    match in_assignments(&lines)? {
        Some(key) => Ok(Some(key)),
        None => in_pairs(&lines),
    }
}

/// Returns the value that a line `export NAME=VALUE` gives to a variable.
pub fn exported(text: &str, name: &str) -> Result<Option<String>> {
    let mut known = None;
    for (number, line) in lines(text) {
        let assignment = without_export(line).and_then(|rest| rest.split_once('='));
        if let Some((_, value)) = assignment.filter(|(left, _)| left.trim() == name) {
            assign(&mut known, number, read(number, value, Syntax::Shell)?)?;
        }
    }
    Ok(known.map(|(_, value)| value))
}

/// Returns the trimmed lines with their numbers, except for empty lines and comments.
fn lines(text: &str) -> Vec<(usize, &str)> {
    // Files that were joined with `cat` can have a byte order mark at the start of any line.
    let all = text.lines().flat_map(|line| line.split('\r'));
    let all = (1..).zip(all.map(bootstrap::text::trimmed));
    all.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']))
        .collect()
}

/// Reads one or more JSON documents.
fn in_json(text: &str) -> Result<Option<Key>> {
    let mut parts = Parts::default();
    let mut documents = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    let mut newlines = text.match_indices('\n').peekable();
    let mut number = 1;
    loop {
        let start = text.len() - text[documents.byte_offset()..].trim_start().len();
        while newlines.next_if(|(at, _)| *at < start).is_some() {
            number += 1;
        }
        let Some(document) = documents.next() else {
            return parts.finish();
        };
        let document = document.map_err(|error| Problem::Line(error.line(), Flaw::Json))?;

        // `aws iam create-access-key` wraps the key in another object.
        let fields = document.get("AccessKey").unwrap_or(&document).as_object();
        for (name, value) in fields.into_iter().flatten() {
            let part = match name.as_str() {
                "id" | "accessKey" => Some(Part::Id),
                "secret" | "secretKey" => Some(Part::Secret),
                other => Part::named(other),
            };
            if let Some((part, value)) = part.zip(value.as_str()) {
                parts.set(part, number, value.into())?;
            }
        }
    }
}

/// Reads the rows below a header that names the columns of the id and the secret.
fn in_table(lines: &[(usize, &str)]) -> Result<Option<Key>> {
    let as_header = |line: &str, separator: char| {
        let names = values::cells(line, separator).ok()?;
        let columns = Vec::from_iter(names.iter().map(|name| Part::named(name)));
        let is_header = columns.contains(&Some(Part::Id)) && columns.contains(&Some(Part::Secret));
        is_header.then_some((separator, columns))
    };
    // Spreadsheets save with the separator of their locale.
    let find_header = |line| {
        [',', ';', '\t']
            .into_iter()
            .find_map(|separator| as_header(line, separator))
    };
    let mut rows = lines.iter();
    let Some((separator, columns)) = rows.find_map(|(_, line)| find_header(line)) else {
        return Ok(None);
    };

    let mut parts = Parts::default();
    for &(number, line) in rows.filter(|(_, line)| find_header(line).is_none()) {
        let refuse = |flaw| Problem::Line(number, flaw);
        let cells = values::cells(line, separator).map_err(refuse)?;
        if cells.iter().all(String::is_empty) {
            continue;
        }
        if cells.len() != columns.len() {
            return Err(refuse(Flaw::Columns));
        }
        for (part, cell) in columns.iter().zip(cells) {
            match part {
                Some(Part::Id | Part::Secret) if cell.is_empty() => {
                    return Err(refuse(Flaw::Incomplete));
                }
                Some(part) => parts.set(*part, number, values::verbatim(cell).map_err(refuse)?)?,
                None => {}
            }
        }
    }
    parts.finish()
}

/// Reads the lines of the forms `NAME=VALUE` and `NAME: VALUE`, and ignores other names.
fn in_assignments(lines: &[(usize, &str)]) -> Result<Option<Key>> {
    let has = |wanted: &str| lines.iter().any(|(_, line)| *line == wanted);
    let is_base64 = has("kind: Secret") && has("data:") && !has("stringData:");

    // The first entry is for the lines above all profiles.
    let mut profiles = vec![(None, Parts::default())];
    let mut current = 0;
    let mut has_unreadable_profile = false;
    for &(number, line) in lines {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let known = profiles.iter().position(|(known, _)| *known == Some(name));
            current = known.unwrap_or(profiles.len());
            profiles.extend(known.is_none().then(|| (Some(name), Parts::default())));
            continue;
        }
        let Some((part, value, syntax)) = assignment(line, current > 0) else {
            if is_foreign_assignment(line) {
                return Err(Problem::Line(number, Flaw::Assignment));
            }
            continue;
        };
        if is_base64 {
            return Err(Problem::Line(number, Flaw::Base64));
        }
        let stored = read(number, value, syntax)
            .and_then(|value| profiles[current].1.set(part, number, value));
        // A flaw does not matter in a profile that follows the first key, because it is not used.
        let mut earlier = profiles[..current].iter().skip(1);
        if stored.is_err() && earlier.any(|(_, parts)| parts.has_key()) {
            has_unreadable_profile = true;
        } else {
            stored?;
        }
    }

    // Profiles after the first key may be incomplete, because they are not used.
    let mut profiles = profiles.into_iter();
    while let Some((name, parts)) = profiles.next() {
        let Some(mut key) = parts.finish()? else {
            continue;
        };
        let mut others = profiles.filter_map(|(_, parts)| parts.finish().ok()?);
        let other = others.find(|other| (&other.id, &other.secret) != (&key.id, &key.secret));
        if let (Some(other), None) = (&other, name) {
            return Err(Problem::Conflict(key.line, other.line));
        }
        key.has_alternatives = other.is_some() || has_unreadable_profile;
        return Ok(Some(key));
    }
    Ok(None)
}

/// Splits a line that names a part of a key.
fn assignment(line: &str, is_in_profile: bool) -> Option<(Part, &str, Syntax)> {
    let exported = without_export(line);
    let line = exported.unwrap_or(line);
    let (name, value) = line.split_once([':', '='])?;
    let syntax = if exported.is_some() {
        Syntax::Shell
    } else if line[name.len()..].starts_with(':') {
        Syntax::Yaml
    } else if is_in_profile {
        Syntax::Literal
    } else {
        Syntax::Variable
    };
    Some((Part::named(name)?, value, syntax))
}

fn without_export(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("export")?;
    rest.starts_with([' ', '\t']).then_some(rest)
}

/// Returns whether a line sets a part of a key in an unknown syntax, such as `$Env:NAME=VALUE`.
fn is_foreign_assignment(line: &str) -> bool {
    let left = line.split_once('=').map(|(left, _)| left.trim_end());
    let name = left.and_then(|left| left.rsplit([' ', '\t', ':']).next());
    name.is_some_and(|name| name.starts_with("AWS_") && Part::named(name).is_some())
}

/// Reads a file whose lines all have the form `ID:SECRET`.
fn in_pairs(lines: &[(usize, &str)]) -> Result<Option<Key>> {
    let mut parts = Parts::default();
    for &(number, line) in lines {
        let line = values::unquoted(line).unwrap_or(line);
        // In an id, `=` is the padding of base64. Anywhere else, it belongs to an assignment.
        let pair = line.split_once(':').filter(|(id, secret)| {
            !id.trim_end_matches('=')
                .contains(['=', ' ', '\t', '"', '\''])
                && !secret.starts_with(char::is_whitespace)
        });
        let Some((id, secret)) = pair else {
            return Ok(None);
        };
        let refuse = |flaw| Problem::Line(number, flaw);
        for (part, text) in [(Part::Id, id), (Part::Secret, secret)] {
            let value = values::plain(text).and_then(values::verbatim);
            parts.set(part, number, value.map_err(refuse)?)?;
        }
    }
    parts.finish()
}

fn read(number: usize, value: &str, syntax: Syntax) -> Result<String> {
    values::read(value, syntax).map_err(|flaw| Problem::Line(number, flaw))
}

/// Records a value, unless it contradicts an earlier one. An empty value unsets the variable.
fn assign(known: &mut Option<Located>, number: usize, value: String) -> Result<()> {
    if value.contains(|found: char| found.is_control() || found == char::REPLACEMENT_CHARACTER) {
        return Err(Problem::Line(number, Flaw::NotText));
    }
    match known {
        _ if value.is_empty() => *known = None,
        Some((first, old)) if *old != value => return Err(Problem::Conflict(*first, number)),
        Some(_) => {}
        None => *known = Some((number, value)),
    }
    Ok(())
}

impl Part {
    /// Returns the part with this name, in any case and with any separators between its words.
    fn named(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace(['_', ' ', '\t'], "");
        match name.strip_prefix("aws").unwrap_or(&name) {
            "accesskeyid" => Some(Self::Id),
            "secretaccesskey" => Some(Self::Secret),
            // A plain `SECRET_KEY` or `SESSION_TOKEN` often belongs to the application itself.
            _ if name == "awssecretkey" => Some(Self::Secret),
            _ if name == "awssessiontoken" => Some(Self::SessionToken),
            _ => None,
        }
    }
}

impl Parts {
    fn set(&mut self, part: Part, number: usize, value: String) -> Result<()> {
        assign(&mut self.0[part as usize], number, value)
    }

    fn has_key(&self) -> bool {
        matches!(self.0, [Some(_), Some(_), _])
    }

    fn finish(self) -> Result<Option<Key>> {
        match self.0 {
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
