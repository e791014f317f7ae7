//! Reads text as people save it: with a byte order mark, as UTF-16, or with a line end after a
//! secret. Servers and commands use the same functions, so that they read the same value.

use std::io::Read;
use std::path::Path;
use std::{fs, io};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Maximum size of a text file, far above any real settings file. The limit is needed because
/// parsing takes several times the file's size in memory.
const MAX_BYTES: u64 = 16 << 20;

/// Returns a value without a byte order mark and without the white space around it.
pub fn trimmed(value: &str) -> &str {
    value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value).trim()
}

/// Returns the [`trimmed`] value, unless a file has exactly this path. Blocks.
pub fn trimmed_unless_path(value: &str) -> &str {
    let short = trimmed(value);
    if short != value && Path::new(value).exists() {
        value
    } else {
        short
    }
}

/// Returns the [`trimmed`] value of an environment variable. An empty one counts as unset.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(trimmed(&value).to_string()).filter(|value| !value.is_empty())
}

/// Reads a text file, without its byte order mark.
pub fn read(path: &Path) -> io::Result<String> {
    platform::workers::assert_may_block();
    let mut bytes = Vec::new();
    fs::File::open(path)?
        .take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        let message = format!("expected a text file of at most {} MiB", MAX_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    decode(&bytes)
}

/// Does the same as [`read`], for a regular file on any disk.
pub fn read_from(disk: &dyn platform::Disk, path: &Path) -> io::Result<String> {
    decode(&platform::disk::read(disk, path)?)
}

/// Decodes UTF-8, or the UTF-16 with a byte order mark that Windows PowerShell writes.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let before = text
            .chars()
            .take_while(|character| *character != char::REPLACEMENT_CHARACTER);
        let line = before.filter(|character| *character == '\n').count() + 1;
        let message = format!(
            "line {line} is not {}; save the file as UTF-8",
            encoding.name()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(text.into_owned())
}

/// Does the same as [`decode`], but replaces invalid bytes. This suits files whose values are ASCII
/// and are checked afterwards, and whose comments can have any encoding.
pub fn decode_lossy(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// Describes an error in the TOML file `text` by its line number. The parser's own description
/// quotes the line, which may contain a secret.
pub fn toml_problem(text: &str, error: &toml::de::Error) -> String {
    let message = error.message().trim();
    // Replace these two kinds of message, because they quote the value, which may be a secret.
    let message = if message.starts_with("invalid type") || message.starts_with("invalid value") {
        "the value has the wrong type; put text in quotes"
    } else {
        message
    };
    match error.span() {
        Some(span) => {
            let before = text.bytes().take(span.start);
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            format!("line {line} is invalid: {message}")
        }
        None => format!("it is invalid: {message}"),
    }
}

/// Appends an IP address. The log and the trace show one for each request, and `Display` is slow.
pub fn push_address(text: &mut String, address: std::net::IpAddr) {
    let std::net::IpAddr::V4(address) = address else {
        return text.push_str(&address.to_string());
    };
    text.reserve(16);
    for octet in address.octets() {
        text.push_str(itoa::Buffer::new().format(octet));
        text.push('.');
    }
    text.pop();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_gives_the_same_text() {
        let units = || "\u{feff}ü = 1".encode_utf16();
        let files: [Vec<u8>; 4] = [
            "ü = 1".into(),
            "\u{feff}ü = 1".into(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
        ];
        for bytes in files {
            assert_eq!(decode(&bytes).unwrap(), "ü = 1");
        }
        let error = decode(b"a\n\xfc").unwrap_err().to_string();
        assert_eq!(error, "line 2 is not UTF-8; save the file as UTF-8");
        assert_eq!(trimmed("\u{feff}secret\r\n"), "secret");
    }

    #[test]
    fn damaged_utf_16_is_refused() {
        // One file ends within a character, and the other has half of a surrogate pair.
        for bytes in [&b"\xff\xfe\n\0a"[..], b"\xff\xfe\n\0\0\xd8a\0"] {
            let error = decode(bytes).unwrap_err().to_string();
            assert_eq!(error, "line 2 is not UTF-16LE; save the file as UTF-8");
        }
    }

    #[test]
    fn long_and_endless_files_are_refused() {
        let long = tempfile::NamedTempFile::new().unwrap();
        long.as_file().set_len(600 << 20).unwrap();
        for path in [long.path(), Path::new("/dev/zero")] {
            assert!(read(path).unwrap_err().to_string().ends_with("16 MiB"));
        }
    }
}
