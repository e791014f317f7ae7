//! Secrets: creates them, keeps them in files that only the owner can read, and never prints them.

use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use domain::peer_auth::MIN_SECRET_BYTES;
use platform::Entropy;
use tempfile::NamedTempFile;

use crate::{os, temporary};

/// Secret bytes. `Debug` and `Display` do not show them.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    /// Creates a secret from `text`, without surrounding white space. It must have at least 16
    /// bytes.
    pub fn new(text: &str) -> Result<Self, ShortSecret> {
        let bytes = crate::text::trimmed(text).as_bytes();
        if bytes.len() < MIN_SECRET_BYTES {
            Err(ShortSecret { found: bytes.len() })
        } else {
            Ok(Self(bytes.into()))
        }
    }

    /// Creates a random secret of 32 bytes, written as 64 hex digits.
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut bytes = [0; 32];
        entropy.fill(&mut bytes);
        Self(domain::id::hex(&bytes).into_bytes().into())
    }

    /// Returns the bytes, for signing.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Returns the text, for a header or a file.
    pub fn expose_text(&self) -> String {
        String::from_utf8_lossy(&self.0).into()
    }

    /// Returns the bytes as a shared slice.
    pub fn share(&self) -> Arc<[u8]> {
        self.0.clone()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// The secret is too short to be safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "secret too short: expected at least {MIN_SECRET_BYTES} bytes, found {found}; \
         create one with `openssl rand -hex 32`"
)]
pub struct ShortSecret {
    /// Length in bytes.
    pub found: usize,
}

/// Reads a secret from the file at `path`. Returns an error if the secret is too short, or if other
/// users can access the file. The latter is tolerated on a file system where `chmod` has no effect.
pub fn read(path: &Path) -> io::Result<Secret> {
    let mode = fs::metadata(path)?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 && !is_mode_fixed(path) {
        let message = format!(
            "{} has mode {mode:03o}, so other users can access it: run `chmod 600 {}`",
            path.display(),
            crate::shell::quote(&path.to_string_lossy())
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
    }
    Secret::new(&crate::text::read(path)?).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{}: {error}", path.display()),
        )
    })
}

/// Reads the secret from the file at `path`. If there is no file, creates a secret and writes it
/// there, synced and with mode 0600.
pub fn read_or_generate(path: &Path, entropy: &dyn Entropy) -> io::Result<Secret> {
    match read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        found => return found,
    }

    let secret = Secret::generate(entropy);
    let mut file = temporary::beside(path)?;
    file.write_all(secret.expose())?;
    os::sync_all(file.as_file())?;

    if let Err(refused) = file.persist_noclobber(path) {
        if path.try_exists()? {
            // Another process has created the secret meanwhile.
            return read(path);
        }
        // Some Windows shares have neither an exclusive rename nor hard links, and the manual
        // promises that a server starts on them.
        refused.file.persist(path)?;
    }
    temporary::sync_name(path)?;
    Ok(secret)
}

/// Returns whether other users can access even a private file in `directory`, as on a Windows
/// share. It creates an empty file for a moment, and returns `false` if it cannot.
pub fn has_fixed_modes(directory: &Path) -> bool {
    let is_open = |found: fs::Metadata| found.permissions().mode() & 0o077 != 0;
    let found = NamedTempFile::new_in(directory).and_then(|file| file.as_file().metadata());
    found.is_ok_and(is_open)
}

/// Returns whether `text` is a public key or a certificate, which is meant to be handed out.
pub fn is_public(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    let marks = [
        "PUBLIC KEY-----",
        "PUBLIC KEY ----",
        "PUBLIC KEY BLOCK",
        "-----BEGIN CERTIFICATE",
    ];
    let is_of_ssh = ["ssh-", "ecdsa-", "sk-"]
        .iter()
        .any(|prefix| text.starts_with(prefix));
    let is_marked = marks.iter().any(|mark| text.contains(mark));
    (is_marked || is_of_ssh && text.contains(" AAAA")) && !text.contains("PRIVATE KEY")
}

fn is_mode_fixed(file: &Path) -> bool {
    // Resolve symbolic links first, because a link can lead to another file system.
    file.canonicalize()
        .is_ok_and(|path| has_fixed_modes(temporary::directory_of(&path)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SystemEntropy;

    #[test]
    fn secret_is_created_once_and_never_printed() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("cluster-secret");
        let generated = read_or_generate(&path, &SystemEntropy)?;
        assert_eq!(read_or_generate(&path, &SystemEntropy)?, generated);
        assert_eq!(generated.expose().len(), 64);
        assert_eq!(fs::metadata(&path)?.permissions().mode() & 0o777, 0o600);
        assert_eq!(format!("{generated:?} {generated}"), "(secret) (secret)");
        assert_eq!(
            fs::read_dir(home.path())?.count(),
            1,
            "no temporary file may remain"
        );
        Ok(())
    }

    #[test]
    fn concurrent_writers_agree_on_one_secret() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("cluster-secret");
        let generate = || read_or_generate(&path, &SystemEntropy).unwrap();
        let secrets = std::thread::scope(|scope| {
            let writers = [(); 8].map(|()| scope.spawn(generate));
            writers.map(|writer| writer.join().unwrap())
        });
        let stored = read(&path)?;
        assert!(secrets.iter().all(|secret| *secret == stored));
        assert_eq!(fs::read_dir(home.path())?.count(), 1);
        Ok(())
    }

    #[test]
    fn short_and_readable_secrets_are_rejected() -> io::Result<()> {
        assert_eq!(
            Secret::new(" fifteen bytes..\n"),
            Err(ShortSecret { found: 15 })
        );
        let home = tempfile::tempdir()?;
        let path = home.path().join("secret");
        fs::write(&path, "sixteen bytes or more")?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644))?;
        assert_eq!(
            read(&path).map_err(|error| error.kind()),
            Err(io::ErrorKind::PermissionDenied)
        );
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        assert_eq!(read(&path)?.expose(), b"sixteen bytes or more");
        Ok(())
    }
}
