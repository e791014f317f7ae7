//! Makes sure that the store, the key file and the target of a backup run belong together.

use anyhow::{Result, bail, ensure};
use api::AdminError;
use api::offsite::{Expectations, StoreInfo};
use domain::ChunkId;
use domain::offsite::TargetRecord;

use crate::context::Context;
use crate::keys::{self, TargetKey};
use crate::repository::Repository;

/// Fails if the key file has another key than the store. A backup with a mistyped key could pass
/// its own checks, although the cluster secret would not restore it.
pub fn ensure_same_key(context: &Context, info: &StoreInfo, expected: &Expectations) -> Result<()> {
    ensure!(
        ChunkId::of(context.keys[0].to_hex().as_bytes()) == expected.key_digest,
        AdminError::Invalid(format!(
            "the key file is damaged: its field `key` differs from the key of the store. Copy the \
             file again, or get a new one with `kvfs backup remove {0}` and `kvfs backup add {0}`. \
             If the correct key file does not open the target, begin a new backup in an empty \
             target",
            info.name
        ))
    );
    Ok(())
}

/// Fails if a further key is a mistyped copy of the first key, or the other way round.
///
/// A target has one file for each key id. If the mistyped key opened that file, the backup would
/// pass its checks, although the right key alone could not open the target.
fn ensure_no_mistyped_copy(context: &Context) -> Result<()> {
    let first = &context.keys[0];
    let mut with_same_id = context.keys.iter().filter(|key| key.id() == first.id());
    ensure!(
        with_same_id.all(|key| key.expose() == first.expose()),
        AdminError::Invalid(format!(
            "two different keys have the id {}, so a key file has a mistyped digit. Give only the \
             correct key file. If that file does not open the target, begin a new backup in an \
             empty target, with a key file from `kvfs backup add NEW_NAME`",
            first.id()
        ))
    );
    Ok(())
}

/// Opens the target of this store for writing, or begins a new target.
pub async fn open_target(context: &Context, info: &StoreInfo) -> Result<Repository> {
    ensure_no_mistyped_copy(context)?;
    let mut key = match TargetKey::find(context).await? {
        Some(key) => key,
        None if info.has_target => bail!(AdminError::Conflict(format!(
            "the target is empty, but the backup {:?} has already written restore points: mount \
             the target, or correct its name. A new target needs a new key file from `kvfs backup \
             add`",
            info.name
        ))),
        None => TargetKey::derive(&context.keys[0], format!("{:032x}", info.cluster_id)),
    };
    ensure_same_store(&key, info)?;
    key.store(context, &context.keys[0]).await?;

    let repository = Repository::with_key(context.clone(), key).await?;
    // A key that was just stored has the first format, and would let release 0.6 in again.
    if repository.next_note().needs_format_2() {
        keys::raise_format(context).await?;
    }
    Ok(repository)
}

pub fn ensure_same_store(key: &TargetKey, info: &StoreInfo) -> Result<()> {
    let found = format!("{:032x}", info.cluster_id);
    ensure!(
        found == key.cluster_id,
        AdminError::Conflict(format!(
            "the target belongs to the store {}, but the store to back up is {found}: give each \
             store its own target",
            key.cluster_id
        ))
    );
    Ok(())
}

/// Returns the id of a target, which each restore point passes on to the next.
///
/// The points of release 0.6 have no id, so the random name of the oldest point takes its place. A
/// target that has lost all its points cannot be told from another, and gets the recorded id.
pub fn target_id(repository: &Repository, record: Option<TargetRecord>) -> u64 {
    let inherited = repository
        .points
        .values()
        .rev()
        .find_map(|point| point.target_id);
    inherited
        .or_else(|| Some(repository.points.keys().next()?.random as u64))
        .or(record.map(|record| record.id))
        .unwrap_or_else(|| repository.context.entropy.u64())
}

/// Returns the warning for a key file that the store knows from another target.
pub fn other_target_warning(name: &str) -> String {
    format!(
        "this key file belongs to another target, so the status does not count this restore \
         point. Give each target its own key file from `kvfs backup add NAME`. If this target \
         replaces the other one, first run `kvfs backup remove {name}`"
    )
}
