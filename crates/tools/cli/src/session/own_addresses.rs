//! Decides whether an address belongs to the server of a *client file*, the file in which a local
//! server saves its address and credentials.
//!
//! A command finds such a file without being told, so it must not send the file's admin token to
//! whatever `--endpoint` names. The file has only the local address without TLS. The server itself
//! is asked for its other addresses, such as its public URL.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin_api::endpoints::CALLER;
use bootstrap::SystemClock;
use bootstrap::client_file::ClientFile;
use bootstrap::text::variable;
use client::{Endpoint, Http, HttpAdmin, TcpConnector};

use super::{ClientOptions, URL_WITHIN};
use crate::errors::lacks_credentials;

/// The variables with which the AWS tools name a store.
pub(super) const AWS_ENDPOINTS: [&str; 2] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];

impl ClientOptions {
    /// Asks the nearby server for its URLs, if an option or a variable has an address that its
    /// client file lacks. Call this before the command looks for its store.
    pub async fn learn_own_urls(&mut self) {
        let mut addresses = self.addresses();
        if addresses.is_empty() {
            addresses.extend(AWS_ENDPOINTS.into_iter().filter_map(variable));
        }
        // If the command needs a file that cannot be read, it reports that later.
        if self.profile.is_none()
            && self.client.is_none()
            && !addresses.is_empty()
            && let Some(file) = nearby_file().and_then(|path| ClientFile::read(&path).ok())
            && !addresses.iter().all(|address| self.is_own(&file, address))
        {
            self.own_urls = urls_of(file).await.unwrap_or_default();
        }
    }

    /// Returns a note if a command has failed for lack of credentials, and has passed over a nearby
    /// client file.
    pub fn note_on_unused_file(&self, error: &anyhow::Error) -> Option<String> {
        if !lacks_credentials(error) || self.profile.is_some() || self.client.is_some() {
            return None;
        }
        let path = nearby_file().filter(|path| !self.may_use(path))?;
        Some(format!(
            "{0} was not used, because it has another address. If both addresses belong to the \
             same store, add --client {0}",
            path.display()
        ))
    }

    /// Returns whether all addresses in the options belong to the server of this client file.
    pub(super) fn may_use(&self, path: &Path) -> bool {
        let addresses = self.addresses();
        addresses.is_empty()
            || ClientFile::read(path)
                .is_ok_and(|file| addresses.iter().all(|address| self.is_own(&file, address)))
    }

    /// Returns whether an address is one that the nearby server has reported. An address without
    /// TLS never stands for one with TLS.
    pub(super) fn is_own_url(&self, address: &str) -> bool {
        endpoint(address).is_some_and(|given| {
            let mut urls = self.own_urls.iter();
            urls.any(|own| canonical(own) == canonical(&given) && (given.is_tls || !own.is_tls))
        })
    }

    fn is_own(&self, file: &ClientFile, address: &str) -> bool {
        let lists = file.admin.iter().chain([&file.endpoint]);
        let mut in_file = lists.flat_map(|list| list.split(','));
        in_file.any(|own| is_same(own, address)) || self.is_own_url(address)
    }

    /// Returns the addresses of `--endpoint` and `--coord`.
    fn addresses(&self) -> Vec<String> {
        let lists = self.endpoint.iter().chain(&self.coord);
        lists
            .flat_map(|list| list.split(','))
            .map(String::from)
            .collect()
    }
}

/// Returns the client file of this container's server, or of the server in the current directory.
pub(super) fn nearby_file() -> Option<PathBuf> {
    let here = Path::new("kvfs-data").join("client.toml");
    crate::container::client_file().or(Some(here).filter(|path| path.exists()))
}

/// Returns whether two URLs or addresses have the same host and port.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|text| endpoint(text).as_ref().map(canonical));
    one.is_some() && one == other
}

/// Returns the URLs of a server, or `None` if it does not respond.
async fn urls_of(file: ClientFile) -> Option<Vec<Endpoint>> {
    let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), None);
    let admin = HttpAdmin::new(http, vec![file.endpoint], file.admin_token?);
    let asked = tokio::time::timeout(URL_WITHIN, admin.fetch(&CALLER)).await;
    let caller = asked.ok()?.ok()?;

    let mut urls = Vec::from_iter(caller.public_url.as_deref().and_then(Endpoint::parse));
    for listener in caller.urls.iter().filter_map(|url| Endpoint::parse(url)) {
        // A listener on all interfaces reports the name and the addresses of its machine, but not
        // the loopback address.
        if listener
            .host
            .eq_ignore_ascii_case(&bootstrap::system::host_name())
        {
            let mut local = listener.clone();
            local.host = "localhost".into();
            urls.push(local);
        }
        urls.push(listener);
    }
    Some(urls)
}

fn endpoint(address: &str) -> Option<Endpoint> {
    let uses_tls = variable("KVFS_TLS_CA").is_some();
    Endpoint::parse(address).or_else(|| Endpoint::at(address.trim(), uses_tls))
}

/// Returns `HOST:PORT`, with one spelling for `localhost`.
fn canonical(endpoint: &Endpoint) -> String {
    let mut endpoint = endpoint.clone();
    if ["127.0.0.1", "[::1]", "0.0.0.0"].contains(&endpoint.host.as_str()) {
        endpoint.host = "localhost".into();
    }
    endpoint.address()
}
