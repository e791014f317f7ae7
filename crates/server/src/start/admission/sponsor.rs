//! The Raft leader contacts the addresses of absent servers. If it finds a *newcomer* there, which
//! is a server that waits for the cluster secret, it sends that secret.
//!
//! Applications often hold the root key, and the cluster secret gives far more power than that key.
//! So the root key alone is not enough: the newcomer must also respond at an address from the
//! leader's own command line, and no running server may have the name that is listed there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin_api::diagnostics::Authorship;
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{HISTORIES, HISTORY, RECORD_AUTHORS};
use anyhow::Result;
use membership::admission::{
    Authentication, DEFAULT_PASSWORD, Description, Newcomer, Refusal, RootKey, rules,
};
use membership::gossip;

use crate::config::ListedServer;
use crate::disks::drives;
use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::secrets::root_key;
use crate::start::admission::MANUAL_STEPS;

/// Pause after each attempt. Whoever controls a listed address can test one password in this time.
const ATTEMPT_EVERY: Duration = Duration::from_secs(10);

/// Admits newcomers while this server is the leader.
pub struct Sponsor {
    pub process: Arc<Process>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
}

/// Runs the admission of one listed server whenever this server is the leader. Dropping the future
/// stops the loop.
pub async fn watch(sponsor: Arc<Sponsor>, server: ListedServer) {
    let http = sponsor.machine.http_to_coords(None);
    let newcomer = Newcomer {
        http: &http,
        address: &server.address,
        entropy: &*sponsor.machine.entropy,
    };
    // Record each cause of a refusal only once while the server is absent, so that a newcomer
    // cannot flood the cluster's event log.
    let mut recorded = BTreeSet::new();
    loop {
        tokio::time::sleep(gossip::EVERY).await;
        if sponsor.leader.own_leader().is_none() || is_running(&sponsor.network, &server) {
            recorded.clear();
            continue;
        }
        let Some(description) = newcomer.describe().await else {
            continue;
        };

        let name = &server.name;
        match attempt(&sponsor, name, &newcomer, &description).await {
            Ok(None) => {}
            Ok(Some(refusal)) => {
                newcomer.refuse(refusal).await;
                if !recorded.contains(&refusal) {
                    let cause = refusal.cause();
                    tracing::warn!("refused the server {name}, because {cause}. {MANUAL_STEPS}");
                    // If the event cannot be recorded now, the next attempt tries again.
                    if record(&sponsor.leader, "RefuseServer", name, cause)
                        .await
                        .is_ok()
                    {
                        recorded.insert(refusal);
                    }
                }
            }
            Err(error) => {
                tracing::warn!("failed to admit the server {name}, will retry: {error:#}");
            }
        }
        tokio::time::sleep(ATTEMPT_EVERY).await;
    }
}

/// Returns whether this server, or any server that it reaches, is in contact with `server`.
fn is_running(network: &Network, server: &ListedServer) -> bool {
    let responses = network.responses.get();
    let seen = network.address_book.all();
    rules::is_running(&server.name, &server.address, &seen, &responses)
}

/// Hands the cluster secret to a newcomer, or returns why the newcomer is refused.
async fn attempt(
    sponsor: &Sponsor,
    name: &str,
    newcomer: &Newcomer<'_>,
    description: &Description,
) -> Result<Option<Refusal>> {
    let reports = sponsor.network.reports();
    if reports.values().any(|report| report.is_secret_set) {
        return Ok(Some(Refusal::SecretIsSet));
    }
    // The key comes from the metadata, because the leader's own setting may be mistyped or revoked.
    let Some(root) = root_key::current(&sponsor.leader).await? else {
        return Ok(Some(Refusal::NoRootKey));
    };
    if root.secret == DEFAULT_PASSWORD.as_bytes() {
        return Ok(Some(Refusal::DefaultPassword));
    }
    if has_strict_history(&sponsor.leader).await? {
        return Ok(Some(Refusal::StrictHistory));
    }
    // A newcomer whose drives may be unmounted would store the secret and the metadata on its
    // system disk, and would replace the member whose real drives are about to return.
    if !description.has_data
        && !description.has_dedicated_drives
        && drives::are_all_dedicated(&sponsor.machine, &sponsor.process.config).await
    {
        return Ok(Some(Refusal::DrivesNotMounted));
    }

    let root = RootKey::new(&root.id, &root.secret);
    let key = match newcomer.authenticate(&root).await {
        Authentication::Proven(key) => key,
        Authentication::Failed => return Ok(Some(Refusal::WrongRootKey)),
        Authentication::NoResponse => anyhow::bail!("it did not respond to the key exchange"),
    };

    // Commit the event first, so that the secret is never sent without a record in the event log.
    let cause = format!("it has proved the root key at {}", newcomer.address);
    record(&sponsor.leader, "AdmitServer", name, &cause).await?;
    tracing::warn!("admitting the server {name}, because {cause}");
    newcomer
        .admit(&key, &sponsor.identity.keys.given.text)
        .await;
    Ok(None)
}

async fn has_strict_history(leader: &ToLeader) -> Result<bool> {
    let admin = leader.admin();
    for bucket in admin.fetch(&HISTORIES).await? {
        let history = admin.query(&HISTORY, &WhichBucket { bucket }).await?;
        if history.is_strict {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn record(leader: &ToLeader, action: &str, name: &str, cause: &str) -> Result<()> {
    let events = vec![Authorship {
        who: format!("the cluster, because {cause}"),
        action: action.into(),
        subject: name.into(),
        is_administration: true,
    }];
    leader.admin().send(&RECORD_AUTHORS, &events).await?;
    Ok(())
}
