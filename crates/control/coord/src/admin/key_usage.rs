//! Finds the objects that need each version of a KMS key.
//!
//! No table has this information, so a request reads all [`holders`], the rows that refer to stored
//! content, using at most half of one core. All rows come from one snapshot. Otherwise the scan
//! could miss an object that moves from a table it has not read yet to one it has already read.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::endpoints::requests::Nothing;
use admin_api::keys::kms::{KeyUsage, VersionUsage, WhichKeyVersion};
use admin_api::{AdminError, endpoints};
use domain::LogPosition;
use domain::config::NAMED_KEYS;
use domain::encryption::Parent;
use domain::record::BodyKind;
use meta::{StorageError, Tables, holders, query};

use super::routing::{Outcome, Routes};
use crate::service::Coordinator;

/// Number of rows that are read between two pauses.
const PAGE: usize = 1024;

/// Maximum number of names in a response.
const MAX_NAMES: usize = 10_000;

/// The name of a KMS key, and the number of one of its versions.
type Version = (String, u32);

/// Adds the route.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes.serve(&endpoints::KEY_USAGE, usage)
}

async fn usage(coordinator: Coordinator, which: WhichKeyVersion, _: Nothing) -> Outcome<KeyUsage> {
    let clock = &coordinator.core.clock;
    let tables = coordinator.core.read().await?;
    let mut counts = empty_counts(&tables, which.version.as_deref())?;
    let max_names = which.version.map_or(0, |_| MAX_NAMES);

    let mut names = Vec::new();
    for table in holders::TABLES {
        let mut after = None;
        while !counts.is_empty() {
            let begun = clock.monotonic();
            let (page, next) = holders::page(&tables, table, after.as_deref(), PAGE)?;
            for (name, body) in page {
                if count(&mut counts, versions_of(&tables, body)?) && names.len() < max_names {
                    names.push(name);
                }
            }
            after = next;
            if after.is_none() {
                break;
            }
            tokio::time::sleep(clock.monotonic().saturating_sub(begun)).await;
        }
    }

    let versions = counts
        .into_iter()
        .map(|((key, version), objects)| VersionUsage {
            key,
            version,
            objects,
        });
    Ok(KeyUsage {
        versions: versions.collect(),
        names,
    })
}

/// Returns a count of 0 for the `wanted` key version, or for every key version if none is named.
fn empty_counts(tables: &dyn Tables, wanted: Option<&str>) -> Outcome<BTreeMap<Version, u64>> {
    let parse = |path: &str| {
        let text = path.strip_prefix(NAMED_KEYS)?;
        let (name, number) = text.split_once('/')?;
        let version = (name.to_string(), number.parse().ok()?);
        wanted
            .is_none_or(|wanted| wanted == text)
            .then_some((version, 0))
    };
    let rows = query::plain_config(tables)?;
    let counts: BTreeMap<_, _> = rows.iter().filter_map(|(path, _)| parse(path)).collect();
    match wanted {
        Some(text) if counts.is_empty() => Err(AdminError::NotFound(format!(
            "there is no key version {text:?}; `kvfs kms usage` lists them, as in default/1"
        ))),
        _ => Ok(counts),
    }
}

/// Counts an object that needs `versions`. Returns whether `counts` has one of them.
fn count(counts: &mut BTreeMap<Version, u64>, versions: BTreeSet<Version>) -> bool {
    let mut is_counted = false;
    for version in versions {
        if let Some(count) = counts.get_mut(&version) {
            *count += 1;
            is_counted = true;
        }
    }
    is_counted
}

/// Returns the KMS key versions that are needed to decrypt a body, the stored content of an object.
/// A KMS key can be rotated during a multipart upload, so the parts may need different versions.
fn versions_of(tables: &dyn Tables, body: LogPosition) -> Result<BTreeSet<Version>, StorageError> {
    let Some(whole) = query::envelope(tables, body)? else {
        return Ok(BTreeSet::new());
    };
    let mut envelopes = vec![whole];
    if let Some(row) = query::body(tables, body)?.filter(|row| row.kind == BodyKind::Parts) {
        for part in query::parts_of_body(tables, body, &row)? {
            envelopes.extend(query::envelope(tables, part.body)?);
        }
    }
    let named = envelopes
        .into_iter()
        .filter_map(|envelope| match envelope.parent {
            Parent::Named { name, version, .. } => Some((name, version)),
            Parent::Client { .. } => None,
        });
    Ok(named.collect())
}
