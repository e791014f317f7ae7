//! Master keys that the transit engine of Vault or OpenBao has encrypted.
//!
//! The file on the disk has only ciphertexts. A server asks Vault once, at its start, and keeps the
//! plain keys in its memory. So Vault is not on the path of any request.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api::http_client::HttpClient;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bootstrap::text;
use clap::Args;
use client::{Endpoint, ExternalClient};
use http::{HeaderValue, Method, Request};
use objects::encryption::MasterKeys;
use serde_json::{Value, json};

use crate::output::terminal::OneLine;
use crate::secrets::{is_ciphertext, read_key_file};

/// Binds each ciphertext to this use. It is part of the format of the file.
const ASSOCIATED_DATA: &str = "kvfs master key";

/// The time for a request.
const WITHIN: Duration = Duration::from_secs(10);

/// The way to Vault, and the file with the ciphertexts.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Vault")]
pub struct VaultOptions {
    /// Use this transit key, such as https://vault:8200/v1/transit/keys/kvfs.
    #[arg(long, env = "KVFS_VAULT_KEY_URL", value_name = "URL")]
    pub vault_key_url: Option<String>,
    /// Read the token for Vault from this file.
    #[arg(long, env = "KVFS_VAULT_TOKEN_FILE", value_name = "FILE")]
    pub vault_token_file: Option<PathBuf>,
    /// Trust the CAs in this PEM file, in place of those of the system.
    #[arg(long, env = "KVFS_VAULT_CA_FILE", value_name = "FILE")]
    pub vault_ca_file: Option<PathBuf>,
    /// Use this file with wrapped master keys.
    #[arg(long, env = "KVFS_WRAPPED_KEY_FILE", value_name = "FILE")]
    pub wrapped_key_file: Option<PathBuf>,
}

/// A transit key, and the file that it protects.
pub struct Vault {
    /// The URL of the mount.
    mount: String,
    name: String,
    token_file: PathBuf,
    ca: Option<PathBuf>,
    pub(super) file: PathBuf,
}

impl VaultOptions {
    /// Returns `None` if no option is given. The error says what is expected.
    pub fn check(self) -> Result<Option<Vault>, &'static str> {
        let (url, token_file, file) = match (
            self.vault_key_url,
            self.vault_token_file,
            self.wrapped_key_file,
        ) {
            (None, None, None) if self.vault_ca_file.is_none() => return Ok(None),
            (Some(url), Some(token), Some(file)) => (url, token, file),
            _ => return Err(Self::NEEDED),
        };
        let wrong = "a URL such as https://vault:8200/v1/transit/keys/kvfs";
        let (mount, name) = url
            .trim()
            .trim_end_matches('/')
            .rsplit_once("/keys/")
            .ok_or(wrong)?;
        let endpoint = mount
            .split_once("/v1/")
            .and_then(|it| Endpoint::parse(it.0))
            .ok_or(wrong)?;
        let address = endpoint
            .host
            .trim_matches(['[', ']'])
            .parse::<std::net::IpAddr>();
        if !(endpoint.is_tls
            || endpoint.host == "localhost"
            || address.is_ok_and(|it| it.is_loopback()))
        {
            return Err("https:// for a Vault on another machine, because it sends the plain key");
        }
        let ca = self.vault_ca_file.or_else(bootstrap::tls::system_cas);
        Ok(Some(Vault {
            mount: mount.into(),
            name: name.into(),
            token_file,
            ca,
            file,
        }))
    }

    pub(super) const NEEDED: &str =
        "all of KVFS_VAULT_KEY_URL, KVFS_VAULT_TOKEN_FILE and KVFS_WRAPPED_KEY_FILE";
}

impl Vault {
    /// Returns the lines of the file.
    pub fn ciphertexts(&self) -> Result<Vec<String>> {
        let text = String::from_utf8_lossy(&read_key_file(&self.file)?).into_owned();
        let lines = text.split(['\n', '\r']).map(text::trimmed);
        let lines: Vec<String> = lines
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
            .map(Into::into)
            .collect();
        // The error quotes no line, which could be a plain key.
        ensure!(
            !lines.is_empty() && lines.iter().all(|it| is_ciphertext(it.as_bytes())),
            "{} must have lines that begin with vault:v, as `kvfs kms wrap` writes them",
            self.file.display()
        );
        Ok(lines)
    }

    /// Decrypts all keys in the file.
    pub async fn master_keys(&self) -> Result<MasterKeys> {
        let mut keys = Vec::new();
        for line in self.ciphertexts()? {
            keys.push(self.decrypt(&line).await?);
        }
        MasterKeys::unwrapped(keys).map_err(|why| anyhow!(why))
    }

    /// Encrypts a key, and checks that it comes back.
    pub(super) async fn encrypt(&self, key: &[u8]) -> Result<String> {
        // `encrypt` would create a key for a mistyped name.
        self.call("keys", None).await?;
        let data = self
            .call("encrypt", Some(("plaintext", &BASE64_STANDARD.encode(key))))
            .await?;
        let line = data["ciphertext"]
            .as_str()
            .context("Vault has sent no ciphertext")?;
        ensure!(
            self.decrypt(line).await? == key,
            "Vault has returned another key"
        );
        Ok(line.into())
    }

    async fn decrypt(&self, line: &str) -> Result<Vec<u8>> {
        let data = self.call("decrypt", Some(("ciphertext", line))).await?;
        let key = data["plaintext"]
            .as_str()
            .and_then(|it| BASE64_STANDARD.decode(it).ok());
        key.context("Vault has sent no plaintext")
    }

    /// Sends a request, and returns the `data` of its response. The files are read each time,
    /// because Vault Agent replaces them.
    async fn call(&self, verb: &str, field: Option<(&str, &str)>) -> Result<Value> {
        let url = format!("{}/{verb}/{}", self.mount, self.name);
        let bound = BASE64_STANDARD.encode(ASSOCIATED_DATA);
        let body =
            field.map(|(name, value)| json!({ name: value, "associated_data": bound }).to_string());
        let request = Request::builder()
            .method(field.map_or(Method::GET, |_| Method::POST))
            .uri(&url)
            .header("x-vault-token", token(&self.token_file)?)
            .header("x-vault-request", "true")
            .body(body.unwrap_or_default().into())?;
        let response = ExternalClient::new(self.ca.clone(), WITHIN)
            .send(request)
            .await;
        let response = response.map_err(|why| anyhow!("Vault does not respond: {why}"))?;

        // A proxy can send a page in place of JSON.
        let mut json: serde_json::Map<_, _> =
            serde_json::from_slice(response.body()).unwrap_or_default();
        let said = json
            .get("errors")
            .and_then(|it| it[0].as_str())
            .unwrap_or_default();
        let said = OneLine(said.chars().take(200).collect::<String>());
        match response.status().as_u16() {
            200 => Ok(json.remove("data").unwrap_or_default()),
            403 => bail!(
                "Vault refuses the token in {}: it is wrong, has expired, or may not use {url}",
                self.token_file.display()
            ),
            404 => bail!("Vault has no transit key at {url}"),
            400 if verb == "decrypt" => bail!(
                "Vault cannot decrypt {}: {said}. It needs the transit key and the version that \
                 have encrypted it",
                self.file.display()
            ),
            503 if said.0.contains("sealed") => bail!("Vault is sealed: unseal it"),
            status => bail!("Vault responds to {url} with {status}: {said}"),
        }
    }
}

fn token(path: &Path) -> Result<HeaderValue> {
    let text = String::from_utf8_lossy(&read_key_file(path)?).into_owned();
    let token = HeaderValue::from_str(text::trimmed(&text))
        .ok()
        .filter(|it| !it.is_empty());
    let mut token =
        token.with_context(|| format!("{} must have a token, in one line", path.display()))?;
    token.set_sensitive(true);
    Ok(token)
}
