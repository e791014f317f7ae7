//! The stores that `mc` knows: `local`, those of `MC_HOST_NAME`, and those in its file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use bootstrap::client_file::{ClientFile, DEFAULT_REGION};
use bootstrap::{RealDisk, SystemClock, text};
use client::{Connector, Endpoint, ExternalConnector, S3};
use domain::sigv4::AccessKey;
use serde_json::{Value, json};

/// A store, and a key for it.
pub(super) struct Alias {
    pub url: String,
    pub id: String,
    pub secret: String,
}

/// The places in which aliases are found.
pub(super) struct Aliases {
    /// `config.json`, in the format of the real `mc`.
    pub file: PathBuf,
    /// Returns the path of the *client file*, which has the address and credentials of the server
    /// in this container.
    pub own_server: fn() -> Option<PathBuf>,
}

impl Aliases {
    pub fn find(&self, name: &str) -> Result<Option<Alias>> {
        if let Some(url) = text::variable(&format!("MC_HOST_{name}")) {
            let (scheme, rest) = url.split_once("://").unwrap_or_default();
            let (key, host) = rest.rsplit_once('@').unwrap_or(("", rest));
            let (id, secret) = key.split_once(':').unwrap_or_default();
            return Ok(Some(Alias {
                url: format!("{scheme}://{host}"),
                id: id.into(),
                secret: secret.into(),
            }));
        }
        let config = self.read()?;
        let field = |field: &str| {
            config["aliases"][name][field]
                .as_str()
                .unwrap_or_default()
                .to_string()
        };
        let alias = Alias {
            url: field("url"),
            id: field("accessKey"),
            secret: field("secretKey"),
        };
        if name == "local" && alias.id.is_empty() {
            let own = self.own_server();
            let url = format!(
                "http://{}",
                own.as_ref()
                    .map_or("127.0.0.1:9000", |server| &server.endpoint)
            );
            let secret = own
                .and_then(|server| server.access_secret)
                .unwrap_or_default();
            return Ok(Some(Alias {
                url,
                id: admin_api::keys::access_key_id(&secret),
                secret,
            }));
        }
        Ok(Some(alias).filter(|alias| !alias.url.is_empty()))
    }

    pub fn save(&self, name: &str, alias: &Alias) -> Result<()> {
        let mut config = self.read()?;
        let entry = json!({
            "url": alias.url, "accessKey": alias.id, "secretKey": alias.secret,
            "api": "s3v4", "path": "auto",
        });
        let aliases = config.get_mut("aliases").and_then(Value::as_object_mut);
        aliases
            .context("the file has no aliases")?
            .insert(name.into(), entry);
        let written = std::fs::create_dir_all(self.file.parent().unwrap_or(Path::new(".")))
            .and_then(|()| {
                platform::disk::replace(&RealDisk, &self.file, config.to_string().as_bytes())
            });
        written.with_context(|| format!("writing {}", self.file.display()))
    }

    /// Returns the address of a store, and a connector to it.
    pub fn reach(&self, alias: &Alias) -> Result<(String, Arc<dyn Connector>)> {
        let endpoint = self.endpoint(alias)?;
        Ok((
            endpoint.address(),
            Arc::new(ExternalConnector::to(&endpoint, None)?),
        ))
    }

    pub fn endpoint(&self, alias: &Alias) -> Result<Endpoint> {
        let endpoint = Endpoint::parse(&alias.url);
        let mut endpoint =
            endpoint.with_context(|| format!("{}: expected http://HOST:PORT", alias.url))?;
        // A certificate is rarely valid for these loopback names, so use the server's local port
        // without TLS.
        if endpoint.is_tls
            && ["localhost", "127.0.0.1"].contains(&endpoint.host.as_str())
            && let Some(plain) = self
                .own_server()
                .and_then(|server| Endpoint::at(&server.endpoint, false))
        {
            endpoint = plain;
        }
        Ok(endpoint)
    }

    pub fn client(&self, alias: &Alias) -> Result<S3> {
        let (address, connector) = self.reach(alias)?;
        let region = self.own_server().and_then(|server| server.region);
        let key = AccessKey {
            id: alias.id.clone(),
            secret: alias.secret.clone().into(),
            region: region.unwrap_or(DEFAULT_REGION.into()),
        };
        Ok(S3::new(connector, Arc::new(SystemClock::new()), address, key).signing_headers())
    }

    /// Returns the client file of the server in this container. A user who cannot read that file
    /// needs an alias with a key.
    fn own_server(&self) -> Option<ClientFile> {
        ClientFile::read(&(self.own_server)()?).ok()
    }

    fn read(&self) -> Result<Value> {
        if !self.file.exists() {
            return Ok(json!({"version": "10", "aliases": {}}));
        }
        let about = || format!("reading {}", self.file.display());
        serde_json::from_str(&text::read(&self.file).with_context(about)?).with_context(about)
    }
}
