//! Makes sure that the store, the key file and the backup target of a backup run belong together.

use admin_api::AdminError;
use admin_api::recovery::offsite::{Expectations, StoreInfo};
use anyhow::{Result, bail, ensure};
use domain::ChunkId;
use domain::offsite::TargetRecord;

use crate::context::Context;
use crate::keys::{self, TargetKey};
use crate::repository::Repository;

/// Fails if the key file has another key than the store. A backup with a mistyped key would pass
/// its own checks, but could not be restored with the cluster secret, from which the correct key is
/// derived.
pub fn ensure_same_key(
    context: &Context,
    info: &StoreInfo,
    store_expectations: &Expectations,
) -> Result<()> {
    ensure!(
        ChunkId::of(context.keys[0].to_hex().as_bytes()) == store_expectations.key_digest,
        AdminError::Invalid(format!(
            "the key file is damaged: its field `key` differs from the key of the store. Copy the \
             file again, or get a new one with `kvfs backup remove {0}` and `kvfs backup add {0}`. \
             If the correct key file alone does not open the target, run the backup once with \
             `--key CORRECT_FILE --key DAMAGED_FILE`",
            info.name
        ))
    );
    Ok(())
}

/// Returns whether another of the given keys has the same id as the first key, but different key
/// bytes.
fn has_mistyped_copy(context: &Context) -> bool {
    let first = &context.keys[0];
    let mut keys = context.keys.iter();
    keys.any(|key| key.id() == first.id() && key.expose() != first.expose())
}

/// Opens the target of this store for writing, or begins a new target. The first key must have
/// passed [`ensure_same_key`].
pub async fn open_target(context: &Context, info: &StoreInfo) -> Result<Repository> {
    let mut key = match TargetKey::find(context).await? {
        Some(key) => key,
        None if info.has_begun_a_run => bail!(AdminError::Conflict(format!(
            "the target is empty, but the backup {:?} has already written restore points: mount \
             the target, or correct its name. A new target needs a new key file from `kvfs backup \
             add`",
            info.name
        ))),
        None => TargetKey::derive(&context.keys[0], format!("{:032x}", info.cluster_id)),
    };
    ensure_same_store(&key, info)?;
    if has_mistyped_copy(context) {
        // A target has one file in its folder `keys` for each key id, and perhaps only the mistyped
        // key opens that file. So write the file again with the key that the store has confirmed.
        key.stored_key_ids.retain(|id| *id != context.keys[0].id());
    }
    key.store(context, &context.keys[0]).await?;
    // A bucket whose lock forbids overwrites must still get its restore points. Each later opening
    // tries again.
    keys::raise_format(context).await.ok();
    Repository::with_key(context.clone(), key).await
}

pub fn ensure_same_store(key: &TargetKey, info: &StoreInfo) -> Result<()> {
    let store_id = format!("{:032x}", info.cluster_id);
    ensure!(
        store_id == key.cluster_id,
        AdminError::Conflict(format!(
            "the target belongs to the store {}, but the store to back up is {store_id}: give each \
             store its own target",
            key.cluster_id
        ))
    );
    Ok(())
}

/// Returns the id of a target, which each restore point passes on to the next.
///
/// A target that has lost all its points cannot be identified, and is assumed to be the target that
/// the store has recorded.
pub fn target_id(repository: &Repository, record: Option<TargetRecord>) -> u64 {
    let inherited = repository
        .points
        .values()
        .rev()
        .find_map(|point| point.target_id);
    // The points that release 0.6 has written have no id, so their target takes the random part of
    // the oldest point's name.
    let derived = repository
        .points
        .keys()
        .next()
        .map(|name| name.random as u64);
    inherited
        .or(derived)
        .or(record.map(|record| record.id))
        .unwrap_or_else(|| repository.context.entropy.u64())
}

/// Returns the warning for a key file that the store has already seen in use with another target.
pub fn other_target_warning(name: &str) -> String {
    format!(
        "this key file belongs to another target, so the status does not count this restore \
         point. Give each target its own key file from `kvfs backup add NAME`. If this target \
         replaces the other one, first run `kvfs backup remove {name}`"
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bootstrap::BackupKey;
    use simio::clock::SimClock;
    use simio::entropy::SeededEntropy;
    use simio::sim_disk::SimDisk;

    use super::*;
    use crate::target::DirectoryTarget;

    #[tokio::test]
    async fn confirmed_key_replaces_its_mistyped_copy() {
        let (correct, mistyped) = (1, 2);
        let disk = Arc::new(SimDisk::new(0));
        let key = |last_digit: &u8| BackupKey::from_hex(&format!("{last_digit:080}")).unwrap();
        let with = |keys: &[u8]| Context {
            target: Arc::new(DirectoryTarget {
                disk: disk.clone(),
                root: "/backup".into(),
            }),
            keys: keys.iter().map(key).collect(),
            clock: Arc::new(SimClock::new(0)),
            entropy: Arc::new(SeededEntropy::new(0)),
            disk: disk.clone(),
            scratch: "/scratch".into(),
            buffer_bytes: 0,
            progress: Arc::new(drop),
        };
        let info = StoreInfo {
            cluster_id: 1,
            name: "far".into(),
            has_begun_a_run: false,
            revision: (0, 0),
        };
        let old = open_target(&with(&[mistyped]), &info).await.unwrap();
        let sealed = old.key.cipher("file").seal_document(&7);

        let both = with(&[correct, mistyped]);
        assert!(Repository::open(with(&[correct])).await.is_err());

        open_target(&both, &info).await.unwrap();
        let repaired = Repository::open(with(&[correct])).await.unwrap();
        assert_eq!(repaired.key.cipher("file").open_document(&sealed), Some(7));

        // The key file and the cluster secret both yield the correct key. That must not count as a
        // mistyped copy.
        open_target(&with(&[correct, correct]), &info)
            .await
            .unwrap();
    }
}
