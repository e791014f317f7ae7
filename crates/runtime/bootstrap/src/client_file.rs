//! The file `client.toml`, which contains the address of the gateway and the keys for it. `kvfs up`
//! writes it. Its mode is 0600, because it contains secrets.

use std::io::{Error, Result, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The region of the S3 API, unless the file names another one.
pub const DEFAULT_REGION: &str = "us-east-1";

/// Name of a new cluster's first URL key. Such keys sign the URLs of the native API.
pub const FIRST_KID: &str = "v1";

/// Content of the file.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientFile {
    /// Address of the gateway, as `host:port`.
    pub endpoint: String,
    /// Address of the admin API, if it is not the gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<String>,
    /// Id of the URL key.
    pub kid: String,
    /// Secret of the URL key: printable text, or `hex:` followed by its bytes in hex. See
    /// [`Self::secret_bytes`].
    pub secret: String,
    /// Admin token. Only administrators need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_token: Option<String>,
    /// Secret access key for S3. The access key id is derived from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_secret: Option<String>,
    /// Region of the S3 API. It is left out if it is [`DEFAULT_REGION`], because earlier versions
    /// refuse a file with this field.
    #[serde(default, skip_serializing_if = "is_default_region")]
    pub region: Option<String>,
}

fn is_default_region(region: &Option<String>) -> bool {
    region
        .as_ref()
        .is_none_or(|region| region == DEFAULT_REGION)
}

impl ClientFile {
    /// Returns the secret of the URL key as bytes.
    pub fn secret_bytes(&self) -> Result<Vec<u8>> {
        secret_bytes(&self.secret)
    }

    /// Reads the file at `path`.
    pub fn read(path: &Path) -> Result<Self> {
        let read = crate::text::read(path).and_then(|text| Self::parse(&text));
        read.map_err(|error| with_path("reading", path, &error))
    }

    /// Parses the text of a file.
    pub fn parse(text: &str) -> Result<Self> {
        toml::from_str(text).map_err(|error| {
            let problem = crate::text::toml_problem(text, &error);
            Error::other(format!("it is not a client file: {problem}"))
        })
    }

    /// Returns the text of the file.
    pub fn to_text(&self) -> Result<String> {
        let fields = toml::to_string(self).map_err(Error::other)?;
        Ok(format!(
            "# Address of this cluster and keys for it. Keep this file secret.\n{fields}"
        ))
    }

    /// Writes the file atomically, with mode 0600.
    pub fn write(&self, path: &Path) -> Result<()> {
        let text = self.to_text()?;
        // Release 0.9.0 leaves this file if it is killed. Usually there is none.
        std::fs::remove_file(path.with_extension("toml.new")).ok();

        let write = || -> Result<()> {
            let mut file = crate::temporary::beside(path)?;
            file.write_all(text.as_bytes())?;
            crate::os::sync_all(file.as_file())?;
            file.persist(path)?;
            Ok(())
        };
        write().map_err(|error| with_path("writing", path, &error))
    }
}

/// Encodes a secret for the file.
pub fn secret_text(secret: &[u8]) -> String {
    match std::str::from_utf8(secret) {
        Ok(text)
            if text
                .chars()
                .all(|char| char.is_ascii_graphic() || char == ' ')
                && !text.starts_with(HEX) =>
        {
            text.to_string()
        }
        _ => format!("{HEX}{}", domain::id::hex(secret)),
    }
}

/// Decodes a secret from the file.
pub fn secret_bytes(text: &str) -> Result<Vec<u8>> {
    match text.strip_prefix(HEX) {
        None => Ok(text.as_bytes().to_vec()),
        Some(digits) => {
            let rotation = admin_api::keys::Rotation {
                kid: String::new(),
                secret_hex: digits.to_string(),
                is_primary: None,
            };
            rotation
                .secret()
                .map_err(|error| Error::other(format!("the client file's secret: {error}")))
        }
    }
}

const HEX: &str = "hex:";

fn with_path(doing: &str, path: &Path, error: &Error) -> Error {
    Error::new(error.kind(), format!("{doing} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_file_preserves_any_secret() -> Result<()> {
        let home = tempfile::tempdir()?;
        for secret in [
            &b"plain text of a secret"[..],
            &[0xff; 16],
            b"hex:looks like it, and is not",
            b"two\nlines of a secret",
        ] {
            let file = ClientFile {
                endpoint: "127.0.0.1:8000".into(),
                admin: None,
                kid: "v2".into(),
                secret: secret_text(secret),
                admin_token: None,
                access_secret: None,
                region: None,
            };
            let path = home.path().join("client.toml");
            file.write(&path)?;
            assert_eq!(ClientFile::read(&path)?.secret_bytes()?, secret);
        }

        Ok(())
    }
}
