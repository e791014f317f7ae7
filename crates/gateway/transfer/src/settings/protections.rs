//! Copies the default encryption and the public access block of a bucket, before its objects.
//!
//! These settings are only ever made stricter. A bucket that has more protection in the target
//! keeps it, unless the import itself has just created that bucket.

use client::ErrorCode;
use http::Method;
use s3_wire::xml::{Element, NAMESPACE, XmlWriter};

use crate::encryption::Encryption;
use crate::error::{Result, TransferError};
use crate::job::{Job, Skipped};
use crate::listing::Listing;
use crate::report::{Report, push};

const ENCRYPTION: &str = "encryption";
const BLOCK: &str = "publicAccessBlock";
const BLOCK_ROOT: &str = "PublicAccessBlockConfiguration";
const IGNORE_ACLS: &str = "IgnorePublicAcls";
const BLOCK_FLAGS: [&str; 4] = [
    "BlockPublicAcls",
    IGNORE_ACLS,
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
];

impl Job {
    pub(super) async fn protect(&mut self, report: &mut Report) -> Result<()> {
        let ours = self.setting_here(ENCRYPTION).await?;
        self.encryption = Encryption::of_bucket(&ours);
        if self.moving.is_moved_in {
            return Ok(());
        }
        match self.ignore_acls().await {
            Err(error) if !error.is_transient() => report.leave_behind(format!(
                "{}: unlike in the source, an ACL can publish its objects until you set \
                 {IGNORE_ACLS}: {error}",
                self.bucket
            )),
            done => done?,
        }
        if self.skips(Skipped::Settings) {
            return Ok(());
        }
        if !self.skips(Skipped::Encryption) {
            let carried = self.carry_encryption().await;
            self.note(carried, "default encryption", "encryption", report)?;
        }
        if !self.skips(Skipped::PublicAccessBlock) {
            let carried = self.carry_block().await;
            self.lacks_block = carried.is_err();
            self.note(
                carried,
                "public access block",
                "public-access-block",
                report,
            )?;
        }
        Ok(())
    }

    /// Removes the public access block of the bucket that the import has just created, if public
    /// ACLs apply in the source. [`Self::protect`] then adds the flags that the source has.
    pub(super) async fn lift_default_block(&self, report: &mut Report) -> Result<()> {
        if self.source_ignores_acls()
            || self.skips(Skipped::Settings)
            || self.skips(Skipped::PublicAccessBlock)
        {
            return Ok(());
        }
        let theirs = match self.setting_there(BLOCK).await {
            // The bucket keeps its block, and `protect` reports the error.
            Err(error) if !error.is_transient() => return Ok(()),
            theirs => theirs?.unwrap_or_default(),
        };
        if flags(&theirs).contains(&IGNORE_ACLS) {
            return Ok(());
        }
        let request = self.request(Method::DELETE, "").with(BLOCK, "");
        match self.transfer.target.call(&request, b"").await {
            Err(error) if !error.is_transient() => {
                let bucket = &self.bucket;
                let message =
                    format!("{bucket}: unlike in the source, public ACLs have no effect: {error}");
                push(&mut report.not_carried, message);
                Ok(())
            }
            lifted => lifted.map(drop),
        }
    }

    fn source_ignores_acls(&self) -> bool {
        let dialect = self.transfer.source.dialect();
        dialect.is_some_and(|dialect| dialect.ignores_acls)
    }

    /// Makes the target ignore public ACLs, if they had no effect in the source. A bucket that
    /// already has objects is not changed, because its owner may have published some of them.
    async fn ignore_acls(&self) -> Result<()> {
        if !self.source_ignores_acls()
            || self.transfer.options.only_compares
            || self.skips(Skipped::PublicAccessBlock)
            || flags(&self.setting_here(BLOCK).await?).contains(&IGNORE_ACLS)
        {
            return Ok(());
        }
        let mut listing = Listing::new(&self.transfer.target, &self.bucket, "", false);
        if !self.transfer.options.is_alone && listing.next().await?.is_some() {
            return Err(TransferError::Invalid(
                "it is already in use in kvfs".into(),
            ));
        }
        self.add_to_block(&[IGNORE_ACLS]).await
    }

    async fn carry_encryption(&mut self) -> Result<()> {
        let theirs = self.setting_there(ENCRYPTION).await?;
        let theirs = Encryption::of_bucket(&theirs.unwrap_or_default());
        // Set SSE-S3 first, so that the bucket still encrypts if the next step fails because the
        // target lacks the KMS key.
        if theirs.is_some() && !self.encryption.is_some() {
            self.tighten(ENCRYPTION, &Encryption::managed().document())
                .await?;
            self.encryption = Encryption::managed();
        }
        if theirs.is_kms() && !self.encryption.is_kms() {
            match self.tighten(ENCRYPTION, &theirs.document()).await {
                Err(error) if !error.is_transient() && self.transfer.target.has_sent(&error) => {
                    return Err(TransferError::Invalid(format!(
                        "{error}; if kvfs lacks the source's KMS key, create a key of that name \
                         with `kvfs kms create NAME`, and run the import again"
                    )));
                }
                set => set?,
            }
            self.encryption = theirs;
        }
        Ok(())
    }

    async fn carry_block(&self) -> Result<()> {
        let Some(theirs) = self.setting_there(BLOCK).await? else {
            return Ok(());
        };
        self.add_to_block(&flags(&theirs)).await
    }

    async fn add_to_block(&self, added: &[&'static str]) -> Result<()> {
        let ours = flags(&self.setting_here(BLOCK).await?);
        if added.iter().all(|flag| ours.contains(flag)) {
            return Ok(());
        }
        let both = XmlWriter::document(BLOCK_ROOT, NAMESPACE, |xml| {
            for flag in BLOCK_FLAGS {
                xml.text(flag, ours.contains(&flag) || added.contains(&flag));
            }
        });
        self.tighten(BLOCK, &both).await
    }

    async fn setting_there(&self, subresource: &str) -> Result<Option<bytes::Bytes>> {
        match self.setting(&self.transfer.source, subresource).await {
            // Some stores respond like this for a subresource that they do not know.
            Err(error)
                if !error.is_transient()
                    && error
                        .status()
                        .is_some_and(|status| status == 400 || status == 405) =>
            {
                Ok(None)
            }
            found => found,
        }
    }

    /// Returns the document of a setting in the target. It is empty if there is none, or if the
    /// access key may not read it.
    pub(super) async fn setting_here(&self, subresource: &str) -> Result<bytes::Bytes> {
        match self.setting(&self.transfer.target, subresource).await {
            Err(error) if error.is_transient() => Err(error),
            found => Ok(found.unwrap_or_default().unwrap_or_default()),
        }
    }

    async fn tighten(&self, subresource: &str, document: &str) -> Result<()> {
        if self.transfer.options.only_compares {
            return Err(TransferError::Invalid(super::NOT_THE_SAME.into()));
        }
        // Fail if the access key may not read the current setting, because that could be stricter
        // than the new one.
        self.setting(&self.transfer.target, subresource).await?;
        let request = self.request(Method::PUT, "").with(subresource, "");
        self.transfer
            .target
            .call(&request, document.as_bytes())
            .await
            .map(drop)
    }

    fn note(
        &self,
        carried: Result<()>,
        name: &str,
        option: &str,
        report: &mut Report,
    ) -> Result<()> {
        let Err(error) = carried else { return Ok(()) };
        let bucket = &self.bucket;
        if error.is_transient() {
            return Err(error);
        }
        if self.transfer.source.has_sent(&error) && error.is_one_of(&[ErrorCode::AccessDenied]) {
            // It is safe to go on without the source's setting. Each copy asks for encryption
            // itself if its original is encrypted, and the bucket policy is not copied without the
            // public access block.
            let message = format!(
                "{bucket}: {name}, if any: the access key has no permission to read this setting"
            );
            push(&mut report.not_carried, message);
        } else {
            report.differ(format!(
                "{bucket}: its {name}: {error}; pass {} to import without this setting",
                self.skip_argument(option)
            ));
        }
        Ok(())
    }
}

/// Returns the flags that are on in a public access block.
fn flags(document: &[u8]) -> Vec<&'static str> {
    let Ok(root) = Element::parse(document, BLOCK_ROOT) else {
        return Vec::new();
    };
    let is_on = |flag: &&str| {
        let mut all = root.children.iter();
        all.any(|child| child.name == *flag && child.text.trim().eq_ignore_ascii_case("true"))
    };
    BLOCK_FLAGS.into_iter().filter(is_on).collect()
}
