//! Quotes the arguments of the commands that kvfs prints for people and for scripts.

use std::borrow::Cow;

/// Returns a value as one word that bash, zsh and fish read back unchanged, and do not execute.
///
/// A key can contain any character, and no quotes keep a terminal from interpreting a control
/// character. So these characters, including NUL, stay in the word, and the output of the command
/// escapes them like those of any other text.
pub fn quote(value: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(value);
    quoted
        .map(Cow::into_owned)
        .expect("shlex refuses only NUL, which is allowed")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_special_characters_get_quotes() {
        #[rustfmt::skip]
        let cases = [
            ("a:/mnt/d-1_+.", "a:/mnt/d-1_+."),
            ("",              "''"),
            ("two words",     "'two words'"),
            ("it's $x",       r#""it's "'$x'"#),
            // In fish, a backslash has a meaning between single quotes too.
            (r"end\",         r#""end\\""#),
            ("a\0b",          "'a\0b'"),
        ];
        for (value, word) in cases {
            assert_eq!(quote(value), word);
        }
    }

    #[test]
    fn shell_reads_each_value_back() {
        let ascii = String::from_iter('\u{1}'..='\u{7f}');
        for value in [&*ascii, "", "~", "$(id) `id`", r"\'", "^!", "사진 a\u{a0}b"] {
            let script = format!("printf '[%s]' {}", quote(value));
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, format!("[{value}]").as_bytes());
        }
    }
}
