//! Texts of a policy with wildcards and variables.
//!
//! `*` stands for any text, `?` for one character, and `${aws:username}` for a value of the
//! request. `${aws:username, 'nobody'}` has a default, and `${*}`, `${?}` and `${$}` are these
//! characters themselves. The value of a variable is literal text, even if it contains `*`.

use admin_api::buckets::summary::Reach;
use s3_wire::error::Result;
use s3_wire::pattern;

use super::malformed;
use crate::access::{Budget, Values};

/// A resource, an action, or an expected value of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Template {
    text: String,
    /// The number of `*` in the text.
    stars: usize,
    /// The parsed text. `None` in the usual case of a pattern in which only `*` is special.
    pieces: Option<Vec<Piece>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    AnyText,
    OneCharacter,
    Variable {
        key: String,
        default: Option<String>,
    },
}

/// The part of a pattern between two `*`, split at each `?` into literal texts.
type Segment = Vec<String>;

impl Template {
    /// Parses a text. Without `has_wildcards`, `*` and `?` are ordinary characters. `key_of`
    /// returns the usual spelling of a variable, if requests can have it.
    pub fn parse(
        text: &str,
        has_wildcards: bool,
        key_of: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self> {
        let mut template = Self {
            text: text.into(),
            stars: text.matches('*').count(),
            pieces: None,
        };
        if has_wildcards && !text.contains('?') && !text.contains("${") {
            return Ok(template);
        }

        let (mut pieces, mut rest) = (Vec::new(), text);
        while let Some(next) = rest.chars().next() {
            if let Some(open) = rest.strip_prefix("${") {
                let unclosed = || malformed(format!("a variable in {text} has no closing brace"));
                let (inner, behind) = open.split_once('}').ok_or_else(unclosed)?;
                pieces.push(variable(inner, key_of)?);
                rest = behind;
                continue;
            }
            match (next, pieces.last_mut()) {
                ('*', _) if has_wildcards => pieces.push(Piece::AnyText),
                ('?', _) if has_wildcards => pieces.push(Piece::OneCharacter),
                (_, Some(Piece::Text(last))) => last.push(next),
                _ => pieces.push(Piece::Text(next.into())),
            }
            rest = &rest[next.len_utf8()..];
        }
        template.pieces = Some(pieces);
        Ok(template)
    }

    /// Returns the pattern as its author has written it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether the pattern matches only its own text.
    pub fn is_exact(&self) -> bool {
        match &self.pieces {
            None => self.stars == 0,
            Some(_) => self.special_pieces() == 0 && !self.text.contains("${"),
        }
    }

    /// Returns the number of wildcards and variables, or 0 if only `*` is special in the pattern.
    pub fn special_pieces(&self) -> usize {
        let pieces = self.pieces.iter().flatten();
        pieces
            .filter(|piece| !matches!(piece, Piece::Text(_)))
            .count()
    }

    /// Returns a pattern with only `*` that matches at least the same texts.
    pub fn widened(&self) -> String {
        let Some(pieces) = &self.pieces else {
            return self.text.clone();
        };
        let widened = pieces.iter().map(|piece| match piece {
            Piece::Text(text) => text,
            _ => "*",
        });
        widened.collect()
    }

    /// Returns whether `text` matches. `None` if the request lacks a variable. The result means
    /// nothing once `budget`, the request's limit on matching work, is spent.
    pub fn matches(&self, text: &str, values: Values<'_>, budget: &Budget) -> Option<bool> {
        if !budget.spend(self.steps(text)) {
            return Some(false);
        }
        if self.pieces.is_none() {
            return Some(pattern::matches(&self.text, text));
        }
        let segments = self.segments(values)?;
        let (first, others) = segments.split_first()?;
        let Some((last, middle)) = others.split_last() else {
            return Some(strip(first, text) == Some(""));
        };

        // Match greedily: the earliest match of each segment leaves the most text for the later
        // segments.
        let rest = middle.iter().fold(strip(first, text), |rest, segment| {
            find(segment, rest?, budget)
        });
        Some(rest.is_some_and(|rest| is_at_end(last, rest)))
    }

    /// Returns the keys of its variables.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.pieces
            .iter()
            .flatten()
            .filter_map(|piece| match piece {
                Piece::Variable { key, .. } => Some(key.as_str()),
                _ => None,
            })
    }

    /// Calls `judge` with the values of the request's variables, and returns its result.
    ///
    /// A variable can have several values, as `${jwt:groups}` does. If a match restricts access,
    /// each value is tried, and the greatest result counts, so that a `Deny` covers all groups.
    /// If a match grants access, only the first value counts.
    pub fn judge_values<T: Ord>(
        &self,
        restricts_access: bool,
        values: Values<'_>,
        budget: &Budget,
        judge: &dyn Fn(Values<'_>) -> T,
    ) -> T {
        let keys = self.variables().filter(|_| restricts_access);
        let mut variables = keys.filter_map(|key| Some((key, values(key, false)?)));
        let Some((key, list)) = variables.find(|(_, list)| list.len() > 1) else {
            return judge(values);
        };
        let affordable = list
            .iter()
            .take_while(|value| budget.spend(96 + value.len()));
        let results = affordable.map(|value| {
            let narrowed = |name: &str, widely| {
                if name == key {
                    Some(vec![value.clone()])
                } else {
                    values(name, widely)
                }
            };
            self.judge_values(true, &narrowed, budget, judge)
        });
        results.max().unwrap_or_else(|| judge(values))
    }

    /// Returns the text before its first wildcard. `None` if the request lacks a variable.
    pub fn head(&self, values: Values<'_>) -> Option<String> {
        self.segments(values)?.swap_remove(0).into_iter().next()
    }

    /// Returns whether all, some or none of the texts that begin with `prefix` match. `None` if the
    /// request lacks a variable.
    pub fn reach(&self, prefix: &str, values: Values<'_>, budget: &Budget) -> Option<Reach> {
        budget.spend(self.steps(prefix) + 64 * self.stars);
        let segments = self.segments(values)?;
        let has_star = segments.len() > 1;
        if has_star && *segments.last()? == [""] && self.matches(prefix, values, budget)? {
            return Some(Reach::All);
        }

        // The first `*` can match the rest of the prefix, so only the part of the pattern before
        // that `*` must agree with the prefix.
        let literals = segments.first()?.iter();
        let start =
            literals.flat_map(|literal| [None].into_iter().chain(literal.chars().map(Some)));
        let mut start = start.skip(1);
        let fits = prefix.chars().all(|found| match start.next() {
            Some(expected) => expected.is_none_or(|expected| expected == found),
            None => has_star,
        });
        Some(if fits { Reach::Some } else { Reach::None })
    }

    /// Returns the cost of a comparison with `text`, in steps of the request's work limit.
    /// Searching for a segment that contains `?` is charged separately.
    pub fn steps(&self, text: &str) -> usize {
        let own = 16 + self.text.len() / 8;
        match &self.pieces {
            Some(pieces) => own + 96 * pieces.len(),
            None if self.stars < 2 => own,
            None => {
                let start = self.text.split('*').next().unwrap_or_default();
                let search = text.len() + self.text.len() + 32 * self.stars;
                own + if text.starts_with(start) { search } else { 0 }
            }
        }
    }

    /// Substitutes the variables of a template without wildcards.
    pub fn filled(&self, values: Values<'_>) -> Option<String> {
        Some(self.segments(values)?.concat().concat())
    }

    fn segments(&self, values: Values<'_>) -> Option<Vec<Segment>> {
        let Some(pieces) = &self.pieces else {
            return Some(self.text.split('*').map(|part| vec![part.into()]).collect());
        };
        let mut segments = vec![vec![String::new()]];
        for piece in pieces {
            let segment = segments.last_mut()?;
            match piece {
                Piece::Text(text) => segment.last_mut()?.push_str(text),
                Piece::OneCharacter => segment.push(String::new()),
                Piece::AnyText => segments.push(vec![String::new()]),
                Piece::Variable { key, default } => {
                    let value = values(key, false).and_then(|all| all.into_iter().next());
                    let value = value.as_ref().or(default.as_ref())?;
                    segment.last_mut()?.push_str(value);
                }
            }
        }
        Some(segments)
    }
}

fn variable(inner: &str, key_of: &dyn Fn(&str) -> Option<String>) -> Result<Piece> {
    if ["*", "?", "$"].contains(&inner) {
        return Ok(Piece::Text(inner.into()));
    }
    let unknown = || malformed(format!("the variable ${{{inner}}} is not supported here"));
    let (name, default) = match inner.split_once(',') {
        None => (inner, None),
        Some((name, quoted)) => {
            let default = quoted.trim().strip_prefix('\'');
            let default = default.and_then(|quoted| quoted.strip_suffix('\''));
            (name, Some(default.ok_or_else(unknown)?.to_string()))
        }
    };
    let key = key_of(name.trim()).ok_or_else(unknown)?;
    Ok(Piece::Variable { key, default })
}

/// Returns the rest of `text`, if `text` begins with `segment`.
fn strip<'t>(segment: &Segment, text: &'t str) -> Option<&'t str> {
    let (first, others) = segment.split_first()?;
    let start = text.strip_prefix(first.as_str())?;
    others.iter().try_fold(start, |rest, literal| {
        let mut characters = rest.chars();
        characters.next()?;
        characters.as_str().strip_prefix(literal.as_str())
    })
}

/// Returns the rest of `text` after the first match of `segment`.
fn find<'t>(segment: &Segment, text: &'t str, budget: &Budget) -> Option<&'t str> {
    let bytes: usize = segment.iter().map(String::len).sum();
    if let [literal] = &segment[..] {
        let found = budget
            .spend(text.len() + bytes)
            .then(|| text.split_once(literal.as_str()));
        return found?.map(|(_, rest)| rest);
    }
    // With `?`, each position in the text may have to be compared with the whole segment.
    if !budget.spend((text.len() + 1) * (8 * segment.len() + bytes / 8)) {
        return None;
    }
    let mut ends = text.char_indices().map(|(at, _)| &text[at..]);
    ends.find_map(|end| strip(segment, end))
}

/// Returns whether `text` ends with `segment`.
fn is_at_end(segment: &Segment, text: &str) -> bool {
    let Some((first, others)) = segment.split_first() else {
        return false;
    };
    let before = others.iter().rev().try_fold(text, |rest, literal| {
        let mut characters = rest.strip_suffix(literal.as_str())?.chars();
        characters.next_back()?;
        Some(characters.as_str())
    });
    before.is_some_and(|before| before.ends_with(first.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_and_variables() {
        let values = |key: &str, _| (key == "name").then(|| vec!["a*".to_string()]);
        #[rustfmt::skip]
        let table = [
            ("a?c",                 "aäc",     Some(true)),
            ("a?c",                 "ac",      Some(false)),
            ("*a?c*?",              "aabbacc", Some(false)),
            ("*a?c*?",              "aabcacc", Some(true)),
            ("?*?",                 "a",       Some(false)),
            ("*a?b?",               "xaäbö",   Some(true)),
            ("a*a?",                "ab",      Some(false)),
            ("?*b*",                "abc",     Some(true)),
            ("h/${name}/*",         "h/a*/k",  Some(true)),
            ("h/${name}/*",         "h/ab/k",  Some(false)),
            ("h/${other}/*",        "h//k",    None),
            ("h/${other, 'x'}",     "h/x",     Some(true)),
            ("${*}${?}${$}",        "*?$",     Some(true)),
            ("${*}",                "a",       Some(false)),
        ];
        for (pattern, text, expected) in table {
            let template = Template::parse(pattern, true, &|key| Some(key.into())).unwrap();
            assert_eq!(
                template.matches(text, &values, &Budget::default()),
                expected,
                "{pattern} {text}"
            );
        }
    }
}
