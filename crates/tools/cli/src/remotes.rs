//! Creates the S3 clients that the crate `transfer` copies between: one for this store, and one for
//! the other store of an import or a mirror.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bootstrap::client_file::DEFAULT_REGION;
use bootstrap::text::variable;
use bootstrap::tls::Authorities;
use clap::Args;
use client::request::GATEWAY_TIMEOUT;
use client::{Connector, Endpoint, ExternalConnector};
use transfer::remote::{Credentials, Remote, Settings};

use crate::profiles::Profile;
use crate::session::Session;

/// The options for the other store.
#[derive(Args)]
pub(crate) struct OtherStore {
    /// Sign requests with this region, unless the other store asks for a different one. Default:
    /// the region of the profile, or us-east-1.
    #[arg(long, env = "AWS_REGION")]
    region: Option<String>,
    /// Use this profile of ~/.aws instead of the AWS environment variables.
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Name the bucket in the host instead of the path. This is the default for AWS.
    #[arg(long)]
    virtual_host: bool,
    /// Name the bucket in the path, even if the other store is AWS.
    #[arg(long, conflicts_with = "virtual_host")]
    path_style: bool,
    /// CA of the other store, as a PEM file. Default: the CAs that this system trusts.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Repeat a request to the other store if no byte arrives for this time.
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = timeout)]
    timeout: Duration,
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    let found = bootstrap::durations::parse(text).ok();
    let found = found.filter(|duration| (1..=86_400).contains(&duration.as_secs()));
    found.ok_or("expected 1s to 24h")
}

impl OtherStore {
    /// Returns a client for the other store. `role` names its side of the copy in messages.
    pub async fn remote(
        &self,
        role: &str,
        endpoint: Endpoint,
        bucket: Option<String>,
    ) -> Result<Remote> {
        let connector = ExternalConnector::to(&endpoint, self.ca.as_deref())?;
        self.remote_with(role, endpoint, connector, bucket, None)
            .await
    }

    /// Returns the file of `--ca`.
    pub fn ca(&self) -> Option<&Path> {
        self.ca.as_deref()
    }

    /// Returns whether `--virtual-host` was given.
    pub fn names_bucket_in_host(&self) -> bool {
        self.virtual_host
    }

    /// Returns a client for the store that has a backup. It signs with `key` if one is given.
    pub async fn backup_target(
        &self,
        endpoint: Endpoint,
        key: Option<Credentials>,
    ) -> Result<Remote> {
        let connector = backup_connector(std::slice::from_ref(&endpoint), self.ca.as_deref())?;
        self.remote_with("target", endpoint, connector, None, key)
            .await
    }

    async fn remote_with(
        &self,
        role: &str,
        endpoint: Endpoint,
        connector: ExternalConnector,
        bucket: Option<String>,
        key: Option<Credentials>,
    ) -> Result<Remote> {
        let (credentials, region) = match key {
            Some(key) => (key, None),
            None => Credentials::discover(&endpoint, self.profile.as_deref()).await?,
        };
        let named = self.region.clone().filter(|region| !region.is_empty());
        let region = named.or(variable("AWS_DEFAULT_REGION")).or(region);
        Ok(Remote::new(Settings {
            name: format!("the {role} at {}", endpoint.address()),
            connector: Arc::new(connector.with_ca_option("--ca FILE")),
            endpoint,
            credentials,
            region: region.unwrap_or_else(|| DEFAULT_REGION.into()),
            is_virtual: (self.virtual_host || self.path_style).then_some(self.virtual_host),
            bucket,
            timeout: self.timeout,
        }))
    }
}

/// Returns the connector for the servers of a store that a backup reads or writes. Besides `ca` or
/// the usual CAs, it trusts `KVFS_TLS_CA`, and the CA of each login to one of these servers.
pub(crate) fn backup_connector(
    servers: &[Endpoint],
    ca: Option<&Path>,
) -> Result<ExternalConnector> {
    let trusted = || {
        let mut trusted = ExternalConnector::usual_cas(ca)?;
        let is_named = |url: &str| Endpoint::parse(url).is_some_and(|url| servers.contains(&url));
        let logins = Profile::all().filter(|login| login.url.split(',').any(is_named));
        let of_logins = logins.filter_map(|login| login.ca);
        for path in of_logins.chain(variable("KVFS_TLS_CA").map(PathBuf::from)) {
            // Only warn, because the other CAs may be enough for the backup.
            match Authorities::read(&path) {
                Ok(further) => trusted.add(further),
                Err(error) => eprintln!("warning: a CA is not used: {error}"),
            }
        }
        Ok(trusted)
    };
    let first = servers.first().context("expected the address of a store")?;
    Ok(ExternalConnector::trusting(first, trusted)?)
}

/// Returns the address of the store of a session.
pub(crate) fn own_endpoint(session: &Session<'_>) -> Result<Endpoint> {
    let (address, _) = session.gateway()?;
    let endpoint = Endpoint::at(&address, session.scheme() == "https");
    endpoint.with_context(|| format!("{address}: expected HOST:PORT"))
}

/// Returns a client for the store of a session.
pub(crate) fn own_store(session: &Session<'_>) -> Result<Remote> {
    kvfs_at(session, own_endpoint(session)?, session.gateway()?.1)
}

/// Returns a client for the kvfs at `endpoint`, which signs with the session's access key.
pub(crate) fn kvfs_at(
    session: &Session<'_>,
    endpoint: Endpoint,
    connector: Arc<dyn Connector>,
) -> Result<Remote> {
    let key = session.access_key()?;
    Ok(Remote::new(Settings {
        name: format!("kvfs at {}", endpoint.address()),
        endpoint,
        connector,
        credentials: Credentials::fixed(key.id, String::from_utf8(key.secret)?)
            .with_session_token(session.session_token()?),
        region: key.region,
        is_virtual: Some(false),
        bucket: None,
        timeout: GATEWAY_TIMEOUT,
    })
    .into_own_store())
}

/// Returns the store and the path of a URL.
pub(crate) fn split_url(url: &str) -> Option<(Endpoint, &str)> {
    let (scheme, rest) = url.trim().split_once("://")?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    Some((Endpoint::parse(&format!("{scheme}://{authority}"))?, path))
}
