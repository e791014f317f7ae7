//! The two stores of a transfer, its options, and what it knows about one bucket.
//!
//! A transfer is either an *import* from another S3 store into kvfs, or a *mirror* from kvfs into
//! any S3 store. An import gives each copy a *source mark*, which names the store and the version
//! that it was made from.

use std::sync::Arc;

use client::ErrorCode;
use http::Method;
use tokio::sync::{OnceCell, Semaphore};

use crate::encryption::Encryption;
use crate::error::Result;
use crate::interrupted::Interrupted;
use crate::plan::{NULL, Version};
use crate::properties::Access;
use crate::remote::{Remote, Request};
use crate::report::Tally;

/// The header with the source mark of a copy.
pub(crate) const MARK: &str = "x-amz-kvfs-source";

/// Maximum number of bytes of objects that are buffered in memory, because their digest must be
/// sent before them. With [`Options::is_alone`], it limits the bytes of all objects in progress
/// instead.
const BUFFER_BYTES: usize = 64 << 20;

/// Two stores, and what to do with them.
#[derive(Clone)]
pub struct Transfer {
    /// The store that is read.
    pub source: Remote,
    /// The store that is changed. For an import, it is a kvfs.
    pub target: Remote,
    /// The options.
    pub options: Options,
    /// Counts the work, for a display of the progress.
    pub tally: Arc<Tally>,
}

/// The options of a transfer.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The number of keys that are worked on at the same time.
    pub jobs: usize,
    /// Whether differences are only reported.
    pub only_compares: bool,
    /// Whether each version is read on both sides, and compared by its hash.
    pub compares_content: bool,
    /// Whether copies of versions that are gone from the source are deleted.
    pub deletes: bool,
    /// Whether the source replaces what clients have written or set in the target.
    pub overwrites: bool,
    /// Whether the source is read from the files of a stopped store, and not from a running one.
    /// The copies replace that store, so they keep their times, and versions with the id `null`
    /// keep that id.
    pub is_from_files: bool,
    /// Whether copies from a running store keep their times too.
    pub keeps_times: bool,
    /// Whether the transfer is the only writer of both stores, so that one pass over the bucket is
    /// enough. In this mode, `BUFFER_BYTES` also limits the total size of the objects in progress,
    /// so `jobs` can be high.
    pub is_alone: bool,
    /// The things that are neither copied nor compared.
    pub skipped: Vec<Skipped>,
    /// How the user leaves something out, for the advice in messages.
    pub skip_syntax: SkipSyntax,
    /// For a lazy import, which leaves the bytes in the source: the name of the target through
    /// which the store reads them. The import begins the [move](domain::moving) of each bucket.
    pub lazy_source: Option<String>,
}

/// The way in which a user tells a transfer to leave something out.
#[derive(Clone, Copy, Debug, Default)]
pub enum SkipSyntax {
    /// The flags of `kvfs import`.
    #[default]
    Flags,
    /// The environment variable with this name.
    Variable(&'static str),
}

impl SkipSyntax {
    /// Returns the argument that leaves out one of the [`Skipped::NAMES`].
    pub fn word(self, word: &str) -> String {
        match self {
            Self::Flags => format!("--skip {word}"),
            Self::Variable(name) => format!("{name}={word}"),
        }
    }

    /// Returns the argument that leaves out a single item, such as `user:ann`.
    pub fn item(self, item: &str) -> String {
        match self {
            Self::Flags => format!("--skip-item {item}"),
            Self::Variable(name) => format!("{name}={item}"),
        }
    }
}

/// Something that a transfer can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skipped {
    /// Versions in an archive storage class, which cannot be read until the source has restored
    /// them.
    Archived,
    /// All but the current version of each key.
    Versions,
    /// Tags of objects and buckets.
    Tags,
    /// Retentions, legal holds, and the default retention.
    Locks,
    /// The policy of the bucket.
    Policy,
    /// Lifecycle rules.
    Lifecycle,
    /// CORS rules.
    Cors,
    /// The setting of a website.
    Website,
    /// The encryption of objects, and the default of the bucket.
    Encryption,
    /// The public access block of the bucket.
    PublicAccessBlock,
    /// All settings of the bucket. Objects keep their tags and their encryption.
    Settings,
    /// The users of a MinIO, with their groups, policies and keys.
    Users,
    /// The quotas of a MinIO.
    Quotas,
}

impl Skipped {
    /// The names that users write.
    pub const NAMES: [(&str, Self); 13] = [
        ("archived", Self::Archived),
        ("versions", Self::Versions),
        ("tags", Self::Tags),
        ("locks", Self::Locks),
        ("policy", Self::Policy),
        ("lifecycle", Self::Lifecycle),
        ("cors", Self::Cors),
        ("website", Self::Website),
        ("encryption", Self::Encryption),
        ("public-access-block", Self::PublicAccessBlock),
        ("settings", Self::Settings),
        ("users", Self::Users),
        ("quotas", Self::Quotas),
    ];

    /// Returns the variant with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES
            .iter()
            .find(|entry| entry.0 == name)
            .map(|entry| entry.1)
    }
}

/// The changes that an import may make to the settings of a bucket, which apply to all its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The whole bucket is imported. Settings are added, and replaced on request.
    Bucket,
    /// Only a prefix is imported, into a bucket that has only copies from this source. Settings are
    /// added, but never replaced.
    Prefix,
    /// Only a prefix is imported, into a bucket that is also used for other data. The bucket's
    /// settings are not changed.
    Shared,
}

/// What the [move](domain::moving) of a bucket means for an import into it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Moving {
    /// Whether the target is asked what it has recorded of each version of the source.
    pub needs_verdicts: bool,
    /// Whether the bucket moves from this source.
    pub is_from_source: bool,
    /// Whether the import records its copies in the move.
    pub records_originals: bool,
    /// Whether the store may delete at the source, which thereby has lost its authority.
    pub is_moved_in: bool,
}

/// The transfer of one bucket.
pub struct Job {
    /// The two stores, and the options.
    pub transfer: Transfer,
    /// The name of the bucket.
    pub bucket: String,
    /// Whether all versions are compared, and not only the current ones.
    pub has_versions: bool,
    /// Whether the bucket in the source is known to have object lock.
    pub has_lock: bool,
    /// The name of the source store in source marks.
    pub(crate) origin: String,
    /// The versioning in the target before the transfer: `Enabled`, `Suspended`, or empty.
    pub(crate) earlier_versioning: String,
    /// Set once versioning is enabled in the target.
    pub(crate) versioning: OnceCell<()>,
    /// For tags, retentions and legal holds, whether the source lets the transfer read them.
    pub(crate) access: [OnceCell<Access>; 3],
    /// The default encryption of the target's bucket, for an import.
    pub(crate) encryption: Encryption,
    /// Whether the source may have a public access block that the target lacks.
    pub(crate) lacks_block: bool,
    pub(crate) scope: Scope,
    pub(crate) moving: Moving,
    /// Whether objects are only compared and not copied, because the target's bucket would make
    /// them public.
    pub(crate) would_expose: bool,
    /// The free part of [`BUFFER_BYTES`].
    pub(crate) buffer: Semaphore,
    /// The multipart uploads that a later attempt can continue.
    pub(crate) interrupted: Interrupted,
}

impl Job {
    /// Creates a job that knows nothing about the bucket yet.
    pub fn new(transfer: Transfer, bucket: &str) -> Self {
        Self {
            origin: transfer.source.origin(),
            transfer,
            bucket: bucket.into(),
            has_versions: false,
            has_lock: false,
            earlier_versioning: String::new(),
            versioning: OnceCell::new(),
            access: Default::default(),
            encryption: Encryption::default(),
            lacks_block: false,
            scope: Scope::Bucket,
            moving: Moving::default(),
            would_expose: false,
            buffer: Semaphore::new(BUFFER_BYTES),
            interrupted: Interrupted::default(),
        }
    }

    pub(crate) fn skips(&self, what: Skipped) -> bool {
        self.transfer.options.skipped.contains(&what)
    }

    /// Returns the argument that tells the transfer to skip `word`, one of the names of `Skipped`.
    pub(crate) fn skip_argument(&self, word: &str) -> String {
        self.transfer.options.skip_syntax.word(word)
    }

    /// Returns the mark for a copy of the version with this identity.
    pub(crate) fn mark(&self, identity: &str) -> String {
        format!("{identity}@{}", self.origin)
    }

    /// Returns whether a copy was made from this source. The source of a move can change its
    /// address, so a copy with another origin counts too if the move has recorded its original.
    pub(crate) fn is_own_copy(&self, copy: &Version) -> bool {
        copy.origin == self.origin || copy.is_recorded()
    }

    /// Returns a request about the bucket, or about a key in it.
    pub fn request<'a>(&'a self, method: Method, key: &'a str) -> Request<'a> {
        Request::new(method, &self.bucket, key)
    }

    /// Returns a request about a version, in either store. `subresource` may be empty.
    pub(crate) fn about<'a>(
        &'a self,
        method: Method,
        key: &'a str,
        version: &Version,
        subresource: &'a str,
    ) -> Request<'a> {
        let mut request = self.request(method, key);
        if !subresource.is_empty() {
            request = request.with(subresource, "");
        }
        if self.has_versions {
            request = request.with("versionId", &version.id);
        }
        request
    }

    /// Writes one of the objects in which a mirror keeps its own records in the target.
    pub(crate) async fn put_own(
        &self,
        key: &str,
        body: &[u8],
        encryption: &Encryption,
    ) -> Result<()> {
        let request = encryption.add_to(self.request(Method::PUT, key).with_digest(body)?)?;
        self.transfer.target.call(&request, body).await.map(drop)
    }

    /// Deletes the current object of a key in the target, if it has one.
    pub(crate) async fn delete_copy(&self, key: &str) -> Result<()> {
        let request = self.request(Method::DELETE, key);
        match self.transfer.target.call(&request, b"").await {
            Err(error) if !error.is_one_of(&[ErrorCode::NoSuchKey]) => Err(error),
            _ => Ok(()),
        }
    }

    /// Sets the versioning in the target to `Enabled` or `Suspended`.
    pub(crate) async fn set_versioning(&self, status: &str) -> Result<()> {
        let request = self.request(Method::PUT, "").with("versioning", "");
        let text =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.transfer
            .target
            .call(&request, text.as_bytes())
            .await
            .map(drop)
    }

    /// Returns whether the `null` versions are copied before versioning is enabled in the target,
    /// so that they keep that id. This is impossible with object lock, which has already enabled
    /// versioning.
    pub(crate) fn keeps_null(&self) -> bool {
        let options = &self.transfer.options;
        options.is_from_files
            && !options.only_compares
            && self.has_versions
            && !self.has_lock
            && self.earlier_versioning.is_empty()
    }

    /// Returns whether the oldest version of a key is copied early, so that it keeps the id `null`.
    pub(crate) fn stays_null(&self, oldest: &Version) -> bool {
        self.keeps_null() && oldest.id == NULL && !oldest.is_marker
    }

    /// Enables versioning in the target if versions are copied. Otherwise, each copy would replace
    /// the previous one.
    pub(crate) async fn before_a_write(&self) -> Result<()> {
        if self.has_versions {
            self.versioning
                .get_or_try_init(|| self.set_versioning("Enabled"))
                .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_flag_or_the_variable() {
        assert_eq!(SkipSyntax::Flags.word("tags"), "--skip tags");
        assert_eq!(SkipSyntax::Flags.item("user:ann"), "--skip-item user:ann");
        let variable = SkipSyntax::Variable("SKIP");
        assert_eq!(variable.word("tags"), "SKIP=tags");
        assert_eq!(variable.item("user:ann"), "SKIP=user:ann");
    }
}
