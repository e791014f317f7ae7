//! Prepares the store for continuing an interrupted copy of MinIO's drives. It removes the
//! leftovers of earlier starts that the copy would keep, so that a resumed copy has the same result
//! as a new one. The removals are ordinary requests, so object lock can stop them.

use admin_api::buckets::history::WhichTarget;
use admin_api::endpoints::{REMOVE_TARGET, TARGETS};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::S3;
use client::s3::S3Path;
use domain::BucketName;
use futures_util::future::try_join_all;
use http::{HeaderMap, Method};
use s3_wire::query::decode;
use s3_wire::xml::Element;
use server::extension::Store;
use transfer::Skipped;

use super::FirstStart;
use super::marks::{self, BEGUN, SERVED};
use crate::account::{Account, Holder, IMPORTED};
use crate::blocker::Kind;
use crate::extras::quota;

const START_AGAIN: &str = "If MinIO still has all its data, move the directory .kvfs of each \
    drive to a safe place, and the next start copies the volume again";

/// A bucket of the new store.
struct Bucket<'a> {
    s3: &'a S3,
    name: &'a str,
}

impl FirstStart {
    /// Removes what an interrupted copy has created, except for the objects, which are expensive to
    /// copy again. A bucket is removed with its objects if MinIO no longer has it, or if it has
    /// versioning or a lock that it should not have.
    pub(super) async fn resume(&self, store: &Store, s3: &S3) -> Result<()> {
        let Some(id) = store.mark(BEGUN).await? else {
            return Ok(());
        };
        ensure!(
            id.is_empty() || id == self.volume.drives.id,
            "the copy has begun with another volume of MinIO; mount that volume again. {}",
            marks::last_resort()
        );
        ensure!(
            store.mark(SERVED).await?.is_none(),
            "this store has served clients with an incomplete copy, and may have the only copy of \
             their changes. Move MinIO's files to another directory, and copy the rest with \
             `kvfs import --from-dir`"
        );

        let admin = store.admin();
        let in_volume = self.volume.buckets()?;
        for usage in quota::usage(&admin).await? {
            let name = &usage.bucket;
            let is_gone = !in_volume.contains(name);
            // MinIO deletes the settings together with a bucket. If the settings remain, the bucket
            // was not deleted, and only its directory is missing.
            ensure!(
                !is_gone || !id.is_empty() && self.volume.settings(name)?.is_empty(),
                "the bucket {name} has left MinIO's volume since an earlier copy, which may be \
                 the only one; put its directory back. {START_AGAIN}"
            );
            let bucket = Bucket { s3, name };
            bucket.clear_settings().await?;
            bucket.abort_uploads().await?;
            if usage.quota.bytes.is_some() {
                quota::set(&admin, name, None).await?;
            }
            if is_gone || !id.is_empty() && self.has_lasting_setting(store, &bucket).await? {
                tracing::info!(bucket = name, "dropping an outdated copy of a bucket");
                let removed = bucket.remove().await;
                removed
                    .with_context(|| format!("the copy of {name} is outdated. {START_AGAIN}"))?;
            } else if self.skips.words.contains(&Skipped::Tags) {
                bucket.delete_of_versions(None, Some("tagging")).await?;
            }
        }
        for target in admin.fetch(&TARGETS).await? {
            let name = target.name;
            admin.query(&REMOVE_TARGET, &WhichTarget { name }).await?;
        }
        remove_identities(s3).await
    }

    /// Deletes the copies of objects that have a version which the user has now chosen to skip. The
    /// transfer would not delete them, because their originals still exist in MinIO.
    pub(super) async fn drop_skipped(&self, s3: &S3, name: &str) -> Result<()> {
        let prefixes = [Kind::Damaged, Kind::Object].map(|kind| format!("{}:{name}/", kind.word()));
        for note in self.volume.notes(name, "") {
            let rest = prefixes.iter().find_map(|start| note.strip_prefix(start));
            if let Some((key, _)) = rest.and_then(|rest| rest.split_once(':')) {
                let key = String::from_utf8(decode(key))?;
                let bucket = Bucket { s3, name };
                let may_drop = self.kept.as_deref() == Some("source");
                ensure!(
                    may_drop || !note.starts_with(&prefixes[0]) || !bucket.has(&key).await?,
                    "the key {key:?} of {name} is damaged in MinIO, and .kvfs may have its only \
                     intact copy. Save a copy of each .kvfs, and then start once with \
                     KVFS_IMPORT_KEEP=source, which drops that key from kvfs"
                );
                bucket.delete_of_versions(Some(&key), None).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a bucket has versioning or a lock that a new copy would lack. Neither can
    /// be switched off.
    async fn has_lasting_setting(&self, store: &Store, bucket: &Bucket<'_>) -> Result<bool> {
        let theirs = self.volume.settings(bucket.name)?;
        let lacks = |name, word| !theirs.contains_key(name) || self.skips.words.contains(&word);
        let versioning = bucket.send(Method::GET, b"", &[("versioning", "")]).await?;
        let has_versions = String::from_utf8_lossy(&versioning).contains("<Status>");
        let name = BucketName::parse(bucket.name)?;
        let has_lock = store.buckets().bucket(&name).await?.lock.is_some();
        Ok(if has_lock {
            lacks("ObjectLockConfigXML", Skipped::Locks)
        } else {
            has_versions && lacks("VersioningConfigXML", Skipped::Versions)
        })
    }
}

impl Bucket<'_> {
    async fn send(&self, method: Method, key: &[u8], query: &[(&str, &str)]) -> Result<Bytes> {
        let bucket = self.name;
        let path = S3Path { bucket, key, query };
        let sent = self.s3.send_request(method, path, HeaderMap::new(), "");
        Ok(sent.await?.1)
    }

    /// Returns whether a key has any version.
    async fn has(&self, key: &str) -> Result<bool> {
        let query = [
            ("versions", ""),
            ("encoding-type", "url"),
            ("max-keys", "1"),
            ("prefix", key),
        ];
        let page = self.send(Method::GET, b"", &query).await?;
        let page = Element::parse(&page, "ListVersionsResult")?;
        let mut keys = page
            .children
            .iter()
            .filter_map(|entry| entry.text_of("Key").ok()?);
        Ok(keys.any(|found| decode(found) == key.as_bytes()))
    }

    /// Removes the settings that are copied after the objects.
    async fn clear_settings(&self) -> Result<()> {
        for setting in ["policy", "lifecycle", "tagging"] {
            self.send(Method::DELETE, b"", &[(setting, "")]).await?;
        }
        let path = S3Path {
            bucket: self.name,
            key: b"",
            query: &[("notification", "")],
        };
        let none = "<NotificationConfiguration></NotificationConfiguration>";
        self.s3
            .send_request(Method::PUT, path, HeaderMap::new(), none)
            .await?;
        Ok(())
    }

    async fn abort_uploads(&self) -> Result<()> {
        // One page is enough, because an interrupted start leaves fewer uploads behind than a page
        // holds.
        let query = [("uploads", ""), ("encoding-type", "url")];
        let page = self.send(Method::GET, b"", &query).await?;
        let page = Element::parse(&page, "ListMultipartUploadsResult")?;
        for upload in page.all("Upload") {
            let key = decode(upload.required("Key")?);
            let query = [("uploadId", upload.required("UploadId")?)];
            self.send(Method::DELETE, &key, &query).await?;
        }
        Ok(())
    }

    async fn remove(&self) -> Result<()> {
        self.delete_of_versions(None, None).await?;
        self.send(Method::DELETE, b"", &[]).await.map(drop)
    }

    /// Deletes the versions of the key `only`, or of all keys. If `tags` names the tagging
    /// subresource, deletes only the tags of those versions.
    async fn delete_of_versions(&self, only: Option<&str>, tags: Option<&str>) -> Result<()> {
        let mut after: Option<(String, String)> = None;
        loop {
            let mut query = vec![
                ("versions", ""),
                ("encoding-type", "url"),
                ("metadata", "true"),
                ("max-keys", "128"),
                ("prefix", only.unwrap_or_default()),
            ];
            if let Some((key, id)) = &after {
                query.extend([("key-marker", &**key), ("version-id-marker", &**id)]);
            }
            let page = self.send(Method::GET, b"", &query).await?;
            let page = Element::parse(&page, "ListVersionsResult")?;

            let mut last = None;
            let mut deletes = Vec::new();
            for entry in &page.children {
                let Some(id) = entry.text_of("VersionId")? else {
                    continue;
                };
                let key = String::from_utf8(decode(entry.required("Key")?))?;
                if only.is_some_and(|only| only != key) {
                    break;
                }
                last = Some((key.clone(), id.to_string()));
                if tags.is_none() || !entry.text_of("UserTags")?.unwrap_or_default().is_empty() {
                    let mut query = vec![("versionId", id)];
                    query.extend(tags.map(|name| (name, "")));
                    deletes.push(
                        async move { self.send(Method::DELETE, key.as_bytes(), &query).await },
                    );
                }
            }
            try_join_all(deletes).await?;
            if last.is_none() {
                return Ok(());
            }
            // Deleted versions leave the list, so begin at its start again. Only a pass over tags
            // needs to continue after the last entry.
            after = last.filter(|_| tags.is_some());
        }
    }
}

async fn remove_identities(s3: &S3) -> Result<()> {
    let account = Account(s3.clone());
    let imported = [("PathPrefix", IMPORTED)];
    for user in s3.iam_list("ListUsers", &imported, "Users").await? {
        account.remove(Holder::User(user.get("UserName"))).await?;
    }
    for group in s3.iam_list("ListGroups", &imported, "Groups").await? {
        account
            .remove(Holder::Group(group.get("GroupName")))
            .await?;
    }
    for policy in s3.iam_list("ListPolicies", &imported, "Policies").await? {
        s3.iam("DeletePolicy", &[("PolicyArn", policy.get("Arn"))])
            .await?;
    }
    Ok(())
}
