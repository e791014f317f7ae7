//! Decides the redundancy of a new object. The first of these that specifies one wins: the request,
//! the policy of the bucket, the gateway's settings, and the scheme that the [store has
//! chosen](domain::redundancy) from its number of disks.

use api::reads::BodyRedundancy;
use domain::chunking::ChunkMode;
use domain::form::{BodyLength, Form, Rule};
use domain::moving::RemoteBody;
use domain::policy::{Redundancy, StoragePolicy};
use domain::quorum::{self, QuorumError};
use domain::redundancy::COPIED_BYTES;
use domain::stripe::SMALL_BODY_BYTES;
use domain::{BucketName, Scheme};

use crate::error::ObjectError;
use crate::put::{Api, PutRequest, Replication};
use crate::service::Objects;

/// The redundancy of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResolvedPolicy {
    /// Erasure coding, if it is used.
    pub scheme: Option<Scheme>,
    /// Number of copies of each chunk, if it is replicated.
    pub copies: u8,
    /// Write quorum: the number of copies that must be durable.
    pub quorum: u8,
    /// With erasure coding, objects up to this length are stored as M + 1 copies instead of
    /// stripes.
    pub small_bytes: u64,
}

impl ResolvedPolicy {
    /// Returns whether this redundancy survives more failures than that of `body`, the stored
    /// content of an existing object.
    pub fn is_safer_than(&self, body: &BodyRedundancy) -> bool {
        let spare = |copies: u8| usize::from(copies).saturating_sub(1);
        let wanted = self.scheme.map_or(spare(self.copies), Scheme::parity);
        let mut found = body
            .schemes
            .iter()
            .map(|scheme| scheme.parity())
            .chain(body.fewest_copies.map(spare));
        !self.is_met_by(body) && found.any(|parity| parity < wanted)
    }

    /// Returns the rule that decides whether a body gets copies or stripes.
    pub fn rule(&self) -> Rule {
        Rule {
            long: self.scheme.map_or(Form::Copies(self.copies), Form::Stripes),
            small_bytes: self.small_bytes,
        }
    }

    /// Returns whether a body of this length is stored as a new one would be, or with more copies.
    /// Stripes of the right scheme count even if the body is short.
    pub fn is_met_for(&self, body: &BodyRedundancy, length: BodyLength) -> bool {
        let has_copies = |fewest: u8| match self.rule().form(length) {
            Form::Copies(copies) => fewest >= copies,
            Form::Stripes(_) => false,
        };
        body.schemes.iter().all(|found| Some(*found) == self.scheme)
            && body.fewest_copies.is_none_or(has_copies)
    }

    /// Returns whether a copy of an object or a restore may share its body. This judges the body by
    /// its longest chunk, so short chunks with enough copies are shared, even if a rewrite would
    /// turn them into stripes.
    pub fn is_met_by(&self, body: &BodyRedundancy) -> bool {
        self.is_met_for(body, BodyLength::unchanged(body.longest_chunk.into()))
    }
}

impl Objects {
    /// Returns the policy of a bucket, as this gateway last learned it from the coordinator.
    pub fn policy(&self, bucket: &BucketName) -> StoragePolicy {
        self.view().policy(bucket)
    }

    /// Returns the redundancy of S3 objects in buckets without a policy.
    pub fn default_policy(&self) -> Result<ResolvedPolicy, ObjectError> {
        let policy = StoragePolicy::default();
        self.resolve(policy, self.chosen_scheme(policy), policy.keep, None)
    }

    /// Returns the default redundancy from the settings, and the redundancy of each bucket with a
    /// policy.
    pub fn all_policies(&self) -> Vec<ResolvedPolicy> {
        let view = self.view();
        let policies = view
            .policies
            .iter()
            .filter(|(bucket, _)| !bucket.as_str().is_empty())
            .map(|(_, policy)| *policy)
            .chain([StoragePolicy::default()]);
        policies
            .filter_map(|policy| {
                self.resolve(
                    policy,
                    self.chosen_scheme(policy),
                    Redundancy::AsConfigured,
                    None,
                )
                .ok()
            })
            .collect()
    }

    /// Returns the largest number of durable copies that a put into any bucket needs.
    pub fn largest_quorum(&self) -> u8 {
        let quorums = self
            .all_policies()
            .into_iter()
            .map(|policy| match policy.scheme {
                Some(scheme) => self
                    .settings()
                    .possible(scheme.small_quorum(), &self.view().nodes),
                None => policy.quorum,
            });
        quorums.max().unwrap_or(1)
    }

    /// Returns the largest number of failure domains that a put into any bucket needs for its
    /// durable copies.
    pub fn most_write_domains(&self) -> u8 {
        let domains = self.all_policies().into_iter().map(|policy| {
            let Some(scheme) = policy.scheme else {
                return policy.quorum;
            };
            // Even with erasure coding, small objects are always stored as copies, and large ones
            // while too few nodes are up for a stripe. So the quorums of those copies count.
            let of_small = Replication::in_place_of(scheme, scheme.small_quorum()).domains;
            let of_large = policy.quorum.min(scheme.small_copies());
            of_small.max(of_large)
        });
        domains.max().unwrap_or(1)
    }

    /// Returns the redundancy of a new S3 object in `bucket`. `keep` and `write_quorum` are the
    /// redundancy and the quorum that its request asks for.
    pub fn resolve_policy(
        &self,
        bucket: &BucketName,
        keep: Redundancy,
        write_quorum: Option<u8>,
    ) -> Result<ResolvedPolicy, ObjectError> {
        let policy = self.policy(bucket);
        self.resolve(policy, self.chosen_scheme(policy), keep, write_quorum)
    }

    /// Returns the redundancy that a remote body gets if it is fetched now.
    pub(crate) fn rule_of_fetch(&self, remote: &RemoteBody) -> Result<Rule, ObjectError> {
        let policy = self.resolve_policy(&remote.bucket, Redundancy::AsConfigured, None)?;
        Ok(policy.rule())
    }

    /// Does the same as [`Self::resolve_policy`] for the native API, but ignores the scheme that
    /// the store has chosen. That API's responses and ETags reveal how an object is stored, so they
    /// would change when the store switches its scheme.
    pub fn resolve_native_policy(
        &self,
        bucket: &BucketName,
        keep: Redundancy,
        write_quorum: Option<u8>,
    ) -> Result<ResolvedPolicy, ObjectError> {
        self.resolve(self.policy(bucket), None, keep, write_quorum)
    }

    /// Returns the redundancy that a native put would get.
    pub fn resolve_put_policy(&self, request: &PutRequest) -> Result<ResolvedPolicy, ObjectError> {
        let api = self.api_of(request);
        self.resolve_for(
            api,
            &request.name.bucket,
            request.keep,
            request.write_quorum,
        )
    }

    /// Returns the rules for a native put. Unless the store's scheme really applies, accepting it
    /// changes nothing, not even the ETag.
    pub(crate) fn api_of(&self, request: &PutRequest) -> Api {
        let has_own_choice = request.keep != Redundancy::AsConfigured
            || request.write_quorum.is_some()
            || request.chunk_mode.is_some();
        if request.accepts_store_scheme
            && !has_own_choice
            && self
                .chosen_scheme(self.policy(&request.name.bucket))
                .is_some()
        {
            Api::NativeWithStoreScheme
        } else {
            Api::Native
        }
    }

    pub(crate) fn resolve_for(
        &self,
        api: Api,
        bucket: &BucketName,
        keep: Redundancy,
        write_quorum: Option<u8>,
    ) -> Result<ResolvedPolicy, ObjectError> {
        match api {
            Api::Native => self.resolve_native_policy(bucket, keep, write_quorum),
            Api::S3 | Api::NativeWithStoreScheme => self.resolve_policy(bucket, keep, write_quorum),
        }
    }

    /// Returns the scheme of the store, unless a policy or a setting asks for something else.
    fn chosen_scheme(&self, policy: StoragePolicy) -> Option<Scheme> {
        let settings = self.settings();
        let applies = policy == StoragePolicy::default()
            && settings.begins_small
            && settings.keep == Redundancy::AsConfigured
            && settings.chunk_mode == ChunkMode::Fixed;
        let scheme = self.view().store_scheme();
        scheme.filter(|scheme| applies && self.has_memory_for(*scheme))
    }

    fn resolve(
        &self,
        policy: StoragePolicy,
        chosen: Option<Scheme>,
        keep: Redundancy,
        write_quorum: Option<u8>,
    ) -> Result<ResolvedPolicy, ObjectError> {
        let settings = self.settings();
        let mut choices = [keep, policy.keep, settings.keep].into_iter();
        let keep = choices
            .find(|choice| *choice != Redundancy::AsConfigured)
            .unwrap_or(keep);

        let (scheme, copies) = match keep {
            Redundancy::AsConfigured => (chosen, settings.copies),
            Redundancy::Copies(copies) => (None, copies),
            Redundancy::Stripes(scheme) => (Some(scheme), settings.copies),
        };

        let usual = if copies == settings.copies {
            settings.write_quorum
        } else {
            quorum::default_write(copies)
        };

        let usual = settings.possible(usual, &self.view().nodes);
        let quorum = match (scheme, write_quorum) {
            (None, None) => policy.write_quorum.unwrap_or(usual),
            (None, Some(wanted)) => wanted,
            (Some(_), _) => usual,
        };

        if !(1..=copies).contains(&quorum) {
            let (header, found) = ("W", i64::from(quorum));
            return Err(QuorumError::TooLarge {
                header,
                found,
                replicas: copies,
            }
            .into());
        }

        let small_bytes = if scheme.is_some() && scheme == chosen {
            COPIED_BYTES
        } else {
            SMALL_BODY_BYTES
        };
        Ok(ResolvedPolicy {
            scheme,
            copies,
            quorum,
            small_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_shares_only_a_body_with_enough_redundancy() {
        let stripes: Scheme = "4+2".parse().unwrap();
        let other: Scheme = "2+1".parse().unwrap();
        #[rustfmt::skip]
        let cases = [
            // wanted scheme, found schemes, fewest copies, longest chunk, shared
            (None,          vec![],        Some(3), 1 << 20, true),
            (None,          vec![],        Some(1), 1 << 20, false),
            (None,          vec![stripes], None,    0,       false),
            (Some(stripes), vec![stripes], None,    0,       true),
            (Some(stripes), vec![other],   None,    0,       false),
            (Some(stripes), vec![],        Some(3), 1 << 20, false),
            (Some(stripes), vec![],        Some(3), 100,     true),
            (Some(stripes), vec![],        Some(2), 100,     false),
        ];
        for (scheme, schemes, fewest_copies, longest_chunk, expected) in cases {
            let wanted = ResolvedPolicy {
                scheme,
                copies: 3,
                quorum: 2,
                small_bytes: SMALL_BODY_BYTES,
            };
            let body = BodyRedundancy {
                schemes,
                fewest_copies,
                longest_chunk,
            };
            assert_eq!(wanted.is_met_by(&body), expected, "{scheme:?}, {body:?}");
        }
    }
}
