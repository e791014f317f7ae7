//! Reads secrets and keys from files and environment variables. A command-line argument would be
//! visible in the process list.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use admin_api::keys::access_key_id;
use anyhow::{Context, Result, anyhow, ensure};
use bootstrap::{key_files, text};
use clap::Args;
use iam::credentials::TEMPORARY;
use objects::encryption::MasterKeys;

use crate::errors::WrongUsage;
use crate::key_file;

/// Maximum size of a key file in bytes. Without a limit, reading a device such as /dev/urandom
/// would never end.
const MAX_KEY_FILE_BYTES: u64 = 64 << 10;

/// The flags that supply an existing access key, instead of generating a new one.
#[derive(Args, Default)]
pub struct Existing {
    /// Use this access key id. Give its secret with --secret-file or --secret-env.
    #[arg(long, requires = "secret")]
    pub id: Option<String>,
    /// Read the secret from this file; `-` is standard input. It has at least 8 bytes.
    #[arg(long, value_name = "FILE", group = "secret")]
    secret_file: Option<PathBuf>,
    /// Read the secret from the environment variable with this name.
    #[arg(long, value_name = "NAME", group = "secret")]
    secret_env: Option<String>,
}

impl Existing {
    /// Returns the id and the secret, if they are given.
    pub fn key(&self) -> Result<Option<(String, String)>> {
        let secret = read_given_secret(self.secret_env.as_deref(), self.secret_file.as_deref())?;
        let id = |secret: &str| self.id.clone().unwrap_or_else(|| access_key_id(secret));
        Ok(secret.map(|secret| (id(&secret), secret)))
    }
}

/// Does the same as [`read_secret`], and fails if the file is empty.
pub(crate) fn read_given_secret(
    variable: Option<&str>,
    path: Option<&Path>,
) -> Result<Option<String>> {
    let secret = read_secret(variable, path)?;
    if let (Some(""), Some(path)) = (secret.as_deref(), path) {
        anyhow::bail!("{} is empty; expected a secret", path.display());
    }
    Ok(secret)
}

/// Returns the secret in a variable or a file, if one is named. `-` is standard input.
pub(crate) fn read_secret(variable: Option<&str>, path: Option<&Path>) -> Result<Option<String>> {
    if let Some(name) = variable {
        return Ok(Some(
            text::variable(name).with_context(|| format!("{name} is not set"))?,
        ));
    }
    let Some(path) = path else {
        return Ok(None);
    };
    let file = if path == Path::new("-") {
        Path::new("/dev/stdin")
    } else {
        path
    };
    let content = text::read(file).with_context(|| format!("reading {}", path.display()))?;
    let secret = text::trimmed(&content);
    ensure!(
        !secret.contains('\n'),
        "{} must contain only the secret, in one line",
        path.display()
    );
    refuse_public(secret.as_bytes(), path)?;
    Ok(Some(secret.into()))
}

/// Fails if the file at `path` has a public key in place of a secret.
pub(crate) fn refuse_public(secret: &[u8], path: &Path) -> Result<()> {
    ensure!(
        !bootstrap::secrets::is_public(secret),
        "{} has a public key or a certificate; create a secret with `openssl rand -hex 32`",
        path.display()
    );
    Ok(())
}

/// Reads a file with master keys.
pub fn read_master_keys(path: &Path) -> Result<MasterKeys> {
    let parsed = MasterKeys::parse(&read_raw_key_or_text(path)?).map_err(|why| anyhow!(why));
    let keys = parsed.with_context(|| format!("reading the keys in {}", path.display()))?;
    anyhow::ensure!(
        !keys.all().next().is_some_and(is_ciphertext),
        "{} has wrapped keys: name it in KVFS_WRAPPED_KEY_FILE",
        path.display()
    );
    Ok(keys)
}

/// Returns the permanent access key in a file. `-` is standard input.
pub(crate) fn read_access_key(path: &Path) -> Result<key_file::Key> {
    let bytes = read_key_file_or_stdin(path)?;
    let name = if path == Path::new("-") {
        ensure!(
            !bytes.is_empty(),
            "standard input is empty. `docker exec` and `kubectl exec` pass it on only with -i"
        );
        "standard input".into()
    } else {
        path.to_string_lossy()
    };
    let content = text::decode(&bytes).with_context(|| name.to_string())?;
    let found = parse_access_key(&content, &[key_file::AWS, key_file::KVFS]);
    let key = found.with_context(|| name.to_string())?.with_context(|| {
        format!(
            "{name} has none of the forms of a key file. Expected one line ID:SECRET with a single \
             colon, the lines AWS_ACCESS_KEY_ID=ID and AWS_SECRET_ACCESS_KEY=SECRET, the output of \
             `kvfs user add`, a profile of AWS or rclone, the JSON of AWS or MinIO, or the CSV of \
             AWS with commas and with its header in the first line"
        )
    })?;
    ensure!(
        key.session_token.is_none() && !key.id.starts_with(TEMPORARY),
        "{name} has temporary credentials, which expire; expected a permanent key, such as one \
         from `kvfs user add`"
    );
    Ok(key)
}

/// Does the same as [`key_file::parse`], and warns if the file also has other keys.
pub(crate) fn parse_access_key(
    text: &str,
    prefixes: &[&str],
) -> Result<Option<key_file::Key>, key_file::Problem> {
    let found = key_file::parse(text, prefixes)?;
    if let Some(key) = found.as_ref().filter(|key| key.has_alternatives) {
        eprintln!(
            "warning: the key file has several profiles; the first key is used, from line {}",
            key.line
        );
    }
    Ok(found)
}

/// Does the same as [`read_key_file`], but `-` is standard input.
pub(crate) fn read_key_file_or_stdin(path: &Path) -> Result<Vec<u8>> {
    if path != Path::new("-") {
        return read_key_file(path);
    }
    // Do not open /dev/stdin, because the pipe of a container can belong to another user.
    let mut bytes = Vec::new();
    let mut stdin = io::stdin().take(MAX_KEY_FILE_BYTES + 1);
    platform::workers::blocking(|| stdin.read_to_end(&mut bytes))?;
    let long = "standard input has more than 64 KiB, so it is not a file with keys";
    ensure!(
        bytes.len() as u64 <= MAX_KEY_FILE_BYTES,
        WrongUsage(long.into())
    );
    Ok(bytes)
}

/// Returns the bytes of a small file.
pub(crate) fn read_key_file(path: &Path) -> Result<Vec<u8>> {
    // A recovery and the renewal of a token call this on an async worker thread, so the read must
    // be marked as blocking.
    let bytes = platform::workers::blocking(|| key_files::read(path))
        .with_context(|| format!("reading {}", path.display()))?;
    anyhow::ensure!(
        bytes.len() as u64 <= MAX_KEY_FILE_BYTES,
        "{} has more than 64 KiB, so it is not a file with keys",
        path.display()
    );
    Ok(bytes)
}

/// Reads a file with a key for encryption. Text is returned as UTF-8, and a raw key of 32 bytes as
/// it is.
pub(crate) fn read_raw_key_or_text(path: &Path) -> Result<Vec<u8>> {
    let bytes = read_key_file(path)?;
    // Do not decode a raw key as text, because it can happen to begin with a byte order mark.
    if bytes.len() == 32 {
        return Ok(bytes);
    }
    let content = text::decode(&bytes);
    let about = || format!("{} is neither text nor 32 raw bytes", path.display());
    Ok(content.with_context(about)?.into_bytes())
}

/// Returns whether a line is a ciphertext from Vault.
pub(crate) fn is_ciphertext(line: &[u8]) -> bool {
    line.starts_with(b"vault:v")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_keys_are_read_as_windows_saves_them() {
        let key = "9f86d081884c7d659a2feaa0c55ad015";
        let text = format!("\u{feff}# new\r\n{key}\r\n");
        let raw = [&[0xff, 0xfe][..], &[b'a'; 30]].concat();
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, expected) in [
            (
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                key.as_bytes(),
            ),
            (
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                key.as_bytes(),
            ),
            (raw.clone(), &raw[..]),
        ] {
            std::fs::write(file.path(), bytes).unwrap();
            let keys = read_master_keys(file.path()).unwrap();
            assert_eq!(keys.all().collect::<Vec<_>>(), [expected]);
        }
    }

    #[test]
    fn raw_key_of_another_length_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [0xfc; 33]).unwrap();
        let error = read_raw_key_or_text(file.path()).unwrap_err().to_string();
        assert!(
            error.ends_with("is neither text nor 32 raw bytes"),
            "{error}"
        );
    }

    #[test]
    fn key_from_a_pipe_can_be_read_twice() {
        use std::io::Write;
        use std::os::fd::AsRawFd;

        let key = "9f86d081884c7d659a2feaa0c55ad015";
        let windows = format!("\u{feff}{key}\r\n");
        let contents: [Vec<u8>; 2] = [
            format!("{key}\n").into_bytes(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        let pipes = contents.map(|bytes| {
            let (reader, mut writer) = std::io::pipe().unwrap();
            writer.write_all(&bytes).unwrap();
            reader
        });
        for pipe in pipes.iter().chain(&pipes) {
            let path = format!("/dev/fd/{}", pipe.as_raw_fd());
            let keys = read_master_keys(Path::new(&path)).unwrap();
            assert_eq!(keys.all().collect::<Vec<_>>(), [key.as_bytes()]);
        }
    }
}
