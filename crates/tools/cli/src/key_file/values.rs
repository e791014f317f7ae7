//! Refuses a value in a key file if the programs that read such files would disagree about it.
//!
//! The checks need the raw text, because the libraries drop comments and quotes.

use super::Flaw;

pub(super) type Value = Result<String, Flaw>;

const QUOTES: [char; 2] = ['\'', '"'];

/// Reads the text after `NAME=`, if shells, systemd and the readers of `.env` files agree on it, or
/// if it has exactly the quotes that kvfs prints.
pub(super) fn shell_word(raw: &str) -> Value {
    let text = raw.trim();
    let between = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    let is_clear = if let Some(inner) = between('\'') {
        // Release 0.9.0 printed a quote and a backslash in this way.
        !inner
            .replace(r"'\''", "")
            .replace(r"'\\'", "")
            .contains('\'')
    } else if let Some(inner) = between('"') {
        let escapes = [r"\\", r"\$", r#"\""#, r"\`"].iter();
        let rest = escapes.fold(inner.to_string(), |rest, escape| rest.replace(escape, ""));
        !rest.contains(['"', '\\', '$', '`'])
    } else {
        !text.starts_with('#')
            && !text.contains([' ', '\'', '"', '\\', '$', '`', ';'])
            && text.chars().all(is_ordinary)
    };

    match shlex::split(text) {
        Some(words) if is_clear && words.len() <= 1 => Ok(words.concat()),
        Some(words) if bootstrap::shell::quote(&words.concat()) == text => Ok(words.concat()),
        _ if has_comment(raw) => Err(Flaw::Comment),
        _ if text.contains(['$', '`']) => Err(Flaw::Expansion),
        _ => Err(Flaw::Unclear),
    }
}

/// Checks a value of a form without quotes and escapes. `raw` is the text that it was read from.
pub(super) fn literal(value: &str, raw: &str) -> Value {
    let is_quoted = value.starts_with(QUOTES) || value.ends_with(QUOTES);
    if has_comment(raw) {
        Err(Flaw::Comment)
    } else if is_quoted || !value.chars().all(is_ordinary) {
        Err(Flaw::Unclear)
    } else {
        Ok(value.into())
    }
}

/// Returns `false` for invisible characters, and for the punctuation that word processors insert.
fn is_ordinary(character: char) -> bool {
    character == ' ' || character.is_ascii_graphic() || character.is_alphanumeric()
}

fn has_comment(text: &str) -> bool {
    let mut words = text.split(char::is_whitespace).skip(1);
    words.any(|word| word.starts_with(['#', ';']))
}
