//! Finds the buckets that no replication rule copies between the two stores (*sites*) of `kvfs
//! compare`. A *login* is the address and access key that `kvfs login` has saved for a site.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::caller::CallerInfo;
use admin_api::endpoints::TARGETS;
use anyhow::Result;
use client::{Endpoint, S3};
use futures_util::{StreamExt, stream};
use s3_wire::settings::replication::{Report, RuleReport};
use serde::Serialize;

use super::inventory::{CONCURRENCY, Inventory, some_names};
use crate::bucket_settings::Settings;
use crate::remotes::{own_endpoint, split_url};
use crate::session::Session;

#[derive(Serialize)]
pub(super) struct Unprotected {
    pub bucket: String,
    pub reason: String,
    /// Whether the bucket has a rule that does not do its work, which counts as a difference.
    #[serde(skip)]
    pub is_failing: bool,
}

/// The replication rules of a site, and where they lead.
pub(super) struct Links {
    site: String,
    /// The `host:port` of the login.
    pub address: String,
    /// All addresses at which the site is known to be, as `host:port`.
    addresses: BTreeSet<String>,
    /// The `host:port` of each replication target, by name. Empty if the login may not list them.
    targets: BTreeMap<String, String>,
    /// The rules of each bucket. `None` if the login may not read them.
    rules: BTreeMap<String, Option<Vec<RuleReport>>>,
}

/// How well the replication rules of one site protect a bucket.
enum Cover {
    Complete,
    /// A rule for the other site does not do its work, for this reason.
    Failing(String),
    /// A rule for the other site works, but is set up to copy less than the whole bucket to the
    /// bucket of the same name.
    Limited(String),
    Nothing,
    Unknown,
}

impl Links {
    pub async fn read(
        session: &Session<'_>,
        caller: &CallerInfo,
        buckets: &[String],
        inventory: &mut Inventory,
    ) -> Result<Self> {
        let address = own_endpoint(session)?.address();
        let urls = caller.urls.iter().chain(&caller.public_url);
        let others = urls.filter_map(|url| Some(Endpoint::parse(url)?.address()));
        let addresses = others.chain([address.clone()]).collect();

        let listed = session.gateway_admin()?.fetch(&TARGETS).await;
        let listed = inventory.attempt("the replication targets", listed)?;
        let mut targets = BTreeMap::new();
        for target in listed.unwrap_or_default() {
            if !target.is_source()
                && let Some(address) = address_of_target(&target.url)
            {
                targets.insert(target.name, address);
            }
        }

        let s3 = session.s3()?;
        let reads = buckets.iter().map(|bucket| rules_of(&s3, bucket));
        let mut results = stream::iter(reads)
            .buffered(CONCURRENCY)
            .zip(stream::iter(buckets));
        let mut rules = BTreeMap::new();
        while let Some((result, bucket)) = results.next().await {
            let found = inventory.attempt("`replicate` of a bucket", result)?;
            rules.insert(bucket.clone(), found);
        }
        Ok(Self {
            site: inventory.site.clone(),
            address,
            addresses,
            targets,
            rules,
        })
    }

    /// Returns whether some target has an address at which the other site is known to be.
    fn knows(&self, other: &Self) -> bool {
        let mut targets = self.targets.values();
        targets.any(|target| other.addresses.contains(target))
    }

    fn cover(&self, bucket: &str, other: &Self) -> Cover {
        let rules = match self.rules.get(bucket) {
            Some(Some(rules)) => rules,
            Some(None) => return Cover::Unknown,
            None => return Cover::Nothing,
        };
        let mut cover = Cover::Nothing;
        for rule in rules {
            let target = self.targets.get(&rule.target);
            // Skip a rule that leads to a third site. That can only be told if some target has a
            // known address of `other`, because the sites may reach each other at internal
            // addresses that the logins do not have.
            let is_elsewhere =
                self.knows(other) && target.is_some_and(|target| !other.addresses.contains(target));
            if is_elsewhere {
                continue;
            }
            let describe = |flaw| format!("its rule at {} {flaw}", self.site);
            match (failure(rule), limit(bucket, rule)) {
                (None, None) => return Cover::Complete,
                (Some(failure), _) => cover = Cover::Failing(describe(failure)),
                (None, Some(_)) if matches!(cover, Cover::Failing(_)) => {}
                (None, Some(limit)) => cover = Cover::Limited(describe(limit)),
            }
        }
        cover
    }
}

/// Returns the `host:port` in the URL of a replication target. Returns `None` for any other target.
fn address_of_target(url: &str) -> Option<String> {
    let without_query = url.strip_prefix("s3+")?.split('?').next()?;
    let (endpoint, _) = split_url(without_query)?;
    Some(endpoint.address())
}

/// Returns the unprotected buckets, and notes about the protection of the others.
pub(super) fn judge(first: &Links, second: &Links) -> (Vec<Unprotected>, Vec<String>) {
    let buckets: BTreeSet<_> = first.rules.keys().chain(second.rules.keys()).collect();
    let mut unprotected = Vec::new();
    let mut only_from_first = Vec::new();
    let mut only_from_second = Vec::new();
    for bucket in buckets {
        let covers = (first.cover(bucket, second), second.cover(bucket, first));
        let is_failing = matches!(covers, (Cover::Failing(_), _) | (_, Cover::Failing(_)));
        let reason = match covers {
            (Cover::Failing(reason), _) | (_, Cover::Failing(reason)) => reason,
            (Cover::Limited(reason), _) | (_, Cover::Limited(reason)) => reason,
            (Cover::Nothing, Cover::Nothing) => "no rule replicates it between these sites".into(),
            (Cover::Complete, Cover::Nothing) => {
                only_from_first.push(bucket);
                continue;
            }
            (Cover::Nothing, Cover::Complete) => {
                only_from_second.push(bucket);
                continue;
            }
            _ => continue,
        };
        unprotected.push(Unprotected {
            bucket: bucket.clone(),
            reason,
            is_failing,
        });
    }

    let mut notes = Vec::new();
    for (from, to, one_way) in [
        (first, second, only_from_first),
        (second, first, only_from_second),
    ] {
        if !one_way.is_empty() {
            notes.push(format!(
                "these buckets are replicated only from {} to {}: {}",
                from.site,
                to.site,
                some_names(one_way)
            ));
        }
        if !from.targets.is_empty() && !from.knows(to) {
            notes.push(format!(
                "no target of {} has the address {}, so check that these targets lead to {}: {}",
                from.site,
                to.address,
                to.site,
                some_names(from.targets.keys())
            ));
        }
    }
    (unprotected, notes)
}

async fn rules_of(s3: &S3, bucket: &str) -> Result<Vec<RuleReport>> {
    // An idle rule may not have noticed yet that its key has stopped working, so ask its target.
    let document = Settings::of(s3, bucket)
        .replication_status(Some(""))
        .await?;
    let report: Report = serde_json::from_slice(&document)?;
    Ok(report.rules)
}

/// Says why the target of a rule lacks objects that the rule covers.
fn failure(rule: &RuleReport) -> Option<String> {
    if let Some(problem) = &rule.problem {
        Some(format!("copies nothing at the moment: {problem}"))
    } else if rule.failed > 0 {
        Some(format!("could not copy {} of its objects", rule.failed))
    } else if rule.is_comparing || rule.has_versions.is_none() {
        Some("has not copied all existing objects yet".into())
    } else {
        None
    }
}

/// Says why a working rule does not keep a complete copy in the bucket of the same name.
fn limit(bucket: &str, rule: &RuleReport) -> Option<String> {
    if let Some(destination) = rule.destination.as_ref().filter(|name| *name != bucket) {
        Some(format!("copies it to the bucket {destination}"))
    } else if rule.prefixes.iter().any(|prefix| !prefix.is_empty()) {
        Some("covers only some prefixes".into())
    } else {
        None
    }
}
