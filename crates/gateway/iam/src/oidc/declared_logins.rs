//! Makes the OIDC logins of a store equal to those that a server's settings declare.
//!
//! A login needs three rows in the account `admin`: an issuer, a provider and a role. The rows of
//! all logins change in one commit, so servers that start at the same time cannot leave half a
//! login behind.
//!
//! The issuer of a login comes from its discovery document. But a store must start while its
//! provider is down. The login then keeps the issuer that is stored for its address. If there is
//! none, the address serves as the issuer until the document can be read.
//!
//! The providers and roles carry a tag. Only rows with that tag are changed or removed, so what an
//! administrator has set up with `kvfs oidc add` stays as it is.

use std::collections::BTreeMap;

use admin_api::keys::sign_on::Issuer;
use domain::id::hex;
use s3_wire::error::Result;
use serde_json::json;

use super::discovery::{self, is_at_own_address, is_same_address};
use crate::access::policy::{self, Policy};
use crate::oidc::Providers;
use crate::request::exists;
use crate::rows::{self, Entity, Kind, PolicySource, Provider, RoleSettings, Row, Tags, host_of};
use crate::{ADMIN, Directory, Identities, change, sts};

/// The key of the tag on the providers and roles that come from settings.
const TAG: &str = "kvfs-declared";

/// The OIDC client registration with which people sign in, and the policies that their sessions
/// get. It has no `Debug`, because it contains a secret.
#[derive(serde::Serialize)]
pub struct Login {
    /// The [address](discovery) at which gateways reach the provider. The serialized name of this
    /// field must not change, because servers compare their serialized logins, also during a
    /// rolling upgrade.
    #[serde(rename = "issuer")]
    pub address: String,
    /// The URL of the discovery document, if it is not at the standard path below the address. It
    /// adds at most a query to the address, and servers do not compare that.
    #[serde(skip)]
    pub discovery_url: Option<String>,
    /// The audience that tokens must have.
    pub client_id: String,
    /// The secret with which the console signs people in.
    pub client_secret: Option<String>,
    /// The scopes that the console requests beside `openid`, separated by spaces.
    pub scopes: String,
    /// The name of the role that the tokens assume.
    pub role: String,
    /// Where the sessions get their policies from: a claim of the token, or a fixed list.
    pub policies: PolicySource,
}

/// The result of asking the provider of a login.
#[derive(Clone, Default)]
pub struct Discovered {
    /// The provider, if its discovery document could be read.
    pub issuer: Option<Issuer>,
    /// The reason why its document or its keys could not be read.
    pub problem: Option<String>,
}

/// A login that is not stored.
#[derive(Debug, PartialEq, Eq)]
pub enum Skipped {
    /// An administrator has added the provider with this issuer.
    AddedByHand(String),
    /// The login's document states an issuer that belongs to another provider.
    IssuerIsTaken {
        /// The address of the login.
        address: String,
        /// The issuer in its document.
        issuer: String,
        /// The address of the other provider. `None` if only accounts or roles name the issuer.
        owner: Option<String>,
    },
}

impl Login {
    /// Fails unless the URLs of the provider are valid.
    pub fn check(&self) -> Result<()> {
        discovery::check(&self.named())
    }

    /// Asks the provider for its issuer, and tests that its keys can be read.
    pub async fn discover(&self, providers: &Providers) -> Discovered {
        let (issuer, problem) = match providers.locate(&self.named()).await {
            Ok((issuer, published)) => {
                let problem = providers.add_keys(&issuer, published).await.err();
                (Some(issuer), problem)
            }
            Err(problem) => (None, Some(problem)),
        };
        Discovered { issuer, problem }
    }

    /// Returns the provider as the settings name it. The settings have no switch for plain HTTP, so
    /// an `http://` address allows it.
    fn named(&self) -> Issuer {
        Issuer {
            discovery_url: self.discovery_url.clone(),
            allows_http: self.address.starts_with("http://"),
            ..self.provisional()
        }
    }

    /// Returns a provider whose issuer is the address.
    fn provisional(&self) -> Issuer {
        Issuer {
            url: self.address.clone(),
            client_id: Some(self.client_id.clone()),
            scopes: self.scopes.clone(),
            ..Issuer::default()
        }
    }

    /// Returns the provider to use while its discovery document cannot be read.
    fn last_known(&self, directory: &Directory) -> Issuer {
        let own = self.provisional();
        let mut all = directory.issuers.values().map(|(issuer, _)| issuer);
        match all.find(|stored| is_same_address(stored, &own)) {
            Some(stored) => Issuer {
                client_id: own.client_id,
                scopes: own.scopes,
                ..stored.clone()
            },
            None => own,
        }
    }
}

/// Stores these logins, and removes those that were declared earlier. Each login comes with its
/// provider, if that was [discovered](Login::discover). Returns the logins that were skipped.
pub async fn apply(
    store: &dyn Identities,
    logins: &[(&Login, Option<Issuer>)],
) -> Result<Vec<Skipped>> {
    change(store, |directory| {
        let account = directory.account(ADMIN);
        let mut located = Vec::new();
        for (login, found) in logins {
            let issuer = found.clone().unwrap_or_else(|| login.last_known(directory));
            located.push((*login, issuer));
        }

        let mut by_host = BTreeMap::<&str, Vec<&Located<'_>>>::new();
        let mut skipped = Vec::new();
        let mut rows = Vec::new();
        for entry in &located {
            let (login, issuer) = entry;
            if let Some(reason) = reason_to_skip(directory, issuer, &located) {
                skipped.push(reason);
            } else {
                let host = host_of(&issuer.url);
                by_host.entry(host).or_default().push(entry);
                rows.extend(role_row(store, directory, login, host)?);
            }
        }
        for of_host in by_host.values() {
            rows.extend(provider_rows(store, directory, of_host));
        }

        for role in account.all(Kind::Role).map(|role| &role.entity) {
            let mut declared = by_host.values().flatten();
            if role.tags.contains_key(TAG)
                && !declared.any(|(login, _)| login.role.eq_ignore_ascii_case(&role.name))
            {
                rows.push(rows::removal(rows::path(ADMIN, "entity", &role.id)));
            }
        }
        for (host, provider) in &account.providers {
            if provider.tags.contains_key(TAG) && !by_host.contains_key(host.as_str()) {
                tracing::warn!(
                    issuer = provider.url,
                    "removing an OIDC provider, because no login in the settings has this issuer"
                );
                rows.push(rows::removal(rows::path(ADMIN, "provider", host)));
                rows.push(rows::removal(rows::path("", "issuer", host)));
            }
        }
        Ok((rows, skipped))
    })
    .await
}

/// A login and its provider.
type Located<'a> = (&'a Login, Issuer);

/// Returns why the login with this provider, which is one of `all`, must not be stored.
fn reason_to_skip(directory: &Directory, issuer: &Issuer, all: &[Located<'_>]) -> Option<Skipped> {
    let host = host_of(&issuer.url);
    let stored = directory.issuers.get(host).map(|(stored, _)| stored);
    let is_added_by_hand = match directory.account(ADMIN).providers.get(host) {
        Some(provider) => !provider.tags.contains_key(TAG),
        // The issuer was added for another account.
        None => stored.is_some(),
    };
    let taken = |owner: Option<&Issuer>| Skipped::IssuerIsTaken {
        address: discovery::address_of(issuer).into(),
        issuer: issuer.url.clone(),
        owner: owner.map(|owner| discovery::address_of(owner).into()),
    };
    if is_added_by_hand {
        let is_same = stored.map_or(is_at_own_address(issuer), |known| {
            is_same_address(known, issuer)
        });
        return Some(if is_same {
            Skipped::AddedByHand(issuer.url.clone())
        } else {
            taken(stored)
        });
    }

    // If several logins claim the same issuer, prefer the one whose address is that issuer, then
    // the one that is already stored with it, and then the first one.
    let rivals = all.iter().map(|(_, rival)| rival);
    let owner = rivals
        .filter(|rival| host_of(&rival.url) == host)
        .min_by_key(|rival| {
            let has_had_it = stored.is_some_and(|stored| is_same_address(stored, rival));
            (!is_at_own_address(rival), !has_had_it)
        })?;
    if !is_same_address(owner, issuer) {
        return Some(taken(Some(owner)));
    }
    // The roles of logins do not count, because they follow the settings.
    let is_registered_elsewhere = stored.is_none()
        && !is_at_own_address(issuer)
        && directory.relies_on(host, |role| !role.tags.contains_key(TAG));
    is_registered_elsewhere.then(|| taken(None))
}

fn tags() -> Tags {
    Tags::from([(TAG.to_string(), "true".to_string())])
}

/// Returns the row of a login's role, or `None` if the stored role is right.
fn role_row(
    store: &dyn Identities,
    directory: &Directory,
    login: &Login,
    host: &str,
) -> Result<Option<Row>> {
    let text = json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow",
        "Principal": {"Federated": format!("arn:aws:iam::{ADMIN}:oidc-provider/{host}")},
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": {"ForAnyValue:StringEquals": {format!("{host}:aud"): login.client_id}},
    }]});
    let trust = Policy::of_kind(policy::Kind::Trust, &text.to_string())?.bound(None, directory);
    let settings = RoleSettings {
        trust: trust.text().into(),
        bindings: trust.bindings().into(),
        sees_all_claims: true,
        description: "The settings of the servers define this role.".into(),
        max_session_s: sts::MAX_SECONDS,
        policy_source: Some(login.policies.clone()),
    };

    let known = directory.account(ADMIN).named(Kind::Role, &login.role);
    let mut role = match known {
        Some(known) if known.entity.tags.contains_key(TAG) => known.entity.clone(),
        Some(_) => return Err(exists("role", &login.role)),
        None => Entity {
            kind: Kind::Role,
            id: format!("AROA{}", hex(&store.generate()[..8]).to_ascii_uppercase()),
            name: login.role.clone(),
            path: "/".into(),
            created_ms: store.now_ms(),
            tags: tags(),
            inline: Default::default(),
            attached: Default::default(),
            groups: Default::default(),
            role: None,
            revocations: 0,
        },
    };
    if let Some(old) = &role.role {
        if old.trust == settings.trust
            && old.bindings == settings.bindings
            && old.policy_source == settings.policy_source
        {
            return Ok(None);
        }
        // Revoke the running sessions, because they have policies that the new settings might not
        // give.
        role.revocations = role.revocations.wrapping_add(1);
    }
    role.role = Some(settings);
    let path = rows::path(ADMIN, "entity", &role.id);
    Ok(Some(rows::row(path, &role, None)))
}

/// Returns the changed rows of the issuer that these logins share. The console uses the first
/// login.
fn provider_rows(
    store: &dyn Identities,
    directory: &Directory,
    logins: &[&Located<'_>],
) -> Vec<Row> {
    let (first, issuer) = logins[0];
    let host = host_of(&issuer.url);
    let mut rows = Vec::new();
    let secret = first.client_secret.clone().map(String::into_bytes);
    let known = directory.issuers.get(host);
    if known.is_none_or(|known| known.0 != *issuer || known.1 != secret) {
        rows.push(rows::row(rows::path("", "issuer", host), issuer, secret));
    }

    // Keep the client ids that an administrator has added. That is harmless, because a client id
    // grants nothing unless a role trusts it.
    let known = directory.account(ADMIN).providers.get(host);
    let mut provider = known.cloned().unwrap_or_else(|| Provider {
        url: issuer.url.clone(),
        client_ids: Vec::new(),
        thumbprints: Vec::new(),
        created_ms: store.now_ms(),
        tags: tags(),
    });
    let count_before = provider.client_ids.len();
    for (login, _) in logins {
        if !provider.client_ids.contains(&login.client_id) {
            provider.client_ids.push(login.client_id.clone());
        }
    }
    if provider.client_ids.len() > count_before || provider.url != issuer.url {
        provider.url.clone_from(&issuer.url);
        rows.push(rows::row(
            rows::path(ADMIN, "provider", host),
            &provider,
            None,
        ));
    }
    rows
}
