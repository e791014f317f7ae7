//! The steps of the operator: quotas, redundancy, keys, and a restore of the metadata.

use api::Query;
use api::key_change::KeyChange;
use domain::policy::{Redundancy, StoragePolicy};
use domain::record::BodyKind;
use meta::query;

use super::*;

/// How a version is stored.
#[derive(Debug)]
struct StoredVersion {
    encoding: Encoding,
    /// Whether it is compressible text in a single body.
    shrinks: bool,
}

impl World {
    /// Replaces the quota of a bucket. The next step observes it.
    pub(super) async fn set_quota(&mut self) -> Checked {
        let name = *self.random.pick(&state::BUCKETS);
        let Some(bucket) = self.state.get_mut(name) else {
            return Ok(());
        };
        bucket.quota = draw::quota(&mut self.random, bucket);
        self.steps.push(format!("{name} gets {}", bucket.quota));
        let name = domain::BucketName::parse(name).unwrap();
        let set = leader_of(&self.cluster)
            .set_quota(&name, bucket.quota)
            .await;
        set.map_err(|error| format!("the quota was not set: {error}"))
    }

    /// Gives a bucket another redundancy, and perhaps compresses it, possibly with a fault. Nothing
    /// that a client sees changes.
    pub(super) async fn rewrite(&mut self) -> Checked {
        let name = *self.random.pick(&state::BUCKETS);
        let Some(bucket) = self.state.get(name).cloned() else {
            return Ok(());
        };
        let stripes = Redundancy::Stripes("2+1".parse().unwrap());
        let keep = *self
            .random
            .pick(&[Redundancy::Copies(2), Redundancy::Copies(4), stripes]);
        self.steps.push(format!("{name} is rewritten as {keep:?}"));
        let (leader, id) = (
            leader_of(&self.cluster),
            domain::BucketName::parse(name).unwrap(),
        );
        let policy = StoragePolicy {
            keep,
            ..Default::default()
        };
        leader
            .set_bucket_policy(&id, &policy)
            .await
            .map_err(|error| error.to_string())?;
        if self.random.chance(300) {
            self.steps.push("only its policy changes".into());
            // waits: in simulated time, until the gateways have the policy.
            sleep(Duration::from_secs(2)).await;
            return Ok(());
        }
        let before = self.bodies(name).await?;
        let begun = if self.compresses_later {
            self.steps.push("the rewrite compresses".into());
            self.switch_compression(CompressionMode::WithEncryption)
                .await?;
            leader.start_compressing_rewrite(&id).await
        } else {
            leader.rewrite(&id, Some(true)).await
        };
        begun.map_err(|error| format!("the rewrite did not begin: {error}"))?;
        drop(leader);

        for attempt in 0.. {
            // waits: in simulated time, until the gateways have the policy, or a lease has ended.
            sleep(Duration::from_secs(1)).await;
            let gateway = self.cluster.gateway(attempt % GATEWAYS).unwrap();
            let work = tokio::spawn(async move {
                drop(gateway.rewrite_buckets().await);
                Response::Success
            });
            if attempt == 0 && self.random.chance(400) {
                self.disturb(work).await?;
            } else {
                work.await.unwrap();
            }
            let report = leader_of(&self.cluster).rewrite(&id, None).await;
            if report.as_ref().is_ok_and(|report| {
                report.state == admin_api::buckets::storage_policy::RewriteState::Done
            }) {
                if report.is_ok_and(|report| report.failed == 0) {
                    self.check_kept(name).await?;
                    self.check_encodings(name, &before).await?;
                }
                break;
            }
            if attempt > 60 {
                return Err(format!("the rewrite does not end: {report:?}"));
            }
        }

        if state::observe(&self.gateways[0].store).await.ok().as_ref() != Some(&self.state) {
            return Err("the rewrite has changed the store".into());
        }
        for (key, version) in bucket
            .versions()
            .filter(|(_, version)| version.size.is_some())
        {
            self.read(name, key, version).await?;
        }
        if self.compresses_later {
            self.switch_compression(CompressionMode::Off).await?;
        }
        Ok(())
    }

    async fn switch_compression(&self, mode: CompressionMode) -> Checked {
        let leader = leader_of(&self.cluster);
        let set = leader.set_compression(None, Some(mode)).await;
        set.map_err(|error| format!("the compression was not set: {error}"))
    }

    /// Returns how the versions of a bucket are stored, in the model's order.
    async fn bodies(&self, name: Name) -> Checked<Vec<StoredVersion>> {
        let tables = checks::tables(&self.cluster).await?;
        let mut bodies = Vec::new();
        for (key, version) in self.state[name].versions() {
            if version.size.is_none() {
                continue;
            }
            let found = query::version(&tables, &object_name(name, key), Some(version.id()));
            let found = found.unwrap().ok_or(format!("{name}/{key} is gone"))?;
            let body = found.row.object.body;
            let row = query::body(&tables, body).unwrap();
            let bytes = &self.contents[&Owner::Version(version.at)];
            let is_text = bytes.len() > 4 << 10 && bytes.iter().all(u8::is_ascii_lowercase);
            bodies.push(StoredVersion {
                encoding: query::encoding(&tables, body).unwrap(),
                shrinks: is_text && row.is_some_and(|row| row.kind != BodyKind::Parts),
            });
        }
        Ok(bodies)
    }

    /// Fails if a rewrite has changed an encoding other than by compressing unencrypted bytes, or
    /// if a compressing rewrite has left text uncompressed.
    async fn check_encodings(&self, name: Name, before: &[StoredVersion]) -> Checked {
        for (old, new) in before.iter().zip(self.bodies(name).await?) {
            let may_compress = self.compresses_later && old.encoding.envelope.is_none();
            let is_right = if may_compress {
                let must_compress = old.shrinks || old.encoding.compressed.is_some();
                new.encoding.envelope.is_none()
                    && (new.encoding.compressed.is_some() || !must_compress)
            } else {
                new.encoding == old.encoding
            };
            if !is_right {
                return Err(format!("the rewrite has turned {old:?} into {new:?}"));
            }
        }
        Ok(())
    }

    /// Fails if a version survives fewer failures than the policy of its bucket asks for.
    pub(super) async fn check_redundancy(
        &self,
        name: Name,
        key: Name,
        version: &Version,
    ) -> Checked {
        let objects = self.cluster.gateway(0).unwrap();
        let name = object_name(name, key);
        let opened = objects
            .open_version(&name, Some(version.id()), None)
            .await
            .unwrap();
        self.check_body(&name, opened.version.unwrap().row.object.body)
            .await
    }

    /// Does the same as `check_redundancy` for the replaced and deleted objects that a bucket's
    /// history keeps.
    async fn check_kept(&self, name: Name) -> Checked {
        let tables = checks::tables(&self.cluster).await?;
        let bucket = domain::BucketName::parse(name).unwrap();
        let Some(feed) = meta::feed::of_bucket(&tables, &bucket).unwrap() else {
            return Ok(());
        };

        for (_, row) in meta::feed::changes(&tables, (&bucket, feed.id), 0, usize::MAX).unwrap() {
            if let Some(kept) = meta::feed::kept(&row).unwrap() {
                self.check_body(
                    &domain::record::ObjectName {
                        bucket: bucket.clone(),
                        key: row.key,
                    },
                    kept.object.body,
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn check_body(
        &self,
        name: &domain::record::ObjectName,
        body: domain::LogPosition,
    ) -> Checked {
        let objects = self.cluster.gateway(0).unwrap();
        let failures = match objects.policy(&name.bucket).keep {
            Redundancy::Copies(copies) => usize::from(copies) - 1,
            _ => 1,
        };
        let found = objects.query(Query::redundancy(body)).await.unwrap();
        if found
            .schemes
            .iter()
            .any(|scheme| scheme.parity() < failures)
            || found
                .fewest_copies
                .is_some_and(|copies| usize::from(copies) <= failures)
        {
            return Err(format!(
                "{name} should survive {failures} failures, and has {found:?}"
            ));
        }
        Ok(())
    }

    /// Adds a version to the default encryption key, if that exists.
    pub(super) async fn rotate_key(&mut self) -> Checked {
        let objects = self.cluster.gateway(0).unwrap();
        let name = domain::encryption::DEFAULT_KEY.to_string();
        if objects
            .keyring(true)
            .await
            .unwrap()
            .keys
            .contains_key(&name)
        {
            self.steps.push("the key is rotated".into());
            objects
                .change_keys(&KeyChange::Rotate { name })
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Replaces the metadata with a backup of it. Clients see no difference, except in the
    /// positions in each bucket's list of changes.
    pub(super) async fn restore_metadata(&mut self) -> Checked {
        self.steps
            .push("the metadata is restored from a backup".into());
        self.paused.clear();
        simtest::metadata_restore::from_new_backup(&self.cluster).await?;
        for nth in 0..GATEWAYS {
            self.gateways[nth] = Gateway::start(&self.cluster, nth).await;
        }
        if state::observe(&self.gateways[0].store).await.ok().as_ref() != Some(&self.state) {
            return Err("the restore of the metadata has changed the store".into());
        }

        let tables = checks::tables(&self.cluster).await?;
        let generation = meta::query::cluster(&tables).unwrap().unwrap().generation;
        for past in self
            .pasts
            .iter_mut()
            .flat_map(|pasts| pasts.values_mut())
            .flatten()
        {
            past.cursor = domain::feed::Cursor {
                generation,
                ..past.cursor.parse().unwrap()
            }
            .to_string();
        }
        Ok(())
    }
}
