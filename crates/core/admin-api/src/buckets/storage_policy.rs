//! The JSON form of a bucket's storage policy, which sets the redundancy of its new objects.

use domain::Scheme;
use domain::policy::{Redundancy, StoragePolicy};
use serde::{Deserialize, Serialize};

/// The JSON of a policy. The gateway's configuration decides about fields that are absent. An empty
/// object removes the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PolicyJson {
    /// Erasure coding with K data and M parity shards, as in `4+2`. Cannot be combined with
    /// `copies`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ec: Option<String>,
    /// Whole copies of each chunk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// Write quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_quorum: Option<u8>,
    /// Read quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_quorum: Option<u8>,
}

impl From<StoragePolicy> for PolicyJson {
    fn from(
        StoragePolicy {
            keep,
            write_quorum,
            read_quorum,
        }: StoragePolicy,
    ) -> Self {
        let (ec, copies) = match keep {
            Redundancy::AsConfigured => (None, None),
            Redundancy::Copies(copies) => (None, Some(copies)),
            Redundancy::Stripes(scheme) => (Some(scheme.to_string()), None),
        };

        Self {
            ec,
            copies,
            write_quorum,
            read_quorum,
        }
    }
}

impl PolicyJson {
    /// Returns the policy, or the error in it.
    pub fn policy(&self) -> Result<StoragePolicy, String> {
        let keep = match (&self.ec, self.copies) {
            (Some(_), Some(_)) => {
                return Err("stripes and copies are mutually exclusive: specify one".into());
            }
            (Some(scheme), None) => Redundancy::Stripes(
                scheme
                    .parse::<Scheme>()
                    .map_err(|error| error.to_string())?,
            ),
            (None, Some(copies)) => Redundancy::Copies(copies),
            (None, None) => Redundancy::AsConfigured,
        };

        let policy = StoragePolicy {
            keep,
            write_quorum: self.write_quorum,
            read_quorum: self.read_quorum,
        };

        policy.problem().map_or(Ok(policy), Err)
    }
}

/// The progress of a *rewrite*, which gives a bucket's existing objects the redundancy of its
/// policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RewriteReport {
    /// Whether the rewrite runs.
    pub state: RewriteState,
    /// Whether the rewrite also compresses the objects.
    #[serde(default)]
    pub compresses: bool,
    /// Number of versions in the bucket.
    pub objects: u64,
    /// Number of versions that were checked.
    pub checked: u64,
    /// Number of checked versions that were written again, or got fewer copies.
    pub rewritten: u64,
    /// Total bytes of the rewritten versions.
    pub bytes: u64,
    /// Number of versions that could not be written again. They keep their former redundancy.
    pub failed: u64,
    /// The last version that failed, and the reason.
    pub last_error: Option<String>,
}

impl RewriteReport {
    /// Returns whether the rewrite has begun and not ended.
    pub fn runs(&self) -> bool {
        matches!(self.state, RewriteState::Waiting | RewriteState::Running)
    }
}

/// The state of a rewrite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RewriteState {
    /// No rewrite was started since the redundancy of the bucket has changed, or the rewrite was
    /// stopped.
    #[default]
    None,
    /// No gateway works on it right now.
    Waiting,
    /// A gateway works on it.
    Running,
    /// All versions were checked.
    Done,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_of_policies() {
        #[rustfmt::skip]
        let table = [
            ("{}", Ok("{}")),
            (r#"{"ec":" 4+2 ","write_quorum":2}"#, Ok(r#"{"ec":"4+2","write_quorum":2}"#)),
            (r#"{"copies":2,"read_quorum":2}"#, Ok(r#"{"copies":2,"read_quorum":2}"#)),
            (r#"{"copies":2,"ec":"4+2"}"#, Err("mutually exclusive")),
            (r#"{"ec":"4"}"#, Err("not of the form K+M")),
            (r#"{"copies":2,"write_quorum":3}"#, Err("W=3; expected 1 to 2")),
        ];
        for (text, expected) in table {
            let json: PolicyJson = serde_json::from_str(text).unwrap();
            let found = json
                .policy()
                .map(|policy| serde_json::to_string(&PolicyJson::from(policy)).unwrap());
            match expected {
                Ok(expected) => assert_eq!(found.as_deref(), Ok(expected), "{text}"),
                Err(why) => assert!(
                    found.as_ref().is_err_and(|error| error.contains(why)),
                    "{text}: {found:?}"
                ),
            }
        }

        assert!(
            serde_json::from_str::<PolicyJson>(r#"{"quorum":1}"#).is_err(),
            "a typing error is no policy"
        );
    }
}
