//! Reads a single value in a file with an access key: removes its quotes and escapes, and refuses
//! it if the programs that read such files would disagree about it.

use super::Flaw;

/// The notation of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// It follows `export NAME=`, so it is one word of a shell.
    Shell,
    /// It follows `NAME=`. Systemd and Docker also allow spaces there.
    Variable,
    /// It follows `NAME:`.
    Yaml,
    /// It is in a profile, which has neither escapes nor expansions.
    Literal,
}

/// The characters that need a backslash between the double quotes of a shell.
const SPECIAL: &str = "\"\\$`";

const TYPOGRAPHIC_QUOTES: [char; 10] = ['“', '”', '„', '‘', '’', '‚', '«', '»', '‹', '›'];

/// Returns the value that the rest of a line stands for.
pub(super) fn read(text: &str, syntax: Syntax) -> Result<String, Flaw> {
    if text.starts_with(char::is_whitespace) && text.trim_start().starts_with('#') {
        return Err(Flaw::Comment);
    }
    let text = text.trim();
    if text.starts_with(TYPOGRAPHIC_QUOTES) {
        return Err(Flaw::Quote);
    }
    let Some(quote) = text.chars().next().filter(|first| "'\"".contains(*first)) else {
        return match syntax {
            // Systemd drops a backslash, and Docker keeps it.
            Syntax::Variable if text.contains('\\') => Err(Flaw::Backslash),
            Syntax::Shell | Syntax::Variable => word(text, syntax),
            // Compose and templates replace a variable without braces too.
            Syntax::Yaml | Syntax::Literal if is_variable(text) => Err(Flaw::Expansion),
            Syntax::Yaml | Syntax::Literal => plain(text),
        };
    };
    // Compose and templates replace a placeholder in double quotes too.
    if quote == '"' && unquoted(text).is_some_and(is_placeholder) {
        return Err(Flaw::Expansion);
    }
    match syntax {
        Syntax::Shell | Syntax::Variable => word(text, syntax),
        Syntax::Yaml if quote == '"' => {
            let mut values = serde_json::Deserializer::from_str(text).into_iter::<String>();
            let value = values.next().and_then(Result::ok).ok_or(Flaw::Quote)?;
            expect_end(&text[values.byte_offset()..])?;
            Ok(value)
        }
        Syntax::Yaml | Syntax::Literal => {
            let (value, rest) = text[1..].rsplit_once(quote).ok_or(Flaw::Quote)?;
            expect_end(rest)?;
            if value.split(quote).skip(1).any(has_comment) {
                return Err(Flaw::Comment);
            }
            Ok(match syntax {
                Syntax::Yaml => value.replace("''", "'"),
                _ => value.into(),
            })
        }
    }
}

/// Returns a value that has neither quotes nor escapes.
pub(super) fn plain(text: &str) -> Result<String, Flaw> {
    if has_comment(text) {
        Err(Flaw::Comment)
    } else if starts_with_substitution(text) {
        Err(Flaw::Expansion)
    } else {
        Ok(text.into())
    }
}

/// Checks a CSV cell or a part of `ID:SECRET`. These forms take each character literally, so a
/// leading quote or a reference to a variable would become part of the key, and is refused.
pub(super) fn verbatim(text: String) -> Result<String, Flaw> {
    if text.starts_with(['\'', '"']) || text.starts_with(TYPOGRAPHIC_QUOTES) {
        Err(Flaw::UnexpectedQuotes)
    } else if is_variable(&text) || starts_with_substitution(&text) {
        Err(Flaw::Expansion)
    } else {
        Ok(text)
    }
}

/// Returns the text between the quotes that enclose all of `text`.
pub(super) fn unquoted(text: &str) -> Option<&str> {
    let between = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    between('\'').or(between('"'))
}

/// Splits a row of a CSV file (RFC 4180) into its trimmed cells.
pub(super) fn cells(line: &str, separator: char) -> Result<Vec<String>, Flaw> {
    let mut cells = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (at, character) in line.char_indices().chain([(line.len(), separator)]) {
        is_quoted ^= character == '"';
        if character == separator && !is_quoted {
            let cell = line[start..at].trim();
            let inner = cell.strip_prefix('"').map(|rest| rest.strip_suffix('"'));
            cells.push(match inner {
                Some(inner) => inner.ok_or(Flaw::Remainder)?.replace("\"\"", "\""),
                None => plain(cell)?,
            });
            start = at + 1;
        }
    }
    if is_quoted {
        return Err(Flaw::Quote);
    }
    Ok(cells)
}

/// Reads a value as a shell does. Quotes count only if the value begins with one, as in systemd.
fn word(text: &str, syntax: Syntax) -> Result<String, Flaw> {
    let has_quotes = text.starts_with(['\'', '"']);
    let is_one_word = has_quotes || syntax == Syntax::Shell;
    let mut value = String::new();
    let mut quote = None;
    let mut characters = text.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        let next = characters.peek().map(|(_, next)| *next);
        match (character, quote) {
            (_, Some(open)) if character == open => quote = None,
            (_, Some('\'')) => value.push(character),
            ('\'' | '"', None) if has_quotes => quote = Some(character),
            ('\'' | '"', None) if is_one_word => return Err(Flaw::Quote),
            ('`', _) => return Err(Flaw::Expansion),
            ('$', _) if next.is_some_and(begins_expansion) => return Err(Flaw::Expansion),
            ('\\', Some(_)) if !next.is_some_and(|next| SPECIAL.contains(next)) => value.push('\\'),
            // A shell drops a backslash before a letter, and Docker keeps it.
            ('\\', None) if next.is_none_or(char::is_alphanumeric) => return Err(Flaw::Backslash),
            ('\\', _) => value.extend(characters.next().map(|(_, escaped)| escaped)),
            (';', None) if is_one_word => return Err(Flaw::Remainder),
            (_, None) if character.is_whitespace() && (is_one_word || next == Some('#')) => {
                expect_end(&text[at..])?;
            }
            _ => value.push(character),
        }
    }
    quote.map_or(Ok(value), |_| Err(Flaw::Quote))
}

/// Returns whether all of `text` has the form `$NAME`, with the capitals that are usual there.
fn is_variable(text: &str) -> bool {
    let is_in_name = |byte: u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_');
    text.strip_prefix('$')
        .is_some_and(|name| name.bytes().all(is_in_name))
}

/// Returns whether all of a value has the form `$NAME`, `${NAME}` or `$(COMMAND)`.
fn is_placeholder(text: &str) -> bool {
    let is_between = |start, end| text.starts_with(start) && text.ends_with(end);
    is_variable(text) || is_between("${", '}') || is_between("$(", ')')
}

/// Returns whether `text` starts as `${NAME}` and `$(COMMAND)` do.
fn starts_with_substitution(text: &str) -> bool {
    text.starts_with("${") || text.starts_with("$(")
}

fn begins_expansion(after_dollar: char) -> bool {
    after_dollar.is_ascii_alphanumeric() || "_{(@*#?$!-".contains(after_dollar)
}

fn has_comment(text: &str) -> bool {
    let mut words = text.split(char::is_whitespace).skip(1);
    words.any(|word| word.starts_with(['#', ';']))
}

/// Fails if any text follows a value.
fn expect_end(rest: &str) -> Result<(), Flaw> {
    match rest.trim_start().chars().next() {
        None => Ok(()),
        Some('#' | ';') => Err(Flaw::Comment),
        Some(_) => Err(Flaw::Remainder),
    }
}
