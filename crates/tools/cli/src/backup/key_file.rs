//! Reads the key file that `kvfs backup add` prints.

use std::path::Path;

use admin_api::recovery::offsite::KeyFile;
use anyhow::Result;
use bootstrap::BackupKey;

use crate::errors::WrongUsage;
use crate::secrets::read_key_file;

/// Returns the two values in a key file: the key that encrypts the backup, and the token that
/// authorizes pulling it from the store.
pub(super) fn read(path: &Path) -> Result<(BackupKey, String)> {
    let bytes = read_key_file(path)?;
    let usage_error = |why| {
        WrongUsage(format!(
            "{} is not the output of `kvfs backup add`: {why}",
            path.display()
        ))
    };
    Ok(parse(&bootstrap::text::decode_lossy(&bytes)).map_err(usage_error)?)
}

/// Parses a key file. The errors never quote the text, because it contains secrets.
fn parse(text: &str) -> Result<(BackupKey, String), String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let parsed_file: Option<KeyFile> = toml::from_str(&text)
        .ok()
        .or_else(|| serde_json::from_str(&text).ok());
    let (key, token) = match parsed_file {
        Some(file) => (file.key, file.token),
        // The file may contain other text. If the output was captured through a terminal, as with
        // `ssh -t`, it includes the hints that the command prints on stderr.
        None => (field(&text, "key")?, field(&text, "token")?),
    };
    let key = BackupKey::from_hex(&key).ok_or("its field `key` must have 80 hex digits")?;
    Ok((key, token))
}

/// Returns the value in the only line that sets the field `name`.
fn field(text: &str, name: &str) -> Result<String, String> {
    let sets_field = |line: &str| {
        line.split_once('=')
            .is_some_and(|(left, _)| left.trim() == name)
    };
    let mut lines = text.lines().zip(1..).filter(|(line, _)| sets_field(line));
    let (line, number) = lines
        .next()
        .ok_or_else(|| format!("it has no field `{name}`"))?;
    if let Some((_, second)) = lines.next() {
        return Err(format!("the lines {number} and {second} both set `{name}`"));
    }
    let table = toml::from_str::<toml::Table>(line.trim()).unwrap_or_default();
    let value = table.get(name).and_then(|value| value.as_str());
    value
        .map(String::from)
        .ok_or_else(|| format!("line {number} must have the form {name} = \"VALUE\""))
}
