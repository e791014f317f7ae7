//! Chooses the server-side encryption of copies. An encrypted object never becomes plaintext,
//! unless the operator asks for that.

use http::{HeaderMap, Method};

use crate::encryption::Encryption;
use crate::error::{Result, TransferError};
use crate::job::{Job, Skipped};

impl Job {
    /// Returns whether the copy of an object with these headers must be encrypted.
    pub(crate) fn must_encrypt(&self, original: &HeaderMap) -> bool {
        !self.skips(Skipped::Encryption) && Encryption::of_object(original).is_some()
    }

    /// Returns whether a copy is plaintext although it must be encrypted.
    pub(crate) fn is_exposed(&self, original: &HeaderMap, copy: &HeaderMap) -> bool {
        self.must_encrypt(original) && !Encryption::of_object(copy).is_some()
    }

    /// Returns the encryption for an imported copy. An encrypted original keeps its kind of
    /// encryption, unless the target bucket's default is SSE-KMS and the original's is not.
    pub(crate) fn imported_encryption(&self, original: &HeaderMap) -> Encryption {
        let theirs = Encryption::of_object(original);
        let must_encrypt = self.must_encrypt(original);
        let chosen = if must_encrypt && (theirs.is_kms() || !self.encryption.is_kms()) {
            theirs
        } else {
            self.encryption.clone()
        };
        debug_assert!(
            chosen.is_some() || !must_encrypt,
            "an encrypted object does not become plaintext"
        );
        chosen
    }

    /// Returns the encryption to try after the target has refused a copy. The target may lack the
    /// KMS key, or its policy may demand a header.
    pub(crate) fn other_encryption(&self) -> Encryption {
        if self.encryption.is_some() {
            self.encryption.clone()
        } else {
            Encryption::managed()
        }
    }

    /// Finds out how the target of a mirror (a continuous copy into any S3 store) encrypts, by
    /// writing a short test object under `key`. Some stores ignore the encryption header, so a test
    /// with a real object would expose that object. Returns `None` if the target does not encrypt.
    pub(crate) async fn probe_encryption(&self, key: &str) -> Result<Option<Encryption>> {
        // Try the bucket's default first, because an explicit header would override the default's
        // KMS key.
        for encryption in [Encryption::default(), Encryption::managed()] {
            match self.put_own(key, b"probe", &encryption).await {
                Err(error @ TransferError::Refused { .. }) if !error.is_transient() => continue,
                written => written?,
            }
            let found = self
                .transfer
                .target
                .call(&self.request(Method::HEAD, key), b"")
                .await;
            // Ignore a failed delete. The test object then stays in the target, where comparisons
            // skip it.
            self.delete_copy(key).await.ok();
            if Encryption::of_object(&found?).is_some() {
                return Ok(Some(encryption));
            }
        }
        Ok(None)
    }
}
