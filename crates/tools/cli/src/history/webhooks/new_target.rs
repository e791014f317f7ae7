//! Checks and stores a new or changed target, for `kvfs target add` and `kvfs apply`.

use std::path::Path;

use admin_api::AdminError;
use admin_api::buckets::history::{NewTarget, Target, TargetCheck, TargetCheckOptions, TargetKind};
use admin_api::endpoints::{CHECK_TARGET, PUT_TARGET, TARGETS};
use anyhow::{Result, ensure};
use api::broker::Broker;
use bootstrap::tls;
use client::HttpAdmin;
use domain::usage::NATIVE_OWNER;
use iam::targets::MAX_CA_BYTES;

use super::Bandwidth;
use crate::errors::WrongUsage;
use crate::output::terminal::OneLine;

/// Returns the certificates in a PEM file. A private key in the same file stays on this machine.
pub(crate) fn read_ca(path: &Path) -> Result<String> {
    let pem = platform::workers::blocking(|| tls::read_certificates(path))?;
    ensure!(
        pem.len() <= MAX_CA_BYTES,
        "{} has more than {} KiB of certificates; keep only the CA of the target",
        path.display(),
        MAX_CA_BYTES >> 10
    );
    Ok(pem)
}

/// Fails if `url` is that of a broker, and it or the token is invalid. So a password in the URL is
/// neither printed in a plan nor sent to a server.
pub(crate) fn check_broker(url: &str, token: Option<&str>) -> Result<()> {
    if TargetKind::of(url).is_broker() {
        Broker::parse(url, token).map_err(AdminError::Invalid)?;
    }
    Ok(())
}

/// Compares `new` with the stored target, and tests it if `contact` is set. Returns `None` if the
/// caller may not do that.
pub(crate) async fn check(
    admin: &HttpAdmin,
    new: &NewTarget,
    contact: bool,
) -> Result<Option<TargetCheck>> {
    let options = TargetCheckOptions { contact };
    match admin.call(&CHECK_TARGET, &options, new).await {
        Err(AdminError::Refused(_)) => Ok(None),
        checked => Ok(Some(checked?)),
    }
}

/// Stores a new or changed target, and returns all targets. Warns if the target does not work.
///
/// A changed target keeps the accounts, the CA and the bandwidth that the caller has left out. It
/// cannot keep its token, which would then reach a URL that the token's owner has not chosen.
pub(super) async fn store(
    admin: &HttpAdmin,
    mut new: NewTarget,
    bandwidth: Option<Bandwidth>,
) -> Result<Vec<Target>> {
    check_broker(&new.target.url, new.token.as_deref())?;
    let name = new.target.name.clone();
    let stored = admin.fetch(&TARGETS).await?;
    let old = stored.into_iter().find(|old| old.name == name);
    if new.target.accounts.is_empty() {
        let kept = old.as_ref().map(|old| old.accounts.clone());
        new.target.accounts = kept.unwrap_or_else(|| vec![NATIVE_OWNER.into()]);
    }
    new.target.bandwidth = match bandwidth {
        Some(Bandwidth(limit)) => limit,
        None if new.target.kind().gets_events() => None,
        None => old.as_ref().and_then(|old| old.bandwidth),
    };

    let checked = check(admin, &new, true).await?;
    let has_other_token =
        old.is_some() && checked.as_ref().is_some_and(|check| !check.has_same_token);
    ensure!(
        new.token.is_some() || !has_other_token,
        WrongUsage(format!(
            "the target {name} has a token, so give it again with --token-file or --token-env. To \
             drop the token, first run `kvfs target remove {name}`. Nothing was changed"
        ))
    );
    let targets = admin.send(&PUT_TARGET, &new).await?;

    if let Some(problem) = checked.and_then(|checked| checked.problem) {
        eprintln!(
            "warning: the target {name} is stored, but its test has failed: {}",
            OneLine(problem)
        );
    }
    Ok(targets)
}
