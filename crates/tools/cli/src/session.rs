//! The session of a command: the address of the store, the clients for it, and the place for the
//! result.
//!
//! A local server writes its address and credentials to a *client file*. Requests to the S3 API
//! need an access key, and those to kvfs's native HTTP API need a *URL key*.

mod data_dir;
pub(crate) mod login;
mod own_addresses;
mod sources;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::buckets::summary::{BucketSummary, WhichSummary};
use admin_api::caller::CallerInfo;
use admin_api::endpoints::{CALLER, SUMMARY};
use anyhow::{Context, Result, anyhow};
use bootstrap::client_file::FIRST_KID;
use bootstrap::settings::{Problem, Reader, SettingsError, Sources};
use bootstrap::text::variable;
use bootstrap::tls::{ClientFiles, system_cas};
use bootstrap::{Secret, SystemClock};
use clap::Args;
use client::{
    Connector, Endpoint, Http, HttpAdmin, HttpChunkStore, HttpMetadata, Native, S3, TcpConnector,
    http_metadata,
};
use domain::sigv4::AccessKey;
use serde::Serialize;

pub(crate) use self::sources::StoreAmbiguity;
use self::sources::{Found, Origin};
use crate::errors::{NoAccessKey, NoKey, NoStore};
use crate::link::{self, Link};
use crate::output::Output;
pub(crate) use crate::profiles::parse_name as parse_store_name;
use crate::{package, profiles};

/// Timeout for asking the store for its public URL. It is short, because commands also print keys
/// and links while the store is down.
const URL_WITHIN: Duration = Duration::from_secs(5);

/// The address of the store and the output format.
#[derive(Args, Clone, Debug, Default)]
pub struct ClientOptions {
    /// Use a store that `kvfs login --store NAME` has saved.
    #[arg(
        long = "store",
        id = "saved_store",
        global = true,
        env = "KVFS_STORE",
        value_name = "NAME",
        value_parser = profiles::parse_name,
        help_heading = "Client options"
    )]
    pub profile: Option<String>,
    /// URL or host:port of the store. Default: the server that runs in the current directory, the
    /// store that `kvfs login` has saved, the server in KVFS_DATA_DIR, or else the server of the
    /// Debian package.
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
    /// Addresses of separate coordinators, host:port, separated by commas. You do not need this
    /// flag with `kvfs server`.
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
    /// Whether another argument of the command points to a store, such as a file with a server's
    /// settings. The command then never falls back to the server of the Debian package.
    #[arg(skip)]
    pub has_other_store: bool,
    /// The URLs that [`Self::learn_own_urls`] has found.
    #[arg(skip)]
    pub own_urls: Vec<Endpoint>,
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
    /// server, that of this directory, that in `KVFS_DATA_DIR`, or that of the Debian package's
    /// server. A file that the options do not name applies only to its own addresses.
    pub(crate) fn client_path(&self) -> Option<PathBuf> {
        let nearby = || own_addresses::nearby_file().filter(|path| self.may_use(path));
        let found = self.client.clone().or_else(nearby);
        // Ask even if a file was found, so that these two stay ruled out if that file vanishes.
        let last_resort = if self.names_store() {
            None
        } else {
            data_dir::client_file(found.is_some()).or(package::client_file())
        };
        found.or(last_resort).filter(|_| self.profile.is_none())
    }

    /// Returns whether the options name a store, which rules out `KVFS_DATA_DIR` and the
    /// package's server.
    pub(crate) fn names_store(&self) -> bool {
        self.profile.is_some()
            || self.endpoint.is_some()
            || self.client.is_some()
            || self.coord.is_some()
            || self.admin.is_some()
            || self.has_other_store
    }
}

/// The session of a command.
pub struct Session<'a> {
    /// The options that say how to reach the store.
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
        // Without a URL key, sign with an empty one. That works with a gateway that has
        // authentication switched off.
        let (kid, secret) = self
            .found()?
            .url_key
            .unwrap_or_else(|| (FIRST_KID.into(), Vec::new()));
        let clock = Arc::new(SystemClock::new());
        Ok(Native::new(connector, clock, address, &kid, &secret))
    }

    fn found(&self) -> Result<Found> {
        Found::read(self.store)
    }

    /// Returns the URL of the store, with the flag, variable or file that has named it. Also
    /// returns the signs that the user may mean another store.
    pub(crate) fn describe_store(&self) -> Result<(String, Vec<StoreAmbiguity>)> {
        let found = self.found()?;
        if let Some(coord) = self
            .store
            .coord
            .as_ref()
            .filter(|_| self.store.profile.is_none())
        {
            let gateway = found.endpoint.map(|address| format!("{address} and "));
            return Ok((gateway.unwrap_or_default() + coord, Vec::new()));
        }
        let url = format!("{}://{}", self.scheme(), self.gateway()?.0);
        let ambiguities = found.ambiguities(self.store, &url);
        Ok((format!("{url} (from {})", found.endpoint_from), ambiguities))
    }

    /// Returns the access key.
    pub fn access_key(&self) -> Result<AccessKey> {
        self.found()?.key.ok_or_else(|| anyhow!(NoAccessKey))
    }

    /// Returns whether the access key comes from a client file, or is missing from that file.
    pub(crate) fn signs_with_client_file(&self) -> bool {
        self.found()
            .is_ok_and(|found| matches!(found.key_from, Origin::ClientFile(_)))
    }

    /// Returns the session token, if the access key is temporary.
    pub(crate) fn session_token(&self) -> Result<Option<String>> {
        Ok(self.found()?.session_token)
    }

    /// Returns a client for the S3 API of the gateway.
    pub fn s3(&self) -> Result<S3> {
        let (address, connector) = self.gateway()?;
        let s3 = S3::new(
            connector,
            Arc::new(SystemClock::new()),
            address,
            self.access_key()?,
        );
        let found = self.found()?;
        let s3 = s3.with_session_token(found.session_token);
        Ok(match found.admin_token.filter(|_| !found.prefers_key) {
            Some(token) => s3.with_admin_token(&token),
            None => s3,
        })
    }

    /// Returns whether commands for objects use S3: they have an access key, and no URL key.
    pub(crate) fn uses_s3(&self) -> Result<bool> {
        Ok(self.found()?.url_key.is_none() && self.access_key().is_ok())
    }

    /// Returns the URL at which other machines reach the store, without a slash at its end.
    pub(crate) async fn public_url(&self) -> Result<String> {
        Ok(self.urls().await?.swap_remove(0))
    }

    /// Returns the public URL, followed by the other URLs of the server if it runs on this machine.
    pub(crate) async fn urls(&self) -> Result<Vec<String>> {
        let own = format!("{}://{}", self.scheme(), self.gateway()?.0);
        let own = Endpoint::parse(&own).map_or(own, |endpoint| endpoint.url());
        let asked = tokio::time::timeout(URL_WITHIN, self.gateway_admin()?.fetch(&CALLER)).await;
        // If the store does not respond, fall back to the address that the commands use.
        let CallerInfo {
            public_url,
            mut urls,
            ..
        } = asked.ok().and_then(Result::ok).unwrap_or_default();
        if public_url.is_some() || !self.found()?.is_local {
            return Ok(vec![public_url.unwrap_or(own)]);
        }
        // Add the address that the commands use, unless the server has TLS. In that case, it is a
        // local port that changes at each start.
        if !urls
            .iter()
            .any(|url| url.starts_with("https:") || *url == own)
        {
            urls.insert(0, own);
        }
        Ok(urls)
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
        let found = self.found()?;
        let endpoint = found.endpoint.ok_or_else(|| anyhow!(NoStore))?;
        let (mut addresses, connector) = reached(&endpoint, found.ca)?;
        Ok((addresses.swap_remove(0), connector))
    }

    /// Returns the scheme of the gateway's URLs.
    pub(crate) fn scheme(&self) -> &'static str {
        let endpoint = self
            .found()
            .ok()
            .and_then(|found| found.endpoint)
            .unwrap_or_default();
        if endpoint.starts_with("https://") || variable("KVFS_TLS_CA").is_some() {
            "https"
        } else {
            "http"
        }
    }

    /// Returns the admin token from the environment or from the client file.
    pub(crate) fn admin_token(&self) -> Result<Option<String>> {
        Ok(self.found()?.admin_token)
    }

    /// Returns a client for signing. It needs a key but no store.
    pub fn signer(&self) -> Result<Native> {
        let key = self.found()?.url_key;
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

        admin_client(self.found()?)
    }

    /// Returns a client for the endpoints of the admin API that gateways serve.
    pub(crate) fn gateway_admin(&self) -> Result<HttpAdmin> {
        if self.store.admin.is_some() {
            return self.admin();
        }
        admin_client(Found {
            admin: None,
            ..self.found()?
        })
    }

    /// Returns a client for the endpoints whose response depends on the owner of the access key.
    pub(crate) fn as_caller(&self) -> Result<HttpAdmin> {
        let mut found = self.found()?;
        found.admin_token.take_if(|_| found.prefers_key);
        admin_client(Found {
            admin: None,
            ..found
        })
    }

    /// Returns what the caller may know about a bucket.
    pub(crate) async fn summary(&self, bucket: &str) -> Result<BucketSummary> {
        let which = WhichSummary {
            bucket: bucket.into(),
            prefix: String::new(),
        };
        Ok(self.as_caller()?.query(&SUMMARY, &which).await?)
    }

    /// Returns a client for the metadata, which only processes of the cluster normally use.
    pub fn metadata(&self) -> Result<HttpMetadata> {
        let coord = self.store.coord.as_ref();
        let coord =
            coord.ok_or_else(|| anyhow!("name the coordinators with --coord HOST:PORT,…"))?;
        let secret = variable("KVFS_CLUSTER_SECRET").map(|secret| Arc::from(secret.as_bytes()));
        let (addresses, connector) = reached(coord, None)?;
        let http = Http::new(connector, Arc::new(SystemClock::new()), secret);
        Ok(http_metadata(http, addresses))
    }

    /// Returns the cluster secret, if the environment has one.
    pub fn cluster_secret(&self) -> Result<Option<Secret>> {
        let secret = std::env::var("KVFS_CLUSTER_SECRET").ok();
        let secret = secret
            .filter(|text| !text.is_empty())
            .map(|text| Secret::new(&text));
        secret.transpose().context("KVFS_CLUSTER_SECRET")
    }

    /// Returns a client for a data node, which only processes of the cluster normally use.
    pub fn data_node(&self, address: &str) -> Result<HttpChunkStore> {
        let secret = self.cluster_secret()?.map(|secret| secret.share());
        let (mut addresses, connector) = reached(address, None)?;
        let http = Http::new(connector, Arc::new(SystemClock::new()), secret);
        Ok(HttpChunkStore::new(http, addresses.swap_remove(0)))
    }
}

/// Returns a client with the admin token, or else with the access key.
fn admin_client(found: Found) -> Result<HttpAdmin> {
    let key = found
        .key
        .filter(|_| found.admin_token.is_none() && found.admin.is_none());
    let address = found
        .admin
        .or(found.endpoint)
        .ok_or_else(|| anyhow!(NoStore))?;
    let (addresses, connector) = reached(&address, found.ca)?;
    let http = Http::new(connector, Arc::new(SystemClock::new()), None);
    Ok(match key {
        Some(key) => {
            HttpAdmin::with_key(http, addresses, key).with_session_token(found.session_token)
        }
        None => HttpAdmin::new(http, addresses, found.admin_token.unwrap_or_default()),
    })
}

/// Returns the `host:port` of each address in a list, and the connector. If `KVFS_TLS_CA` is set,
/// the connector uses TLS and trusts that CA. Otherwise it uses TLS only for `https://`, and trusts
/// `ca` or the system's authorities.
///
/// Fails if the scheme of an address does not match.
fn reached(list: &str, ca: Option<PathBuf>) -> Result<(Vec<String>, Arc<dyn Connector>)> {
    let mut reader = Reader::new(Sources::from_process());
    let ca = ca
        .or_else(system_cas)
        .filter(|_| list.starts_with("https://"));
    let files = link::any_link(&mut reader).or(ca.map(|ca| ClientFiles { ca, pair: None }));
    reader.finish()?;
    let one = |address: &str| {
        let value = address.trim();
        link::bare(value, files.is_some(), "KVFS_TLS_CA")
            .map(|bare| Endpoint::parse(value).map_or(bare.into(), |endpoint| endpoint.address()))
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
