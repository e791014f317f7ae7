//! Creates a bucket in the target, and gives it the settings that it has in the source.
//!
//! Copied objects carry a mark that names their original, but settings do not. So a copied setting
//! cannot be told from one that a client has chosen. Therefore a setting is copied if the target's
//! bucket has none, and is replaced only with `--overwrite`. An import of only a prefix never
//! replaces a setting, and adds none to a bucket that also has other objects (see [`Scope`]).

mod protections;

use std::fmt::Debug;

use bytes::Bytes;
use client::ErrorCode;
use http::Method;
use iam::access::lock::BucketLock;
use s3_wire::documents;
use s3_wire::settings::website::Website;
use s3_wire::settings::{cors, lifecycle};
use s3_wire::xml::Element;
use serde_json::Value;

use crate::equality::{NormalForm, PolicyDocument};
use crate::error::{Result, TransferError};
use crate::job::{Job, Scope, Skipped, Transfer};
use crate::listing::Listing;
use crate::remedy;
use crate::remote::{Remote, Request};
use crate::report::{Report, push};

/// The key of the test upload that detects whether both stores are the same. It is never completed.
const PROBE: &str = "kvfs-import-probe";

/// The difference that a comparison reports for a setting.
const NOT_THE_SAME: &str = "not the same in kvfs as in the source; an import of the whole bucket \
    with --overwrite copies it";

/// A setting that is copied.
struct Setting {
    name: &'static str,
    subresource: &'static str,
    skipped: (Skipped, &'static str),
    /// Returns the [`NormalForm`] of a document as a text. Empty if the document sets nothing.
    meaning: fn(&[u8]) -> s3_wire::error::Result<String>,
}

const LOCK: Setting = Setting {
    name: "object lock",
    subresource: "object-lock",
    skipped: (Skipped::Locks, "locks"),
    meaning: |text| {
        Ok(format!(
            "{:?}",
            BucketLock::parse(text)?.normal_form().default
        ))
    },
};

const POLICY: Setting = Setting {
    name: "policy",
    subresource: "policy",
    skipped: (Skipped::Policy, "policy"),
    meaning: policy,
};

const WEBSITE: Setting = Setting {
    name: "website",
    subresource: "website",
    skipped: (Skipped::Website, "website"),
    meaning: |text| Website::parse(text).map(normal_text),
};

/// The settings that are copied after the objects, because a policy or a lifecycle rule could
/// interfere with the copy.
#[rustfmt::skip]
const LATER: [Setting; 4] = [
    Setting { name: "tags", subresource: "tagging", skipped: (Skipped::Tags, "tags"), meaning: tags },
    Setting { name: "CORS rules", subresource: "cors", skipped: (Skipped::Cors, "cors"),
        meaning: |text| cors::parse(text).map(normal_text) },
    Setting { name: "lifecycle rules", subresource: "lifecycle",
        skipped: (Skipped::Lifecycle, "lifecycle"),
        meaning: |text| lifecycle::parse(text).map(normal_text) },
    POLICY,
];

/// Features that few buckets have. Each has a name, a subresource, and a text whose presence in the
/// document shows that the feature is in use. An import succeeds even if it may not read them. Only
/// the website setting is copied.
const RARE: [(&str, &str, &str); 5] = [
    ("exceptions from versioning", "versioning", "<Exclude"),
    ("event notifications", "notification", "<Event"),
    ("replication", "replication", "<Rule"),
    ("website settings", "website", "<WebsiteConfiguration"),
    ("public ACL", "acl", "/groups/"),
];

/// Returns the versioning of a bucket: `Enabled`, `Suspended`, or empty.
pub(crate) async fn versioning(store: &Remote, bucket: &str) -> Result<String> {
    let request = Request::new(Method::GET, bucket, "").with("versioning", "");
    let status = |root: &Element<'_>| Ok(root.text_of("Status")?.unwrap_or_default().to_string());
    match store
        .send_request(&request, b"", "VersioningConfiguration", status)
        .await
    {
        Err(error) if error.is_unsupported() => Ok(String::new()),
        status => status,
    }
}

/// Prepares the transfer of a bucket. Returns the job, and the versioning that the bucket must end
/// with.
pub(crate) async fn begin(
    transfer: &Transfer,
    bucket: &str,
    prefix: &str,
    report: &mut Report,
) -> Result<(Job, String)> {
    let mut job = Job::new(transfer.clone(), bucket);
    // Probe the source first, so that a wrong key or name fails before anything is created in the
    // target.
    let probe = job
        .request(Method::GET, "")
        .with("list-type", "2")
        .with("max-keys", "1");
    match transfer.source.fetch(&probe).await {
        // Go on, because the access key may be allowed to list only a prefix.
        Err(error) if error.is_one_of(&[ErrorCode::AccessDenied]) => {}
        found => drop(found?),
    }
    let status = versioning(&transfer.source, bucket).await;
    job.learn_move().await?;
    job.check_move(&status)?;
    let status = match status {
        _ if job.skips(Skipped::Versions) => String::new(),
        Err(error) if !error.is_transient() => {
            report.differ(format!(
                "{bucket}: its versioning cannot be read: {error}; {}",
                remedy::for_unread_versioning(&error, &transfer.options)
            ));
            String::new()
        }
        status => status?,
    };
    job.has_versions = !status.is_empty();
    if !prefix.is_empty() {
        job.scope = Scope::Prefix;
    }

    match versioning(&transfer.target, bucket).await {
        Err(error) if error.is_not_found() && transfer.options.only_compares => {
            report.differ(format!(
                "{bucket}: the bucket does not exist in kvfs; an import creates it"
            ));
        }
        Err(error) if error.is_not_found() => {
            let create = job
                .request(Method::PUT, "")
                .header("x-amz-kvfs-owns-objects", "true")?;
            transfer.target.call(&create, b"").await?;
            job.lift_default_block(report).await?;
        }
        ours => {
            job.earlier_versioning = ours?;
            if !transfer.options.only_compares {
                job.refuse_itself().await?;
            }
            if job.scope == Scope::Prefix && !job.has_only_copies().await? {
                job.scope = Scope::Shared;
            }
        }
    }
    if job.earlier_versioning == "Enabled" {
        job.versioning = ().into();
    }
    job.begin_move().await?;
    job.protect(report).await?;
    job.has_lock = job.carry_lock(report).await?;
    job.would_expose = job.check_exposure(report).await?;
    Ok((job, status))
}

impl Job {
    /// Returns whether the target's bucket has versions, and all of them are from this source.
    async fn has_only_copies(&self) -> Result<bool> {
        let mut listing = Listing::new(&self.transfer.target, &self.bucket, "", true);
        let mut has_copies = false;
        loop {
            match listing.next().await {
                Ok(Some((_, all))) if all.iter().all(|version| version.origin == self.origin) => {
                    has_copies = true
                }
                Ok(None) => return Ok(has_copies),
                Err(error) if error.is_transient() => return Err(error),
                // If the access key may not list the whole bucket, assume that the bucket is shared
                // with others.
                Ok(Some(_)) | Err(_) => return Ok(false),
            }
        }
    }

    /// Returns whether the policy in the target allows something to everyone, or `None` if the
    /// access key may read neither the policy nor its status.
    pub(crate) async fn is_public_here(&self) -> Result<Option<bool>> {
        let target = &self.transfer.target;
        match self.setting(target, POLICY.subresource).await {
            Ok(policy) => return Ok(Some(policy.as_deref().is_some_and(is_public))),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) if error.is_not_found() => return Ok(Some(false)),
            // Only the owner's account can read a policy, but others may ask for its status.
            Err(_) => {}
        }
        let request = self.request(Method::GET, "").with("policyStatus", "");
        let read = |root: &Element<'_>| root.flag("IsPublic");
        match target
            .send_request(&request, b"", "PolicyStatus", read)
            .await
        {
            Err(error) if error.is_transient() => Err(error),
            status => Ok(status.ok()),
        }
    }

    /// Returns a setting of the source, as it must be written in the target.
    async fn translated(&self, setting: &Setting) -> Result<Option<Bytes>> {
        let source = &self.transfer.source;
        let request = self.request(Method::GET, "").with(setting.subresource, "");
        match (document(source.fetch(&request).await)?, source.dialect()) {
            (Some(text), Some(dialect)) if setting.subresource == POLICY.subresource => {
                let policy = serde_json::from_slice(&text)
                    .map_err(|error| TransferError::Invalid(error.to_string()))?;
                Ok(Some((dialect.translate_policy)(policy).to_string().into()))
            }
            (found, _) => Ok(found),
        }
    }

    fn keeps_settings(&self) -> bool {
        self.scope == Scope::Shared || self.skips(Skipped::Settings) || self.moving.is_moved_in
    }

    fn replaces_settings(&self) -> bool {
        self.scope == Scope::Bucket && self.transfer.options.overwrites
    }

    /// Copies the object lock. Returns whether retentions and legal holds are copied.
    async fn carry_lock(&self, report: &mut Report) -> Result<bool> {
        let has_lock = self.carry(&LOCK, report).await?;
        if has_lock
            && self.keeps_settings()
            && self.setting_here(LOCK.subresource).await?.is_empty()
        {
            report.differ(format!(
                "{}: it has no object lock in kvfs, so the copies are not locked; {}",
                self.bucket,
                remedy::for_missing_lock(&self.transfer.options)
            ));
            return Ok(false);
        }
        Ok(has_lock)
    }

    /// Returns whether the target's policy may be public, although that of the source is not known
    /// to be. If the policy may be replaced, that happens now, before the first object is exposed.
    async fn check_exposure(&self, report: &mut Report) -> Result<bool> {
        if self.transfer.options.only_compares
            || self.skips(Skipped::Policy)
            || self.skips(Skipped::Settings)
        {
            return Ok(false);
        }
        let is_public_here = self.is_public_here().await?;
        if is_public_here == Some(false) {
            return Ok(false);
        }
        let problem = match self.translated(&POLICY).await {
            Err(error) if error.is_transient() => return Err(error),
            // A store without policies cannot say what is meant to be public.
            Err(error) if error.is_unsupported() => return Ok(false),
            Ok(Some(theirs)) if is_public(&theirs) => return Ok(false),
            // Its owner may have published the bucket since its move, and cannot use --overwrite.
            _ if self.moving.is_moved_in => {
                "the bucket may be public in kvfs but not in the source; make it private in kvfs"
            }
            _ if is_public_here.is_none() => {
                "the bucket may be public in kvfs; give the access key for kvfs the permission \
                 s3:GetBucketPolicyStatus"
            }
            Err(_) => {
                "the bucket is public in kvfs, and its policy in the source cannot be read; use a \
                 key of its owner for the source"
            }
            Ok(theirs) => {
                let theirs = theirs.as_deref();
                if self.replaces_settings() && self.set(&POLICY, theirs, report).await.is_ok() {
                    return Ok(false);
                }
                "the bucket is public in kvfs but not in the source; as its owner, import the \
                 whole bucket with --overwrite to replace its policy"
            }
        };
        report.differ(format!(
            "{}: no objects are copied, because {problem}, or pass {} if the objects may be public",
            self.bucket,
            self.skip_argument("policy")
        ));
        Ok(true)
    }

    /// Fails if the source is the target under another name. That is detected by beginning an
    /// upload in the target, and looking for it in the source.
    async fn refuse_itself(&self) -> Result<()> {
        let (source, target) = (&self.transfer.source, &self.transfer.target);
        let begin = self.request(Method::POST, PROBE).with("uploads", "");
        let id = |root: &Element<'_>| root.required("UploadId").map(str::to_string);
        let root = "InitiateMultipartUploadResult";
        let is_denied = |error: &TransferError| error.is_one_of(&[ErrorCode::AccessDenied]);
        let mut begun = target.send_request(&begin, b"", root, id).await;
        if begun.as_ref().is_err_and(is_denied) {
            let begin = self.other_encryption().add_to(begin)?;
            begun = target.send_request(&begin, b"", root, id).await;
        }
        let id = match begun {
            // If the test upload is denied, skip the test and go on. A policy can deny the test's
            // object key or headers, and still allow the copies.
            Err(error) if is_denied(&error) => return Ok(()),
            id => id?,
        };
        let about = |method| self.request(method, PROBE).with("uploadId", &id);
        let seen = source.fetch(&about(Method::GET)).await;
        target.call(&about(Method::DELETE), b"").await?;
        if seen.is_ok_and(|document| Element::parse(&document, "ListPartsResult").is_ok()) {
            return Err(TransferError::Invalid(
                "--from names this store itself; give the address of the store that you want to \
                 copy from"
                    .into(),
            ));
        }
        Ok(())
    }

    /// Copies the settings that are applied after the objects. `status` is the versioning in the
    /// source.
    pub(crate) async fn finish(&self, status: &str, report: &mut Report) -> Result<()> {
        if self.moving.is_moved_in {
            // The bucket keeps its settings, so undo what the copy of a version has needed.
            if self.earlier_versioning == "Suspended" && self.versioning.initialized() {
                self.set_versioning("Suspended").await?;
            }
            return Ok(());
        }
        if self.skips(Skipped::Settings) {
            return Ok(());
        }
        let ours = match versioning(&self.transfer.target, &self.bucket).await {
            Err(error) if error.is_not_found() && self.transfer.options.only_compares => {
                return Ok(());
            }
            ours => ours?,
        };
        if self.has_versions && ours != status {
            if self.keeps_settings() {
                self.leave_behind("versioning", report);
            } else if self.transfer.options.only_compares {
                report.differ(format!(
                    "{}: its versioning is not {status} in kvfs; an import of the whole bucket \
                     with --overwrite sets it",
                    self.bucket
                ));
            } else if self.earlier_versioning == "Enabled" && !self.replaces_settings() {
                report.differ(format!(
                    "{}: its versioning is enabled in kvfs; to suspend it, import the whole \
                     bucket with --overwrite",
                    self.bucket
                ));
            } else {
                self.set_versioning(status).await?;
                if self.earlier_versioning == "Enabled" {
                    push(
                        &mut report.replaced,
                        format!("{}: its versioning", self.bucket),
                    );
                }
            }
        }
        for setting in &LATER {
            self.carry(setting, report).await?;
        }
        for (name, subresource, sign) in RARE {
            let message = match self.setting(&self.transfer.source, subresource).await {
                Ok(Some(text)) if String::from_utf8_lossy(&text).contains(sign) => {
                    if subresource == WEBSITE.subresource {
                        self.carry(&WEBSITE, report).await?;
                        continue;
                    }
                    name.into()
                }
                Err(error) if error.is_one_of(&[ErrorCode::AccessDenied]) => {
                    format!("{name}, if any: the access key has no permission to read this setting")
                }
                _ => continue,
            };
            push(
                &mut report.not_carried,
                format!("{}: {message}", self.bucket),
            );
        }
        Ok(())
    }

    /// Copies a setting, or reports why not. Returns whether the source is known to have it.
    async fn carry(&self, setting: &Setting, report: &mut Report) -> Result<bool> {
        let (skipped, option) = setting.skipped;
        if self.skips(skipped) {
            return Ok(false);
        }
        let (has_it, problem) = match self.translated(setting).await {
            Err(error) if error.is_unsupported() => return Ok(false),
            // An object lock cannot be removed.
            Ok(None) if setting.subresource == LOCK.subresource => return Ok(false),
            Ok(theirs) => (
                theirs.is_some(),
                self.set(setting, theirs.as_deref(), report).await,
            ),
            Err(error) => (false, Err(error)),
        };
        match problem {
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                let (bucket, name) = (&self.bucket, setting.name);
                report.differ(format!(
                    "{bucket}: its {name}: {error}; pass {} to import without this setting",
                    self.skip_argument(option)
                ));
            }
            Ok(()) => {}
        }
        Ok(has_it)
    }

    fn leave_behind(&self, name: &str, report: &mut Report) {
        let message = format!(
            "{}: {name}: the bucket in kvfs keeps its settings",
            self.bucket
        );
        push(&mut report.not_carried, message);
    }

    async fn set(
        &self,
        setting: &Setting,
        document: Option<&[u8]>,
        report: &mut Report,
    ) -> Result<()> {
        let invalid = |text: &str| Err(TransferError::Invalid(text.into()));
        let meaning = |text: &[u8]| {
            let found = (setting.meaning)(text);
            found.map_err(|error| TransferError::Invalid(error.message.into()))
        };
        let (target, options) = (&self.transfer.target, &self.transfer.options);
        let theirs = document.map(meaning).transpose()?.unwrap_or_default();
        let ours = match self.setting(target, setting.subresource).await {
            Err(error) if error.is_not_found() => None,
            ours => ours?,
        };
        let ours = ours.map(|text| meaning(&text)).transpose()?;
        // An object lock without a default retention counts as unset, so adding a default replaces
        // nothing.
        let replaces = ours.as_ref().is_some_and(|value| value != "None");
        match ours {
            None if theirs.is_empty() => return Ok(()),
            Some(ours) if ours == theirs => return Ok(()),
            _ if self.keeps_settings() => {
                if !theirs.is_empty() {
                    self.leave_behind(setting.name, report);
                }
                return Ok(());
            }
            _ if options.only_compares => return invalid(NOT_THE_SAME),
            _ if self.lacks_block && setting.skipped.0 == Skipped::Policy => {
                return invalid(&format!(
                    "not copied without the public access block; give the source's access key the \
                     permission s3:GetBucketPublicAccessBlock, or pass {}",
                    self.skip_argument("public-access-block")
                ));
            }
            _ if replaces && !self.replaces_settings() => {
                return invalid(
                    "not the same in kvfs as in the source; to replace it, import the whole \
                     bucket with --overwrite",
                );
            }
            _ => {}
        }
        if setting.subresource == LOCK.subresource {
            self.set_versioning("Enabled").await?;
        }
        let document = document.filter(|_| !theirs.is_empty());
        let method = document.map_or(Method::DELETE, |_| Method::PUT);
        let request = self.request(method, "").with(setting.subresource, "");
        target.call(&request, document.unwrap_or_default()).await?;
        if replaces {
            push(
                &mut report.replaced,
                format!("{}: its {}", self.bucket, setting.name),
            );
        }
        Ok(())
    }

    /// Returns the document of a setting. `None` if the bucket has none, or the store does not
    /// support the setting.
    async fn setting(&self, store: &Remote, subresource: &str) -> Result<Option<Bytes>> {
        let request = self.request(Method::GET, "").with(subresource, "");
        match document(store.fetch(&request).await) {
            Err(error) if error.is_unsupported() => Ok(None),
            found => found,
        }
    }
}

/// Returns whether a policy allows something to everyone, under any conditions.
fn is_public(policy: &[u8]) -> bool {
    fn items(value: &Value) -> &[Value] {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    }
    // A bucket without a policy has an empty document.
    let policy: Value = serde_json::from_slice(policy).unwrap_or_default();
    items(&policy["Statement"]).iter().any(|statement| {
        let principal = &statement["Principal"];
        let names = items(principal.get("AWS").unwrap_or(principal));
        statement["Effect"] == "Allow" && names.iter().any(|name| name == "*")
    })
}

/// Returns the document in the response for a setting. `None` if the bucket has none.
pub(crate) fn document(response: Result<Bytes>) -> Result<Option<Bytes>> {
    match response {
        Err(error) if error.is_not_found() && !error.is_one_of(&[ErrorCode::NoSuchBucket]) => {
            Ok(None)
        }
        // A store that ignores the subresource sends a list of objects instead, which counts as no
        // setting.
        found => Ok(Some(found?).filter(|document| {
            !document.is_empty() && Element::parse(document, "ListBucketResult").is_err()
        })),
    }
}

fn normal_text(setting: impl NormalForm + Debug) -> String {
    format!("{:?}", setting.normal_form())
}

fn tags(text: &[u8]) -> s3_wire::error::Result<String> {
    let tags = documents::tags(text, usize::MAX)?.normal_form();
    Ok(tags.iter().map(|tag| format!("{tag:?}")).collect())
}

fn policy(text: &[u8]) -> s3_wire::error::Result<String> {
    let policy = serde_json::from_slice(text);
    let policy = policy.map_err(|_| s3_wire::error::Code::MalformedPolicy)?;
    Ok(normal_text(PolicyDocument(policy)))
}
