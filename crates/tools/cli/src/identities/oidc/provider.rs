//! The part of `kvfs oidc add` that stores the provider, and the console's client there.
//!
//! The command is repeated to add roles, so an omitted option keeps its stored value. Another
//! client replaces that of the console only if the command gives a secret or scopes for it.

use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{ISSUERS, PUT_ISSUER};
use admin_api::keys::sign_on::{Issuer, IssuerInfo, NewIssuer};
use anyhow::{Context, Result};
use iam::oidc::discovery::{
    address_in, address_of, document_in, document_of, is_same_address, is_same_url,
    warning_about_template,
};
use iam::rows::host_of;

use super::Add;
use crate::output::terminal::OneLine;
use crate::secrets::read_secret;
use crate::session::Session;

/// The scopes that the console requests besides `openid`, unless the operator names others.
const DEFAULT_SCOPES: &str = "profile email";

impl Add {
    /// Lets the servers contact the provider, and adds what that has changed to `changes`. Returns
    /// the URL of the issuer.
    pub(super) async fn put_issuer(
        &self,
        session: &Session<'_>,
        changes: &mut Vec<String>,
    ) -> Result<String> {
        let variable = self.client_secret_env.as_deref();
        let secret = read_secret(variable, self.client_secret_file.as_deref())?;
        let gateway = session.gateway_admin()?;
        let named = self.named_issuer();
        let all = gateway.fetch(&ISSUERS).await?;
        let at_address = all
            .iter()
            .find(|known| is_same_address(&known.issuer, &named));
        let of_issuer = |known: &&IssuerInfo| host_of(&known.issuer.url) == host_of(&named.url);
        let before = at_address.or_else(|| all.iter().find(of_issuer));

        let new = self.request(named, secret, before.map(|known| &known.issuer));
        let stored = gateway.call(&PUT_ISSUER, &Nothing {}, &new).await?;
        let document = document_of(&new.issuer);
        let mut stored = stored.into_iter();
        let after = stored.find(|known| document_of(&known.issuer) == document);
        let after =
            after.context("the store does not list the provider that it has just accepted")?;

        let (address, url) = (address_in(&self.url), &after.issuer.url);
        changes.push(if is_same_url(address, url) {
            format!("let gateways contact {url}")
        } else {
            format!("let gateways contact {address} for the issuer {url}")
        });
        let mut warnings = Vec::from_iter(warning_about_template(&after.issuer));
        if let Some(before) = before {
            changes.extend(changes_of_console(before, &new, &after));
            warnings.extend(self.warning_about_client(&after.issuer));
            warnings.extend(warning_about_secret(before, &new, &after));
        }
        for warning in warnings {
            eprintln!("warning: {}", OneLine(warning));
        }
        Ok(after.issuer.url)
    }

    /// Returns the provider as the command line names it, without the console's settings.
    fn named_issuer(&self) -> Issuer {
        let address = address_in(&self.url);
        let mut issuer = Issuer {
            url: address.into(),
            discovery_url: document_in(&self.url).map(String::from),
            allows_http: self.allow_http,
            ..Issuer::default()
        };
        let document = document_of(&issuer);
        if let Some(stated) = &self.issuer {
            issuer.url.clone_from(stated);
            issuer.discovery_url = (!is_same_url(stated, address)).then_some(document);
        }
        issuer
    }

    /// Returns the request that stores `issuer`, with the console's settings from the command line
    /// or else from `before`.
    fn request(
        &self,
        mut issuer: Issuer,
        secret: Option<String>,
        before: Option<&Issuer>,
    ) -> NewIssuer {
        let console = before.filter(|known| known.client_id.is_some());
        let of_another = console.filter(|known| known.client_id.as_ref() != Some(&self.client_id));
        if let Some(known) = of_another
            && (self.no_console || !self.has_console_options())
        {
            issuer.client_id.clone_from(&known.client_id);
            issuer.scopes.clone_from(&known.scopes);
            return NewIssuer {
                issuer,
                client_secret: None,
                keeps_client_secret: true,
            };
        }

        issuer.client_id = (!self.no_console).then(|| self.client_id.clone());
        let stored = console.map_or(DEFAULT_SCOPES, |known| known.scopes.as_str());
        issuer.scopes = self.scopes.as_deref().unwrap_or(stored).replace(',', " ");
        NewIssuer {
            issuer,
            keeps_client_secret: secret.is_none(),
            client_secret: secret.filter(|secret| !secret.is_empty()),
        }
    }

    fn has_console_options(&self) -> bool {
        self.client_secret_file.is_some()
            || self.client_secret_env.is_some()
            || self.scopes.is_some()
    }

    /// Returns a warning if the console has kept another client, although the command line seems to
    /// be about the console.
    fn warning_about_client(&self, stored: &Issuer) -> Option<String> {
        let own = &self.client_id;
        let kept = stored.client_id.as_ref().filter(|kept| *kept != own)?;
        if self.no_console {
            return self.has_console_options().then(|| {
                format!(
                    "the secret and the scopes are ignored, because only the console needs them, \
                     and it keeps its client {kept}"
                )
            });
        }
        Some(format!(
            "the console keeps its client {kept}. To use {own} there instead, repeat the command \
             with --client-secret-file FILE; an empty file stands for no secret. If {own} is only \
             for programs, add --no-console"
        ))
    }
}

/// Describes each change of the console's client, secret and scopes.
fn changes_of_console(before: &IssuerInfo, new: &NewIssuer, after: &IssuerInfo) -> Vec<String> {
    let mut changes = Vec::new();
    match (&before.issuer.client_id, &after.issuer.client_id) {
        (None, None) => return changes,
        (Some(old), None) => {
            return vec![format!("end the console's sign-in with the client {old}")];
        }
        (None, Some(client)) => changes.push(format!("let the console use the client {client}")),
        (Some(old), Some(client)) if old != client => {
            changes.push(format!(
                "change the console's client from {old} to {client}"
            ));
        }
        (Some(_), Some(_)) => {}
    }
    if new.client_secret.is_some() {
        changes.push("set the console's client secret".into());
    } else if before.has_client_secret && !after.has_client_secret {
        changes.push("remove the console's client secret".into());
    }
    let (old, scopes) = (&before.issuer.scopes, &after.issuer.scopes);
    if old != scopes {
        changes.push(format!(
            "change the console's scopes from {old:?} to {scopes:?}"
        ));
    }
    changes
}

/// Returns a warning if the console has lost a secret that the command has tried to keep.
fn warning_about_secret(
    before: &IssuerInfo,
    new: &NewIssuer,
    after: &IssuerInfo,
) -> Option<String> {
    let client = after.issuer.client_id.as_ref()?;
    let is_kept = !before.has_client_secret || after.has_client_secret;
    if is_kept || !new.keeps_client_secret || before.issuer.client_id.is_none() {
        return None;
    }
    let reason = if before.issuer.client_id != after.issuer.client_id {
        "a secret is not kept for another client".into()
    } else if !is_same_address(&before.issuer, &after.issuer) {
        format!(
            "a secret for {} is not sent to another address",
            address_of(&before.issuer)
        )
    } else {
        return None;
    };
    Some(format!(
        "{reason}. If the client {client} needs one, nobody can sign in to the console until you \
         repeat the command with --client-id {client} --client-secret-file FILE"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_that_cannot_be_kept_causes_a_warning() {
        let info = |url: &str, client: &str, has_client_secret| IssuerInfo {
            issuer: Issuer {
                url: url.into(),
                client_id: Some(client.into()),
                ..Issuer::default()
            },
            has_client_secret,
        };
        let (here, there) = ("https://a.test", "https://b.test");
        #[rustfmt::skip]
        let cases = [
            // secret before, provider and secret afterwards, reason
            (true,  info(here, "kvfs", true),   None),
            (false, info(there, "kvfs", false), None),
            (true,  info(there, "kvfs", false), Some("another address")),
            (true,  info(here, "job", false),   Some("another client")),
        ];
        for (had_secret, after, reason) in cases {
            let new = NewIssuer {
                issuer: after.issuer.clone(),
                client_secret: None,
                keeps_client_secret: true,
            };
            let warning = warning_about_secret(&info(here, "kvfs", had_secret), &new, &after);
            assert_eq!(
                warning.is_some(),
                reason.is_some(),
                "{after:?}: {warning:?}"
            );
            assert!(
                warning
                    .unwrap_or_default()
                    .contains(reason.unwrap_or_default())
            );
        }
    }
}
