//! Gives the servers access to the source of a lazy import.
//!
//! The servers read the source through a *target*, which has its address, access key and CA. An
//! import never changes a target that a move uses, because clients may be reading through it, and
//! another key or address may not reach the same objects.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::buckets::history::{NewTarget, Target};
use admin_api::endpoints::{MOVES, PUT_TARGET, TARGETS};
use anyhow::{Context, Result, bail, ensure};
use bootstrap::shell::quote;
use domain::moving::MoveState;
use iam::targets::SiteAddress;
use transfer::originals::target_url;
use transfer::remote::Remote;

use crate::errors::WrongUsage;
use crate::history::webhooks::new_target::{check, read_ca};
use crate::output::terminal::OneLine;
use crate::remotes::OtherStore;
use crate::session::Session;

/// The targets of the buckets of a lazy import.
pub(super) struct SourceTargets {
    /// The name of the target of each bucket that has a move.
    of_moves: BTreeMap<String, String>,
    /// The name of the target of all other buckets. `None` if there are no others.
    of_others: Option<String>,
    /// The targets that must be stored first.
    new: Vec<NewTarget>,
}

impl SourceTargets {
    /// Chooses the targets for these buckets. Changes nothing.
    pub async fn choose(
        session: &Session<'_>,
        source: &Remote,
        options: &OtherStore,
        buckets: &[&str],
    ) -> Result<Self> {
        let wanted = describe(source, options).await?;
        let named = |name: &str| {
            let mut new = wanted.clone();
            new.target.name = name.into();
            new
        };
        let admin = session.gateway_admin()?;
        let moves = admin.fetch(&MOVES).await.context(
            "--lazy needs the administrator's credentials, and all servers must be upgraded",
        )?;

        let mut of_moves = BTreeMap::new();
        let mut to_store = BTreeSet::new();
        for state in &moves {
            let bucket = state.bucket.as_str();
            let name = &state.source;
            if !buckets.contains(&bucket) {
                continue;
            }
            check_address(state, source)?;
            // A recovery can have lost the target.
            if state.url.is_none() {
                to_store.insert(name.clone());
            }
            of_moves.insert(bucket.to_string(), name.clone());
        }

        let mut of_others = None;
        if buckets.iter().any(|bucket| !of_moves.contains_key(*bucket)) {
            let targets = admin.fetch(&TARGETS).await?;
            let is_used = |name: &str| moves.iter().any(|state| state.source == name);
            for target in &targets {
                if !target.is_source() || !source.has_address_of(&target.url) {
                    continue;
                }
                // A target that a move uses keeps its key, which must therefore be that of this
                // import.
                let checked = check(&admin, &named(&target.name), false).await?;
                if !is_used(&target.name) || checked.is_some_and(|found| found.has_same_token) {
                    of_others = Some(target.name.clone());
                    break;
                }
            }

            let is_taken = |name: &str| is_used(name) || targets.iter().any(|old| old.name == name);
            let name = of_others.get_or_insert_with(|| free_name(is_taken));
            if !is_used(name) {
                to_store.insert(name.clone());
            }
        }
        Ok(Self {
            of_moves,
            of_others,
            new: Vec::from_iter(to_store.iter().map(|name| named(name))),
        })
    }

    /// Returns whether a bucket has no move yet.
    pub fn begins_a_move(&self) -> bool {
        self.of_others.is_some()
    }

    /// Returns the name of the target of a bucket that was passed to [`Self::choose`].
    pub fn name_for(&self, bucket: &str) -> &str {
        let name = self.of_moves.get(bucket).or(self.of_others.as_ref());
        name.expect("each bucket of the import has a target")
    }

    /// Stores the new targets. Fails if the servers cannot use one of them.
    pub async fn store(&self, session: &Session<'_>) -> Result<()> {
        let admin = session.gateway_admin()?;
        for new in &self.new {
            let checked = check(&admin, new, true).await?;
            if let Some(problem) = checked.and_then(|found| found.problem) {
                bail!(
                    "the servers of kvfs cannot read the source: {}. Give --from an address that \
                     all of them reach, and --ca if the source has a private CA",
                    OneLine(problem)
                );
            }
            let stored = admin.send(&PUT_TARGET, new).await;
            stored.with_context(|| format!("storing the target {}", new.target.name))?;
        }
        Ok(())
    }
}

/// Fails if the servers read the source of a move at another address than this command does.
pub(super) fn check_address(state: &MoveState, source: &Remote) -> Result<()> {
    let url = state.url.as_deref();
    let Some(url) = url.filter(|url| !source.has_address_of(url)) else {
        return Ok(());
    };
    let address = SiteAddress::parse(url).map_or_else(|| url.to_string(), |site| site.endpoint);
    bail!(WrongUsage(format!(
        "the bucket {} moves from {}, so give --from that address. If the source has got a new \
         address, first run `kvfs target add {} {} --key-file FILE`. Nothing was changed",
        state.bucket,
        OneLine(address),
        state.source,
        quote(&target_url(source))
    )))
}

/// Returns a target without a name through which the servers read the source as this command does.
async fn describe(source: &Remote, options: &OtherStore) -> Result<NewTarget> {
    let Some(key) = source.permanent_key().await? else {
        bail!(WrongUsage(
            "--lazy needs a permanent access key of the source, because the servers keep it until \
             they have fetched all bytes; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to such \
             a key, and unset AWS_SESSION_TOKEN"
                .into()
        ));
    };
    ensure!(
        !options.names_bucket_in_host() || source.is_aws(),
        WrongUsage(
            "the servers name the bucket in the host only for AWS, so leave out --virtual-host or \
             --lazy"
                .into()
        )
    );
    Ok(NewTarget {
        target: Target {
            name: String::new(),
            url: target_url(source),
            accounts: Vec::new(),
            bandwidth: None,
        },
        token: Some(key),
        ca: options.ca().map(read_ca).transpose()?,
    })
}

/// Returns the first of the names `source`, `source-2` and so on that is not taken.
fn free_name(is_taken: impl Fn(&str) -> bool) -> String {
    let mut name = String::from("source");
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("source-{number}");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_source_replaces_no_other_target() {
        let beside = |taken: &[&str]| free_name(|name| taken.contains(&name));
        assert_eq!(beside(&["site-b"]), "source");
        assert_eq!(beside(&["source", "source-2", "source-4"]), "source-3");
    }
}
