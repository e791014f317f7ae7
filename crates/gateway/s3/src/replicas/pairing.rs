//! Pairs a bucket with the bucket of the same name at another site.
//!
//! A *site* is another store that takes part in replication. A rule that replicates to a whole site
//! uses one access key for all buckets. A bucket of the same name at the receiver need not be the
//! intended copy: another user may own it, and it may be public. So the receiver accepts replicated
//! versions only from the *source* bucket that its own bucket [is paired
//! with](iam::pairings). It records one pairing for each bucket and each user whose access
//! key a site uses. A sender asks for a pairing with a [`PairingRequest`], and gets it in three
//! cases:
//!
//! - The bucket does not exist, and the request creates it as a copy.
//! - The sender proves that one of the two buckets was created as the copy of the other.
//! - The receiver's operator has named the bucket in a policy of the site's user.
//!
//! The proof rests on a random secret, which the source keeps and gives to its copy when the copy
//! is created. Everything else in a request is only a claim. Such claims protect against mistakes,
//! such as a source that was deleted and created again, but an intruder at the other site can forge
//! them.
//!
//! **Guarantee:** the access key of a site's user writes to an existing bucket only if this site
//! has given out the bucket's secret, or if this site's operator has named the bucket.

use serde::{Deserialize, Serialize};
use serde_json::json;
use subtle::ConstantTimeEq;

use super::digest;
pub use crate::model::{SiteLink, SiteLinks};
use iam::access::PublicAccess;

/// The query parameter that marks a request as one about pairing.
pub const PAIRING_PARAMETER: &str = "kvfs-pairing";

/// The header of a response that says that an operator's request has changed a pairing.
pub const PAIRED_HEADER: &str = "x-kvfs-paired";

/// The parameter with the id of the sender's bucket. Only requests to a whole site have it.
pub const COPY_OF_PARAMETER: &str = "copy-of";

/// A condition key of policies. It is true for a request that replicates into a bucket that is
/// paired with the sender's, and for a request to create such a bucket.
pub const PAIRED_CONDITION_KEY: &str = "kvfs:pairedbucket";

/// The name of the inline policy with the text of [`site_policy`].
pub const SITE_POLICY_NAME: &str = "kvfs-replicate-site";

/// The JSON body of `POST /BUCKET?kvfs-pairing&copy-of=ID`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PairingRequest {
    /// A [`proof`] for each secret that the source may share with the receiver's bucket.
    pub proofs: Vec<String>,
    /// The copy to create if the bucket does not exist.
    pub create: Option<NewCopy>,
    /// Whether the receiver only says what it would do.
    pub is_dry_run: bool,
}

/// The settings of the bucket that the receiver creates as a copy of the sender's bucket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewCopy {
    /// The secret that the new bucket shares with its source.
    pub secret: String,
    /// Whether object lock is enabled for the new bucket.
    pub has_lock: bool,
    /// The public access block of the source.
    #[serde(default)]
    pub public_access: Option<PublicAccess>,
}

/// The JSON body of the response to a [`PairingRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "pairing", rename_all = "kebab-case")]
pub enum PairingReply {
    /// The bucket accepts replicas of the source.
    Paired {
        /// Whether clients have written to the bucket at its own site. Only a dry run finds out.
        has_own_objects: bool,
        /// Whether the sender's key may not delete versions. Only a dry run finds out.
        #[serde(default)]
        refuses_deletes: bool,
    },
    /// The bucket does not exist, and the sender may create it.
    Missing {
        /// Whether the sender's key could not delete versions in that bucket.
        #[serde(default)]
        refuses_deletes: bool,
    },
    /// A bucket of this name exists, but it is not paired with the source.
    Conflict {
        /// The explanation for the sender's status, with the remedy.
        reason: String,
    },
    /// The bucket that was paired with the source has been deleted.
    #[serde(rename = "suspended")]
    BucketDeleted {
        /// The explanation for the sender's status, with the remedy.
        reason: String,
    },
}

impl SiteLinks {
    /// Returns a proof for each secret that this bucket may share with its counterpart at `target`.
    /// `key_id` is the access key that signs the requests to that target.
    pub fn proofs(&self, target: &str, key_id: &str) -> Vec<String> {
        let target_secret = self.targets.get(target).map(|link| &link.secret);
        let secrets = self.inherited.iter().chain(target_secret);
        secrets.map(|secret| proof(secret, key_id)).collect()
    }

    /// Returns whether the holder of the access key `key_id` has proved that it knows one of this
    /// bucket's secrets. The secrets of targets that have reported a conflict do not count.
    pub fn accepts(&self, proofs: &[String], key_id: &str) -> bool {
        let conflict_free_links = self.targets.values().filter(|link| !link.had_conflict);
        let mut secrets = self
            .inherited
            .iter()
            .chain(conflict_free_links.map(|link| &link.secret));
        secrets.any(|secret| {
            let expected = proof(secret, key_id);
            let is_expected = |given: &String| given.as_bytes().ct_eq(expected.as_bytes()).into();
            proofs.iter().any(is_expected)
        })
    }
}

/// Returns the proof that the holder of an access key knows a secret. A third site that sees the
/// proof cannot use it, because that site signs with another key.
pub fn proof(secret: &str, key_id: &str) -> String {
    digest(format!("{key_id}\n{secret}").as_bytes())
}

/// Returns the policy of the user with which another site replicates any number of buckets.
pub fn site_policy(deletes_versions: bool) -> String {
    let mut actions = vec![
        "s3:CreateBucket",
        "s3:ReplicateObject",
        "s3:ReplicateDelete",
    ];
    actions.extend(deletes_versions.then_some("s3:DeleteObjectVersion"));
    let statement = json!({
        "Effect": "Allow",
        "Action": actions,
        "Resource": "*",
        "Condition": { "Bool": { "kvfs:PairedBucket": "true" } },
    });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_only_for_its_key_and_until_a_conflict() {
        let link = SiteLink {
            secret: "secret".into(),
            ..SiteLink::default()
        };
        let mut source = SiteLinks {
            inherited: None,
            targets: [("site-b".to_string(), link)].into(),
        };
        let copy = SiteLinks {
            inherited: Some("secret".into()),
            ..SiteLinks::default()
        };
        let proofs = copy.proofs("site-a", "from-b");
        assert!(source.accepts(&proofs, "from-b"));
        assert!(!source.accepts(&proofs, "from-c"));
        assert!(!SiteLinks::default().accepts(&[proof("", "from-b")], "from-b"));

        source.targets.get_mut("site-b").unwrap().had_conflict = true;
        assert!(!source.accepts(&proofs, "from-b"));
    }
}
