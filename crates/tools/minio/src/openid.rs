//! Turns MinIO's variables for OpenID into *logins*, each of which is an OpenID provider together
//! with the role that its users get.
//!
//! `MINIO_IDENTITY_OPENID_CONFIG_URL` and its companions describe one login. Further logins have
//! the same variables with a suffix, as in `MINIO_IDENTITY_OPENID_CONFIG_URL_PARTNERS`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bootstrap::SystemClock;
use client::ExternalClient;
use futures_util::future::join_all;
use iam::oidc::declared_logins::{self, Discovered, Login, Skipped};
use iam::oidc::discovery::{self, address_in, document_in, standard_document};
use iam::oidc::issuers;
use iam::oidc::{CA_OPTION, OwnToken, PROVIDER_WITHIN, Providers};
use iam::rows::PolicySource;
use server::extension::Store;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::names;
use crate::notify::NO_ID;
use crate::variables::is_on;

/// The beginning of the variables.
pub(crate) const PREFIX: &str = "MINIO_IDENTITY_OPENID_";

/// The settings that are read. The last five need no translation.
#[rustfmt::skip]
pub(crate) const KEYS: [&str; 13] = [
    "enable", "config_url", "client_id", "client_secret", "claim_name", "claim_prefix",
    "role_policy", "scopes",
    "claim_userinfo", "display_name", "redirect_uri_dynamic", "vendor", "comment",
];

/// The timeout of each of the first two requests to a provider, which limits the delay of a start.
const FIRST_WITHIN: Duration = Duration::from_secs(3);

/// The longest pause before a failing provider is asked again.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The beginning of the warning while the logins cannot be stored.
const NOT_APPLIED: &str = "the settings for OpenID are not applied yet";

/// What a server has learned about the providers of its logins, in the order of the logins.
#[derive(Default)]
pub(crate) struct Discoveries(Mutex<Vec<Progress>>);

/// The state of the discovery of one login.
#[derive(Default)]
struct Progress {
    found: Discovered,
    attempts: u32,
    /// When to ask again. `None` unless the last attempt has failed.
    retry_at: Option<Instant>,
    /// Whether this server has already applied `found`.
    is_applied: bool,
}

impl Progress {
    /// Returns the timeout for asking the provider, or `None` if it must not be asked now.
    fn timeout(&self, now: Instant) -> Option<Duration> {
        if self.attempts == 0 {
            return Some(FIRST_WITHIN);
        }
        (self.retry_at? <= now).then_some(PROVIDER_WITHIN)
    }

    fn record(&mut self, found: Discovered, now: Instant) {
        self.attempts = self.attempts.saturating_add(1);
        let pause = Duration::from_secs(2_u64.saturating_pow(self.attempts)).min(MAX_PAUSE);
        self.retry_at = found.problem.is_some().then(|| now + pause);
        self.found = found;
        self.is_applied = false;
    }
}

/// Returns the login with these settings, or `None` if it is switched off. `id` is the suffix of
/// its variables.
pub(crate) fn login(id: &str, mut settings: BTreeMap<String, String>) -> Result<Option<Login>> {
    let suffix = if id == NO_ID {
        String::new()
    } else {
        format!("_{id}")
    };
    let variable = |key: &str| format!("{PREFIX}{key}{suffix}");
    let is_enabled = settings.get("enable").is_none_or(|value| is_on(value));
    let Some(url) = settings.remove("config_url").filter(|_| is_enabled) else {
        return Ok(None);
    };
    let client_id = settings.remove("client_id").with_context(|| {
        format!(
            "{} is set, but {} is missing",
            variable("CONFIG_URL"),
            variable("CLIENT_ID")
        )
    })?;

    let claim = settings.remove("claim_prefix").unwrap_or_default()
        + settings.get("claim_name").map_or("policy", String::as_str);
    let (role, policies) = match settings.remove("role_policy") {
        Some(list) => {
            ensure!(
                claim == "policy",
                "set either {} or {}, because both choose the policies of a login",
                variable("ROLE_POLICY"),
                variable("CLAIM_NAME")
            );
            // Clients know the role by the ARN that MinIO has printed, which ends with this hash.
            let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, client_id.as_bytes());
            (URL_SAFE_NO_PAD.encode(hash), PolicySource::Fixed(list))
        }
        None => {
            let role = names::local(&format!("minio-openid{suffix}"), names::MAX_HOLDER);
            (role, PolicySource::Claim(claim))
        }
    };
    let scopes = settings.remove("scopes").unwrap_or("profile,email".into());
    let scopes = scopes
        .split([',', ' '])
        .filter(|scope| !["", "openid"].contains(scope));
    let address = address_in(&url);
    let document = document_in(&url).filter(|named| *named != standard_document(address));
    let login = Login {
        address: address.into(),
        discovery_url: document.map(String::from),
        client_id,
        client_secret: settings.remove("client_secret"),
        scopes: Vec::from_iter(scopes).join(" "),
        role,
        policies,
    };
    ensure!(
        login.check().is_ok(),
        "{} must be a URL such as https://id.example.org/.well-known/openid-configuration",
        variable("CONFIG_URL")
    );
    Ok(Some(login))
}

/// Stores the logins. Fails while a provider cannot be used, so that the server shows the reason in
/// its status and tries again. A problem that another attempt would not solve becomes a warning.
pub(crate) async fn apply(
    store: &Store,
    logins: &[Login],
    discoveries: &Discoveries,
) -> Result<()> {
    let mut states = discoveries.0.lock().await;
    states.resize_with(logins.len(), Progress::default);
    let mut questions = Vec::new();
    for (login, progress) in logins.iter().zip(states.iter_mut()) {
        questions.push(discover(store, login, progress));
    }
    join_all(questions).await;

    let known = issuers::list(store.buckets()).await.context(NOT_APPLIED)?;
    let (mut located, mut problems) = (Vec::new(), Vec::new());
    for (login, progress) in logins.iter().zip(states.iter()) {
        let mut found = progress.found.clone();
        if let Some(warning) = found
            .issuer
            .as_ref()
            .and_then(discovery::warning_about_template)
        {
            store.warn(warning);
        }
        // Keep the stored issuer, because a server that has started later may have a newer one.
        let mut addresses = known.iter().map(discovery::address_of);
        if progress.is_applied && addresses.any(|url| discovery::is_same_url(url, &login.address)) {
            found.issuer = None;
        }
        problems.extend(found.problem);
        located.push((login, found.issuer));
    }
    match declared_logins::apply(store.buckets(), &located).await {
        Ok(all) => {
            for (progress, (_, issuer)) in states.iter_mut().zip(&located) {
                progress.is_applied |= issuer.is_some();
            }
            for skipped in &all {
                store.warn(warning_for(skipped));
            }
        }
        Err(error) if error.code.status().is_client_error() => {
            store.warn(format!(
                "the variables {PREFIX}… have no effect: {}",
                error.message
            ));
        }
        Err(error) => return Err(error).context(NOT_APPLIED),
    }
    problems.dedup();
    ensure!(
        problems.is_empty(),
        "the provider in {PREFIX}CONFIG_URL cannot be used yet: {}. The server keeps trying",
        problems.join("; ")
    );
    Ok(())
}

/// Asks the provider of a login, unless that has succeeded before or has failed a moment ago.
async fn discover(store: &Store, login: &Login, progress: &mut Progress) {
    let Some(timeout) = progress.timeout(Instant::now()) else {
        return;
    };
    let settings = store.settings();
    let client = ExternalClient::new(settings.oidc_ca.clone(), timeout).with_ca_option(CA_OPTION);
    let own_token = settings.oidc_token.clone().map(|path| {
        Box::new(move || platform::workers::blocking(|| bootstrap::text::read(&path))) as OwnToken
    });
    let providers = Providers::new(Arc::new(client), Arc::new(SystemClock::default()));
    let providers = providers.with_own_token(own_token);
    let found = login.discover(&providers).await;
    progress.record(found, Instant::now());
}

fn warning_for(skipped: &Skipped) -> String {
    match skipped {
        Skipped::AddedByHand(url) => format!(
            "the variables {PREFIX}… for {url} have no effect, because an administrator has added \
             that provider. Remove the variables, or run `kvfs oidc remove {url}` and restart \
             this server. If the provider is at an internal address, also delete its roles"
        ),
        Skipped::IssuerIsTaken {
            address,
            issuer,
            owner: None,
        } => format!(
            "the variables {PREFIX}… for {address} have no effect, because its discovery document \
             states the issuer {issuer}, which an account has registered or a role trusts. If \
             that is the same provider, delete those entries and restart this server"
        ),
        Skipped::IssuerIsTaken {
            address,
            issuer,
            owner: Some(owner),
        } => format!(
            "the variables {PREFIX}… for {address} have no effect, because its discovery document \
             states the issuer {issuer}, which belongs to another provider, at {owner}. Give all \
             logins of one provider the same CONFIG_URL"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_patient_back_off_and_end_with_a_success() {
        let (mut progress, now) = (Progress::default(), Instant::now());
        assert_eq!(progress.timeout(now), Some(FIRST_WITHIN));
        for seconds in [2, 4, 8, 16, 30, 30] {
            let failure = Discovered {
                issuer: None,
                problem: Some("no response".into()),
            };
            progress.record(failure, now);
            let after = |seconds| progress.timeout(now + Duration::from_secs(seconds));
            assert_eq!(after(seconds - 1), None);
            assert_eq!(after(seconds), Some(PROVIDER_WITHIN));
        }
        progress.record(Discovered::default(), now);
        assert_eq!(progress.timeout(now + MAX_PAUSE), None);
    }

    #[test]
    fn servers_do_not_compare_the_query() {
        let compared = |query: &str| {
            let url = standard_document("https://id.test") + query;
            let settings = [("config_url".into(), url), ("client_id".into(), "a".into())];
            serde_json::to_string(&login(NO_ID, BTreeMap::from(settings)).unwrap()).unwrap()
        };
        assert_eq!(compared("?appid=1"), compared(""));
    }
}
