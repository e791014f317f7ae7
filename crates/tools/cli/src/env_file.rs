//! The syntax of a file with environment variables, such as `/etc/kvfs/server.env`.
//!
//! This module knows the part of systemd's `EnvironmentFile` that a shell reads in the same way:
//! one `NAME=VALUE` in each line, with optional quotes around the whole value.

/// The characters that need a backslash between double quotes.
const SPECIAL: &str = "\"\\$`";

/// Returns the value of a variable in the text of a file. The last assignment counts, and an empty
/// value counts as unset.
pub(crate) fn value_of(text: &str, name: &str) -> Option<String> {
    let mut assignments = text.lines().filter_map(|line| line.split_once('='));
    let (_, value) = assignments.rfind(|(left, _)| left.trim() == name)?;
    Some(unquoted(value.trim())).filter(|value| !value.is_empty())
}

/// Returns a value as systemd and a shell need it. The value must not contain a line break.
///
/// shlex does not fit here. It joins several quoted parts into one word, which the readers of such
/// files do not all understand, and it quotes the commas of a list, which `docker run --env-file`
/// would take literally.
pub(crate) fn quoted(value: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+,-./:=@_".contains(&byte);
    if value.bytes().all(is_plain) {
        return value.into();
    }
    let mut text = String::from('"');
    for character in value.chars() {
        if SPECIAL.contains(character) {
            text.push('\\');
        }
        text.push(character);
    }
    text + "\""
}

fn unquoted(text: &str) -> String {
    let between = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(literal) = between('\'') {
        return literal.into();
    }

    // Without quotes, a backslash escapes any character.
    let in_quotes = between('"');
    let is_escapable = |next: &char| in_quotes.is_none() || SPECIAL.contains(*next);
    let mut characters = in_quotes.unwrap_or(text).chars().peekable();
    let mut value = String::new();
    while let Some(character) = characters.next() {
        let escaped = characters.next_if(|next| character == '\\' && is_escapable(next));
        value.push(escaped.unwrap_or(character));
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_systemd_reads_them() {
        #[rustfmt::skip]
        let cases = [
            ("A=1",              Some("1")),
            ("  A = x=y \r\n",   Some("x=y")),
            ("A=1\nA=2",         Some("2")),
            ("A=1\nA=",          None),
            ("# A=1\nAB=2",      None),
            (r"A='a\$ b'",       Some(r"a\$ b")),
            (r#"A="a\$\n\\ b""#, Some(r"a$\n\ b")),
            (r"A=a\ b",          Some("a b")),
        ];
        for (text, value) in cases {
            assert_eq!(value_of(text, "A").as_deref(), value, "{text}");
        }
    }

    #[test]
    fn quoted_values_are_read_back() {
        assert_eq!(quoted("a:9002,/mnt/d1"), "a:9002,/mnt/d1");
        for value in ["two words", " x ", r#"it's "$HOME" `id` \ #"#, r"end\", "ü"] {
            let line = format!("A={}", quoted(value));
            assert_eq!(value_of(&line, "A").as_deref(), Some(value), "{line}");
        }
    }
}
