//! The session of a command: the address of the store, and the place for the result.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use api::keys::access_key_id;
use bootstrap::client_file::{ClientFile, DEFAULT_REGION, FIRST_KID};
use bootstrap::settings::{Problem, Reader, SettingsError, Sources};
use bootstrap::text::variable;
use bootstrap::{Secret, SystemClock};
use clap::Args;
use client::{
    Connector, Http, HttpAdmin, HttpChunkStore, HttpMetadata, Native, S3, TcpConnector,
    http_metadata,
};
use domain::sigv4::AccessKey;
use serde::Serialize;

use crate::errors::{NoAccessKey, NoKey, NoStore};
use crate::link::{self, Link};
use crate::output::Output;

/// The address of the store and the output format.
#[derive(Args, Clone, Debug, Default)]
pub struct ClientOptions {
    /// Address of the gateway, host:port. Default: the `kvfs up` of this directory
    /// (kvfs-data/client.toml).
    #[arg(
        long,
        alias = "edge",
        global = true,
        env = "KVFS_ENDPOINT",
        value_name = "HOST:PORT",
        help_heading = "Client options"
    )]
    pub endpoint: Option<String>,
    /// File with the address and the keys of a store.
    #[arg(
        long,
        global = true,
        env = "KVFS_CLIENT",
        value_name = "FILE",
        help_heading = "Client options"
    )]
    pub client: Option<PathBuf>,
    /// Addresses of the coordinators for administration, host:port, separated by commas. Only
    /// needed if they are not at the gateway.
    #[arg(
        long,
        global = true,
        env = "KVFS_COORD",
        value_name = "HOST:PORT,…",
        help_heading = "Client options"
    )]
    pub coord: Option<String>,
    /// Output format.
    #[arg(long, global = true, value_enum, default_value_t = Output::Text, help_heading = "Client \
    options")]
    pub output: Output,
    /// The same as `--output json`.
    #[arg(long, global = true, hide = true)]
    pub json: bool,
    /// The client for administration, if the caller has one, as in the simulator.
    #[arg(skip)]
    pub admin: Option<GivenAdmin>,
}

/// A client that takes the place of an address and a token.
#[derive(Clone)]
pub struct GivenAdmin(pub HttpAdmin);

impl std::fmt::Debug for GivenAdmin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("GivenAdmin").finish_non_exhaustive()
    }
}

impl ClientOptions {
    /// Returns the output format.
    pub fn output(&self) -> Output {
        if self.json { Output::Json } else { self.output }
    }

    /// Returns the path of the client file: the one in the options, that of this container's
    /// server, or that of this directory.
    pub(crate) fn client_path(&self) -> Option<PathBuf> {
        let default = Path::new("kvfs-data").join("client.toml");
        let default = Some(default).filter(|path| path.exists());
        let named = self.client.clone();
        named.or_else(crate::container::client_file).or(default)
    }

    fn client_file(&self) -> Result<Option<ClientFile>> {
        let path = self.client_path();
        Ok(path.map(|path| ClientFile::read(&path)).transpose()?)
    }
}

/// The session of a command.
pub struct Session<'a> {
    /// The way to the store.
    pub store: &'a ClientOptions,
    /// Format of the result.
    pub output: Output,
    /// Where the result goes.
    pub out: &'a mut dyn Write,
}

impl Session<'_> {
    /// Writes the result as JSON, or calls `text` to write it as text.
    pub fn show<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&mut dyn Write, &T) -> io::Result<()>,
    ) -> Result<()> {
        Ok(self.output.write(&mut *self.out, value, text)?)
    }

    /// Like [`Self::show`], for a command that keeps running: its JSON has one value in each line.
    pub(crate) fn show_line<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&mut dyn Write, &T) -> io::Result<()>,
    ) -> Result<()> {
        match self.output {
            Output::Text => text(self.out, value)?,
            Output::Json => writeln!(self.out, "{}", serde_json::to_string(value)?)?,
        }
        Ok(self.out.flush()?)
    }

    /// Returns a client for the gateway.
    pub fn native(&self) -> Result<Native> {
        let (address, connector) = self.gateway()?;
        // A gateway without authentication accepts any signature.
        let (kid, secret) = url_key(self.store.client_file()?)?
            .unwrap_or_else(|| (FIRST_KID.into(), b"unsigned".to_vec()));
        let clock = Arc::new(SystemClock::new());
        Ok(Native::new(connector, clock, address, &kid, &secret))
    }

    /// Returns the access key for the S3 API of the store: that of `KVFS_SECRET_ACCESS_KEY` or of
    /// the client file. A key that was brought from another store also needs `KVFS_ACCESS_KEY_ID`.
    pub fn access_key(&self) -> Result<AccessKey> {
        let file = self.store.client_file()?;
        let region = file.as_ref().and_then(|file| file.region.clone());
        let secret = variable("KVFS_SECRET_ACCESS_KEY");
        let secret = secret.or(file.and_then(|file| file.access_secret));
        let secret = secret.ok_or_else(|| anyhow!(NoAccessKey))?;
        Ok(AccessKey {
            id: variable("KVFS_ACCESS_KEY_ID").unwrap_or_else(|| access_key_id(&secret)),
            secret: secret.into_bytes(),
            region: region.unwrap_or_else(|| DEFAULT_REGION.into()),
        })
    }

    /// Returns a client for the S3 API of the gateway.
    pub fn s3(&self) -> Result<S3> {
        let (address, connector) = self.gateway()?;
        let clock = Arc::new(SystemClock::new());
        Ok(S3::new(connector, clock, address, self.access_key()?))
    }

    /// Returns whether commands for objects use S3: they have an access key, and no URL key.
    pub(crate) fn uses_s3(&self) -> Result<bool> {
        Ok(url_key(self.store.client_file()?)?.is_none() && self.access_key().is_ok())
    }

    /// Returns the URL at which other machines reach the store, without a slash at its end.
    pub(crate) async fn public_url(&self) -> Result<String> {
        Ok(format!("{}://{}", self.scheme(), self.gateway()?.0))
    }

    /// Returns a client for the S3 API of the gateway with another key.
    pub(crate) fn s3_with(&self, id: &str, secret: &str) -> Result<S3> {
        let (address, connector) = self.gateway()?;
        let key = AccessKey {
            id: id.into(),
            secret: secret.into(),
            ..self.access_key()?
        };
        Ok(S3::new(
            connector,
            Arc::new(SystemClock::new()),
            address,
            key,
        ))
    }

    /// Returns the address of the gateway, and how to connect to it.
    pub(crate) fn gateway(&self) -> Result<(String, Arc<dyn Connector>)> {
        let file = self.store.client_file()?;
        let endpoint = self.store.endpoint.clone();
        let endpoint = endpoint.or(file.map(|file| file.endpoint));
        let endpoint = endpoint.ok_or_else(|| anyhow!(NoStore))?;
        let (mut addresses, connector) = reached(&endpoint)?;
        Ok((addresses.swap_remove(0), connector))
    }

    /// Returns the scheme of the gateway's URLs.
    pub(crate) fn scheme(&self) -> &'static str {
        match variable("KVFS_TLS_CA") {
            Some(_) => "https",
            None => "http",
        }
    }

    /// Returns the admin token from the environment or from the client file.
    pub(crate) fn admin_token(&self) -> Result<Option<String>> {
        let file = self.store.client_file()?;
        Ok(variable("KVFS_ADMIN_TOKEN").or(file.and_then(|file| file.admin_token)))
    }

    /// Returns a client for signing. It needs a key but no store.
    pub fn signer(&self) -> Result<Native> {
        let key = url_key(self.store.client_file()?)?;
        let (kid, secret) = key.ok_or_else(|| anyhow!(NoKey))?;
        let clock = Arc::new(SystemClock::new());
        Ok(Native::new(
            Arc::new(TcpConnector),
            clock,
            "",
            &kid,
            &secret,
        ))
    }

    /// Returns a client for the admin API.
    pub fn admin(&self) -> Result<HttpAdmin> {
        if let Some(GivenAdmin(admin)) = &self.store.admin {
            return Ok(admin.clone());
        }

        let file = self.store.client_file()?;
        let named = self.store.coord.clone().or(self.store.endpoint.clone());
        let known = file
            .as_ref()
            .map(|file| file.admin.clone().unwrap_or_else(|| file.endpoint.clone()));
        let address = named.or(known).ok_or_else(|| anyhow!(NoStore))?;
        let token = self.admin_token()?.unwrap_or_default();
        let (addresses, connector) = reached(&address)?;
        let http = Http::new(connector, Arc::new(SystemClock::new()), None);
        Ok(HttpAdmin::new(http, addresses, token))
    }

    /// Returns a client for the metadata, which only processes of the cluster normally use.
    pub fn metadata(&self) -> Result<HttpMetadata> {
        let coord = self.store.coord.as_ref();
        let coord =
            coord.ok_or_else(|| anyhow!("name the coordinators with --coord HOST:PORT,…"))?;
        let secret = variable("KVFS_CLUSTER_SECRET").map(|secret| Arc::from(secret.as_bytes()));
        let (addresses, connector) = reached(coord)?;
        let http = Http::new(connector, Arc::new(SystemClock::new()), secret);
        Ok(http_metadata(http, addresses))
    }

    /// Returns the cluster secret, if the environment has one.
    pub fn cluster_secret(&self) -> Result<Option<Secret>> {
        let secret = std::env::var("KVFS_CLUSTER_SECRET").ok();
        let secret = secret
            .filter(|it| !it.is_empty())
            .map(|it| Secret::new(&it));
        secret.transpose().context("KVFS_CLUSTER_SECRET")
    }

    /// Returns a client for a data node, which only processes of the cluster normally use.
    pub fn data_node(&self, address: &str) -> Result<HttpChunkStore> {
        let secret = self.cluster_secret()?.map(|secret| secret.share());
        let (mut addresses, connector) = reached(address)?;
        let http = Http::new(connector, Arc::new(SystemClock::new()), secret);
        Ok(HttpChunkStore::new(http, addresses.swap_remove(0)))
    }
}

/// Returns the `host:port` of each address in a list, and the connector: TLS if `KVFS_TLS_CA` is
/// set, else plain HTTP.
///
/// Fails if the scheme of an address does not match.
fn reached(list: &str) -> Result<(Vec<String>, Arc<dyn Connector>)> {
    let mut reader = Reader::new(Sources::from_process());
    let files = link::any_link(&mut reader);
    reader.finish()?;
    let one = |address: &str| {
        let value = address.trim();
        link::bare(value, files.is_some(), "KVFS_TLS_CA")
            .map(str::to_owned)
            .map_err(|expected| {
                let name = "the address of the store".to_owned();
                SettingsError(vec![Problem {
                    name,
                    value: value.to_owned(),
                    expected,
                }])
            })
    };

    let addresses = list.split(',').map(one).collect::<Result<_, _>>()?;
    Ok((addresses, Link::open(files)?.connector()))
}

/// Returns the URL key from the environment or from the client file.
fn url_key(file: Option<ClientFile>) -> Result<Option<(String, Vec<u8>)>> {
    match variable("EDGE_URLKEY_SECRET") {
        Some(secret) => {
            let kid = variable("EDGE_URLKEY_PRIMARY_KID").unwrap_or_else(|| FIRST_KID.into());
            Ok(Some((kid, secret.into_bytes())))
        }
        None => file
            .map(|file| Ok((file.kid.clone(), file.secret_bytes()?)))
            .transpose(),
    }
}
