//! Checks and stores a new or changed target, for `kvfs target add` and `kvfs apply`.

use std::path::Path;

use anyhow::{Result, ensure};
use api::AdminError;
use api::broker::Broker;
use api::endpoints::{CHECK_TARGET, PUT_TARGET, TARGETS};
use api::history::{NewTarget, Target, TargetCheck, TargetCheckOptions, TargetKind};
use bootstrap::{sizes, tls};
use client::HttpAdmin;
use s3::iam::targets::MAX_CA_BYTES;

use crate::compat;
use crate::output::terminal::OneLine;

/// Returns the certificates in a PEM file. A private key in the same file stays on this machine.
pub(crate) fn read_ca(path: &Path) -> Result<String> {
    let pem = api::workers::blocking(|| tls::read_certificates(path))?;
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
/// caller may not do that, or if the server predates release 0.9.
///
/// In that case, a request to remove the CAs is taken out of `new`, because an older server has
/// none, and would refuse the field.
pub(crate) async fn check(
    admin: &HttpAdmin,
    new: &mut NewTarget,
    contact: bool,
) -> Result<Option<TargetCheck>> {
    let options = TargetCheckOptions { contact };
    let checked = admin.call(&CHECK_TARGET, &options, &*new).await;
    if checked.is_err() {
        compat::omit_removal_of_ca(new);
    }
    match checked {
        Err(AdminError::NotFound(_)) => compat::require_old_features_only(new).map(|()| None),
        Err(AdminError::Refused(_)) => Ok(None),
        checked => Ok(Some(checked?)),
    }
}

/// Stores a target in place of the one with its name, and returns all targets. Warns if the target
/// does not work, or has lost an option.
pub(super) async fn replace(admin: &HttpAdmin, mut new: NewTarget) -> Result<Vec<Target>> {
    check_broker(&new.target.url, new.token.as_deref())?;
    new.ca.get_or_insert_default();
    let checked = check(admin, &mut new, true).await?;
    // The list is only for the warnings. If the caller may not read it, the change fails too.
    let before = admin.fetch(&TARGETS).await.unwrap_or_default();
    // During an upgrade, the next request can reach an older server.
    if checked.as_ref().is_some_and(|checked| !checked.has_ca) {
        compat::omit_removal_of_ca(&mut new);
    }
    let targets = admin.send(&PUT_TARGET, &new).await?;

    let name = &new.target.name;
    if let Some(old) = before.iter().find(|old| old.name == *name) {
        for option in dropped(old, &new, checked.as_ref()) {
            eprintln!(
                "warning: the target {name} no longer has {}; to keep it, repeat the command with \
                 that option",
                OneLine(option)
            );
        }
    }
    if let Some(problem) = checked.and_then(|checked| checked.problem) {
        eprintln!(
            "warning: the target {name} is stored, but its test has failed: {}",
            OneLine(problem)
        );
    }
    Ok(targets)
}

/// Returns the options of the target `old` that `new` lacks.
fn dropped(old: &Target, new: &NewTarget, checked: Option<&TargetCheck>) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(rate) = old.bandwidth.filter(|_| new.target.bandwidth.is_none()) {
        options.push(format!("its --bandwidth of {}/s", sizes::human(rate)));
    }
    let accounts = old.accounts.iter();
    let accounts = accounts.filter(|account| !new.target.admits(account));
    options.extend(accounts.map(|account| format!("--account {account}")));
    if let Some(checked) = checked {
        if new.token.is_none() && !checked.has_same_token {
            options.push("its token (--token-file or --token-env)".into());
        }
        if checked.has_ca && new.ca.as_deref().is_none_or(str::is_empty) {
            options.push("its CA (--ca)".into());
        }
    }
    options
}
