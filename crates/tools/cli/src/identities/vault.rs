//! Master keys that the transit engine of Vault or OpenBao has encrypted.
//!
//! The file on the disk has only ciphertexts. A server asks Vault at its start, and keeps the plain
//! keys in its memory. So Vault is not on the path of any request.

mod renewal;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api::http_client::HttpClient;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bootstrap::text;
use bytes::Bytes;
use clap::Args;
use client::{Endpoint, ExternalClient};
use http::{HeaderValue, Method, Request, Response};
use objects::encryption::MasterKeys;
use platform::sync::Mutex;
use serde_json::{Value, json};

use crate::output::terminal::OneLine;
use crate::secrets::{is_ciphertext, read_key_file};

/// The associated data of each ciphertext, which keeps a ciphertext for another purpose from being
/// accepted. It is part of the format of the file.
const ASSOCIATED_DATA: &str = "kvfs master key";

/// The timeout of a request.
const WITHIN: Duration = Duration::from_secs(10);

/// The connection to Vault, and the file with the ciphertexts.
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
    /// Use this file of master keys that Vault has encrypted.
    #[arg(long, env = "KVFS_WRAPPED_KEY_FILE", value_name = "FILE")]
    pub wrapped_key_file: Option<PathBuf>,
}

/// A transit key, and the file that it protects.
pub struct Vault {
    /// The URL at which the transit engine is mounted.
    mount: String,
    endpoint: Endpoint,
    name: String,
    token_file: PathBuf,
    ca: Option<PathBuf>,
    pub(super) file: PathBuf,
    /// The last token that was found to have a limited number of uses. The periodic check skips it,
    /// so as not to use it up.
    limited_token: Mutex<Option<HeaderValue>>,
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
            .and_then(|parts| Endpoint::parse(parts.0))
            .ok_or(wrong)?;
        if !is_private(&endpoint) {
            return Err("https:// for a Vault on another machine, because it sends the plain key");
        }
        let ca = self.vault_ca_file.or_else(bootstrap::tls::system_cas);
        Ok(Some(Vault {
            mount: mount.into(),
            endpoint,
            name: name.into(),
            token_file,
            ca,
            file,
            limited_token: Mutex::default(),
        }))
    }

    pub(super) const NEEDED: &str =
        "all of KVFS_VAULT_KEY_URL, KVFS_VAULT_TOKEN_FILE and KVFS_WRAPPED_KEY_FILE";
}

impl Vault {
    /// Returns whether one of its files is a pipe or a device.
    pub fn reads_stream(&self) -> bool {
        let mut paths = [&self.file, &self.token_file].into_iter().chain(&self.ca);
        paths.any(|path| bootstrap::key_files::is_stream(path))
    }

    /// Returns the lines of the file.
    pub fn ciphertexts(&self) -> Result<Vec<String>> {
        let text = text::decode_lossy(&read_key_file(&self.file)?);
        let lines = text.split(['\n', '\r']).map(text::trimmed);
        let lines: Vec<String> = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(Into::into)
            .collect();
        // The error quotes no line, which could be a plain key.
        ensure!(
            !lines.is_empty() && lines.iter().all(|line| is_ciphertext(line.as_bytes())),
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

    /// Encrypts a key, and checks that Vault can decrypt it again.
    pub(super) async fn encrypt(&self, key: &[u8]) -> Result<String> {
        // Check that the transit key exists, because `encrypt` would create a key for a mistyped
        // name.
        self.call("keys", None).await?;
        let data = self
            .call("encrypt", Some(("plaintext", &BASE64_STANDARD.encode(key))))
            .await?;
        let line = data["ciphertext"]
            .as_str()
            .context("Vault sent no ciphertext")?;
        ensure!(
            self.decrypt(line).await? == key,
            "Vault returned a different key from the one that it was asked to encrypt"
        );
        Ok(line.into())
    }

    async fn decrypt(&self, line: &str) -> Result<Vec<u8>> {
        let data = self.call("decrypt", Some(("ciphertext", line))).await?;
        let key = data["plaintext"]
            .as_str()
            .and_then(|text| BASE64_STANDARD.decode(text).ok());
        key.context("Vault sent no plaintext")
    }

    /// Sends a request, and returns the `data` of its response. The token file and the CA file are
    /// read each time, because Vault Agent replaces them.
    async fn call(&self, verb: &str, field: Option<(&str, &str)>) -> Result<Value> {
        let url = format!("{}/{verb}/{}", self.mount, self.name);
        let bound = BASE64_STANDARD.encode(ASSOCIATED_DATA);
        let body =
            field.map(|(name, value)| json!({ name: value, "associated_data": bound }).to_string());
        let response = self.send(&url, body).await?;

        // A proxy can respond with an HTML page instead of JSON.
        let mut json: serde_json::Map<_, _> =
            serde_json::from_slice(response.body()).unwrap_or_default();
        let said = json
            .get("errors")
            .and_then(|errors| errors[0].as_str())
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
                 encrypted it",
                self.file.display()
            ),
            503 if said.0.contains("sealed") => bail!("Vault is sealed: unseal it"),
            status => bail!("Vault responds to {url} with {status}: {said}"),
        }
    }

    /// Sends a POST, or a GET if there is no body. Follows a standby's redirect to the active node.
    async fn send(&self, url: &str, body: Option<String>) -> Result<Response<Bytes>> {
        let token = token(&self.token_file)?;
        let client = ExternalClient::new(self.ca.clone(), WITHIN)
            .returning_redirects()
            .with_ca_option("KVFS_VAULT_CA_FILE");
        let mut url = url.to_string();
        for _ in 0..2 {
            let request = Request::builder()
                .method(body.as_ref().map_or(Method::GET, |_| Method::POST))
                .uri(&url)
                .header("x-vault-token", token.clone())
                .header("x-vault-request", "true")
                .body(Bytes::from(body.clone().unwrap_or_default()))?;
            let response = client.send(request).await;
            let response = response.map_err(|why| anyhow!("Vault does not respond: {why}"))?;
            let (307 | 308, Some(location)) = (
                response.status().as_u16(),
                response.headers().get("location"),
            ) else {
                return Ok(response);
            };
            url = String::from_utf8_lossy(location.as_bytes()).into_owned();
            check_redirect(&self.endpoint, &url)?;
        }
        bail!("Vault redirects more than once: check the api_addr of its nodes")
    }
}

/// Returns whether requests to an endpoint are safe from eavesdropping.
fn is_private(endpoint: &Endpoint) -> bool {
    let address = endpoint
        .host
        .trim_matches(['[', ']'])
        .parse::<std::net::IpAddr>();
    endpoint.is_tls
        || endpoint.host == "localhost"
        || address.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Fails if the token and the key would be less safe at `location` than at `origin`.
fn check_redirect(origin: &Endpoint, location: &str) -> Result<()> {
    let target = location
        .split_once("/v1/")
        .and_then(|(base, _)| Endpoint::parse(base));
    let target = target.context("Vault redirects to an address outside of its API")?;
    ensure!(
        is_private(&target) && (target.is_tls || !origin.is_tls),
        "Vault redirects to {}; expected https:// in the api_addr of its active node",
        target.url()
    );
    Ok(())
}

fn token(path: &Path) -> Result<HeaderValue> {
    let text = text::decode_lossy(&read_key_file(path)?);
    let token = HeaderValue::from_str(text::trimmed(&text))
        .ok()
        .filter(|token| !token.is_empty());
    let mut token =
        token.with_context(|| format!("{} must have a token, in one line", path.display()))?;
    token.set_sensitive(true);
    Ok(token)
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use http::{HeaderMap, StatusCode};

    use super::*;

    async fn serve(router: Router) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/v1/transit", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        url
    }

    async fn standby_of(active: &str, status: StatusCode) -> String {
        let response = (status, [("location", format!("{active}/decrypt/kvfs"))]);
        serve(Router::new().fallback(move || std::future::ready(response.clone()))).await
    }

    #[tokio::test]
    async fn vault_follows_one_redirect() {
        async fn decrypt(headers: HeaderMap, body: String) -> &'static str {
            assert_eq!(headers["x-vault-token"], "token");
            assert!(body.contains("vault:v1:abc"));
            r#"{"data": {"plaintext": "a2V5"}}"#
        }
        let active = serve(Router::new().fallback(decrypt)).await;
        let standby = standby_of(&active, StatusCode::TEMPORARY_REDIRECT).await;
        let moved = standby_of(&active, StatusCode::PERMANENT_REDIRECT).await;
        let second = standby_of(&standby, StatusCode::TEMPORARY_REDIRECT).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "token").unwrap();

        for (mount, works) in [(standby, true), (moved, true), (second, false)] {
            let options = VaultOptions {
                vault_key_url: Some(format!("{mount}/keys/kvfs")),
                vault_token_file: Some(file.path().into()),
                vault_ca_file: None,
                wrapped_key_file: Some("unused".into()),
            };
            let vault = options.check().unwrap().unwrap();
            let key = vault.decrypt("vault:v1:abc").await;
            assert_eq!(key.is_ok(), works, "{key:?}");
        }
    }

    #[test]
    fn vault_redirect_keeps_the_rule_about_tls() {
        for (origin, location, is_allowed) in [
            ("https://a.test", "https://b.test:8200/v1/x", true),
            ("http://localhost", "http://[::1]:8200/v1/x", true),
            ("http://localhost", "http://b.test/v1/x", false),
            ("https://a.test", "http://localhost/v1/x", false),
            ("https://a.test", "https://b.test/login", false),
        ] {
            let checked = check_redirect(&Endpoint::parse(origin).unwrap(), location);
            assert_eq!(checked.is_ok(), is_allowed, "{location}");
        }
    }
}
