//! Splits a line of a script into a verb (the first word), other words, and `name=value` pairs.
//!
//! ```text
//! put photo size=100KiB seed=$i text="two words"
//! ```
//!
//! Words are separated by spaces. A value in double quotes may contain spaces. `$name` is replaced
//! by the value that a `let` line defined.

use std::collections::BTreeMap;

/// A parsed line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Words {
    /// The verb, then all other words without `=`.
    pub plain: Vec<String>,
    /// The `name=value` pairs.
    pub named: BTreeMap<String, String>,
}

/// Values of `$name` variables.
pub type Variables = BTreeMap<String, String>;

impl Words {
    /// Parses `line`. The error says what is wrong with it.
    pub fn parse(line: &str) -> Result<Self, String> {
        let mut words = Words::default();
        for word in split(line)? {
            match word.split_once('=') {
                Some((name, value)) if is_name(name) => {
                    if words
                        .named
                        .insert(name.to_string(), unquoted(value))
                        .is_some()
                    {
                        return Err(format!("`{name}=` is given twice"));
                    }
                }
                _ => words.plain.push(unquoted(&word)),
            }
        }

        if words.plain.is_empty() {
            Err("expected a verb at the start of the line".into())
        } else {
            Ok(words)
        }
    }

    /// Returns the first word.
    pub fn verb(&self) -> &str {
        self.plain.first().map_or("", String::as_str)
    }

    /// Returns the line without its first `count` words. Pairs are kept.
    pub fn after(&self, count: usize) -> Self {
        Self {
            plain: self.plain.iter().skip(count).cloned().collect(),
            named: self.named.clone(),
        }
    }

    /// Returns the word at `place`. The verb is at 0.
    pub fn word(&self, place: usize) -> Result<&str, String> {
        let found = self.plain.get(place).map(String::as_str);
        found.ok_or_else(|| format!("`{}` needs at least {place} words after it", self.verb()))
    }

    /// Returns the value of a pair.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.named.get(name).map(String::as_str)
    }

    /// Returns the value of a pair as a number, or `default` if there is no such pair.
    pub fn number(&self, name: &str, default: u64) -> Result<u64, String> {
        self.get(name).map_or(Ok(default), amount)
    }

    /// Returns the line with all variables replaced.
    pub fn with(&self, variables: &Variables) -> Result<Self, String> {
        let plain = self
            .plain
            .iter()
            .map(|word| replaced(word, variables))
            .collect::<Result<_, _>>()?;
        let pairs = self
            .named
            .iter()
            .map(|(name, value)| Ok((name.clone(), replaced(value, variables)?)));
        Ok(Self {
            plain,
            named: pairs.collect::<Result<_, String>>()?,
        })
    }
}

/// Parses a number with an optional unit: `12`, `64KiB`, `256MiB`, `1GiB`.
pub fn amount(text: &str) -> Result<u64, String> {
    // Accept only plain numbers and units that end in `iB`. Callers also try this on other
    // settings, where `5m` means five minutes and must not become a size.
    let is_amount = text.ends_with("iB") || text.ends_with(|c: char| c.is_ascii_digit());
    match bootstrap::sizes::parse(text).ok().filter(|_| is_amount) {
        Some(amount) => Ok(amount),
        None => Err(format!(
            "found `{text}`, expected a number, optionally with KiB, MiB or GiB"
        )),
    }
}

/// Returns whether `text` is a valid name of a pair or variable.
pub fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

fn split(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quoted = false;
    for c in line.chars() {
        quoted ^= c == '"';
        match c {
            ' ' if !quoted => words.extend((!word.is_empty()).then(|| std::mem::take(&mut word))),
            _ => word.push(c),
        }
    }

    words.extend((!word.is_empty()).then_some(word));
    if quoted {
        Err("missing closing quote".into())
    } else {
        Ok(words)
    }
}

fn unquoted(word: &str) -> String {
    word.replace('"', "")
}

/// Returns `text` with all variables replaced.
pub(crate) fn replaced(text: &str, variables: &Variables) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        out += &rest[..at];
        let after = &rest[at + 1..];
        let end = after
            .find(|c: char| !c.is_ascii_lowercase() && !c.is_ascii_digit())
            .unwrap_or(after.len());
        let value = variables.get(&after[..end]);
        out += value.ok_or_else(|| format!("`${}` has no value here", &after[..end]))?;
        rest = &after[end..];
    }
    Ok(out + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_splits_words_and_pairs() {
        // (line, plain words, pairs)
        #[rustfmt::skip]
        let table = [
            ("kill dn1", "kill|dn1", ""),
            ("  put photo   size=64KiB seed=7 ", "put|photo", "seed:7 size:64KiB"),
            ("put note text=\"two words\"", "put|note", "text:two words"),
            ("expect peak gateway <= 5", "expect|peak|gateway|<=|5", ""),
            ("wait-until nodes = 3", "wait-until|nodes|=|3", ""),
        ];
        for (line, plain, pairs) in table {
            let words = Words::parse(line).unwrap();
            let named: Vec<_> = words
                .named
                .iter()
                .map(|(name, value)| format!("{name}:{value}"))
                .collect();
            assert_eq!(
                (words.plain.join("|"), named.join(" ")),
                (plain.to_string(), pairs.to_string()),
                "{line}"
            );
        }
    }

    #[test]
    fn parse_reports_errors() {
        let table = [
            ("", "expected a verb"),
            ("size=3", "expected a verb"),
            ("put a size=1 size=2", "`size=` is given twice"),
            ("put a text=\"open", "missing closing quote"),
        ];
        for (line, message) in table {
            let error = Words::parse(line).unwrap_err();
            assert!(error.contains(message), "{line}: {error}");
        }
    }

    #[test]
    fn amount_accepts_binary_units() {
        for (text, bytes) in [
            ("0", 0),
            ("12", 12),
            ("64KiB", 65_536),
            ("256MiB", 268_435_456),
            ("1GiB", 1 << 30),
            ("1.5MiB", 3 << 19),
        ] {
            assert_eq!(amount(text), Ok(bytes), "{text}");
        }

        for bad in [
            "",
            "MiB",
            "5m",
            "1MB",
            "-1",
            "99999999999999999999",
            "999999999999999GiB",
        ] {
            assert!(
                amount(bad).unwrap_err().contains("expected a number"),
                "{bad}"
            );
        }
    }

    #[test]
    fn variables_are_replaced_in_words_and_pairs() {
        let variables = Variables::from([("i".into(), "7".into()), ("node".into(), "dn2".into())]);
        let words = Words::parse("put obj$i/$node seed=$i")
            .unwrap()
            .with(&variables)
            .unwrap();
        assert_eq!(
            (words.word(1), words.get("seed")),
            (Ok("obj7/dn2"), Some("7"))
        );
        let unknown = Words::parse("kill $who").unwrap().with(&variables);
        assert_eq!(unknown.unwrap_err(), "`$who` has no value here");
    }
}
