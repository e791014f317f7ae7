//! Finds the policies that depend on the address of a client.
//!
//! MinIO takes that address from `X-Forwarded-For`, whereas kvfs trusts that header only from the
//! proxies in `KVFS_TRUSTED_PROXIES`. Behind any other proxy, all clients seem to have the proxy's
//! address, so a policy that allows only the addresses of clients would refuse them all. The search
//! skips what it cannot read, because the copy reports those errors.

use transfer::Skipped;
use transfer::remote::Remote;

use super::Extras;
use crate::blocker::{Kind, Skips};
use crate::identities::Identities;
use crate::volume::Volume;

/// Returns a message if a policy on MinIO's drives needs `KVFS_TRUSTED_PROXIES`. It uses blocking
/// I/O.
pub fn problem_with_proxies(volume: &Volume, skips: &Skips) -> Option<String> {
    let buckets = volume.buckets().unwrap_or_default();
    let of_bucket = buckets.iter().find_map(|bucket| {
        let policy = volume.settings(bucket).ok()?.remove("PolicyConfigJSON")?;
        in_policy(Kind::BucketPolicy, bucket, &policy, skips)
    });
    of_bucket.or_else(|| in_identities(&Identities::in_volume(volume).ok()?, skips))
}

impl Extras {
    /// Returns a message if a policy needs `KVFS_TRUSTED_PROXIES`. It searches the policies of
    /// `buckets`, and with `has_users` also those of the identities.
    pub async fn problem_with_proxies(
        &self,
        source: &Remote,
        buckets: &[&str],
        has_users: bool,
    ) -> Option<String> {
        for bucket in buckets {
            match source.get(bucket, "", &[("policy", "")]).await {
                Ok(policy) => {
                    let found = in_policy(Kind::BucketPolicy, bucket, &policy, &self.skips);
                    if found.is_some() {
                        return found;
                    }
                }
                // Stop if the source does not respond, because each further bucket would wait
                // through all of its retries.
                Err(error) if error.status().is_none() => break,
                Err(_) => {}
            }
        }
        if !has_users || self.skips(Skipped::Users) {
            return None;
        }
        in_identities(&self.identities().await.ok()?, &self.skips)
    }
}

fn in_identities(all: &Identities, skips: &Skips) -> Option<String> {
    let named = all.policies.iter();
    let named = named.map(|(name, policy)| (Kind::Policy, name, policy.to_string()));
    let of_keys = all.service_accounts.iter();
    let of_keys = of_keys
        .filter_map(|(id, account)| Some((Kind::Key, id, account.key().policy?.to_string())));
    named
        .chain(of_keys)
        .find_map(|(kind, name, policy)| in_policy(kind, name, policy.as_bytes(), skips))
}

fn in_policy(kind: Kind, name: &str, policy: &[u8], skips: &Skips) -> Option<String> {
    let text = String::from_utf8_lossy(policy).to_ascii_lowercase();
    (text.contains("aws:sourceip") && !skips.has(kind, name)).then(|| {
        format!(
            "MinIO's {} {name:?} depends on aws:SourceIp. Behind a reverse proxy, all clients have \
             the proxy's address. Set KVFS_TRUSTED_PROXIES to the addresses of your proxies, or \
             to `none`",
            kind.word()
        )
    })
}
