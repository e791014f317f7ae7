//! The calls with which `mc replicate` manages the targets of replication rules.
//!
//! In MinIO, a remote target belongs to one bucket and has no name. In kvfs, targets belong to the
//! whole store and have names, so the name is derived from the local bucket and the remote address.
//! All rules that replicate a bucket to the same remote bucket therefore share one target.

use admin_api::buckets::history::{NewTarget, Target, WhichTarget};
use admin_api::endpoints::{PUT_TARGET, REMOVE_TARGET, TARGETS};
use axum::Json;
use axum::response::{IntoResponse, Response};
use domain::BucketName;
use domain::feed::replication::FailureQuery;
use http::StatusCode;
use iam::Identities;
use iam::targets::Site;
use s3_wire::error::Code;
use s3_wire::settings::replication::{Rule, target_name_in_arn};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::call::Call;
use crate::error::{Refusal, Result};

pub(super) async fn set(call: &Call<'_>) -> Result<Response> {
    let bucket = bucket_of(call)?;
    let settings = call.store.buckets().bucket(&bucket).await?;
    let wanted: Value = call.decrypted_json().await?;
    let text = |path: &str| {
        wanted
            .pointer(path)
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_string()
    };
    for (option, is_used) in [
        ("--sync", wanted["replicationSync"] == true),
        ("--path off", text("/path") == "off"),
        (
            "a session token",
            !text("/credentials/sessionToken").is_empty(),
        ),
    ] {
        if is_used {
            return Err(Refusal::unsupported(format!(
                "This store is kvfs, whose replication does not support {option}."
            )));
        }
    }

    let scheme = if wanted["secure"] == true {
        "https"
    } else {
        "http"
    };
    let remote_bucket = text("/targetbucket");
    let mut url = format!("s3+{scheme}://{}/{remote_bucket}", text("/endpoint"));
    let is_update = call.optional("update") == "true";
    let name = if is_update {
        target_name_in_arn(&text("/arn"))?.to_string()
    } else {
        name_prefix(&bucket) + &short_hash(&url)
    };
    if !text("/region").is_empty() {
        url = format!("{url}?region={}", text("/region"));
    }
    let arn = arn(&name, &remote_bucket);
    let new = NewTarget {
        target: Target {
            name,
            url,
            accounts: vec![settings.acl.owner.clone()],
            bandwidth: wanted["bandwidthlimit"].as_u64().filter(|rate| *rate > 0),
        },
        token: Some(format!(
            "{}:{}",
            text("/credentials/accessKey"),
            text("/credentials/secretKey")
        )),
        ca: None,
    };
    if !is_update {
        // The remote access key may be limited to a prefix, but `mc` does not say which prefix the
        // new rule will have. So test with the prefix of an existing rule for this target.
        let rule = Rule::merged(&settings.replication, &new.target.name);
        let prefix = rule.as_ref().map_or("", |rule| rule.prefixes()[0].as_str());
        check_reachable(call, &bucket, &new, prefix).await?;

        // If a rule already uses this target, leave it unchanged, as MinIO does. `mc replicate add`
        // stores its new rule in a later request, and a failure there must not leave the existing
        // rule with other credentials.
        if is_in_use(call, &new.target.name).await? {
            check_bandwidth(call, &new.target)?;
            return Ok(Json(arn).into_response());
        }
    }
    call.store.admin().send(&PUT_TARGET, &new).await?;
    Ok(Json(arn).into_response())
}

/// Refuses a bandwidth limit that the existing target of this name does not have.
fn check_bandwidth(call: &Call<'_>, wanted: &Target) -> Result<()> {
    let current = call.store.buckets().directory().bandwidth(&wanted.name);
    if wanted.bandwidth.is_some() && wanted.bandwidth != current {
        return Err(Refusal::invalid(
            "All rules for one remote bucket share its bandwidth limit. Add the rule without \
             --bandwidth, and change the limit with `mc replicate update`.",
        ));
    }
    Ok(())
}

/// Refuses a target whose bucket cannot be reached or used, as MinIO does. This must be an error,
/// because `mc` has no way to show a warning.
async fn check_reachable(
    call: &Call<'_>,
    bucket: &BucketName,
    new: &NewTarget,
    prefix: &str,
) -> Result<()> {
    let site = Site::parse(&new.target.url, new.token.as_deref()).map_err(Refusal::invalid)?;
    if site.address.bucket.is_none() {
        return Err(Refusal::invalid("The remote target needs a bucket."));
    }
    let contact = call
        .store
        .buckets()
        .contact_target(&site, bucket, prefix)
        .await;
    let refusal = |why| Refusal::invalid(format!("The remote bucket cannot be used: {why}"));
    contact.map(drop).map_err(refusal)
}

async fn is_in_use(call: &Call<'_>, target: &str) -> Result<bool> {
    match call.store.buckets().check_target_is_unused(target).await {
        Ok(()) => Ok(false),
        Err(error) if error.code == Code::InvalidBucketState => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Lists the targets that `mc` has added for a bucket, and those that the bucket's rules name.
pub(super) async fn list(call: &Call<'_>) -> Result<Response> {
    let bucket = bucket_of(call)?;
    let settings = call.store.buckets().bucket(&bucket).await?;
    let targets = call.store.admin().fetch(&TARGETS).await?;
    let directory = call.store.buckets().directory();
    let states = call
        .store
        .buckets()
        .rule_states(Some(&bucket), FailureQuery::Nothing)
        .await?;
    let mut listed = Vec::new();
    for Target { name, .. } in targets {
        let rule = settings.replication.iter().find(|rule| rule.target == name);
        if (rule.is_some() || name.starts_with(&name_prefix(&bucket)))
            && let Ok(site) = directory.site(&name, &settings.acl.owner)
        {
            let address = site.address;
            let (scheme, endpoint) = address.endpoint.split_once("://").unwrap_or_default();
            let is_online = states.iter().any(|state| {
                let has_responded = state.progress.peer.is_some();
                state.progress.scope.target == name && has_responded && state.blocker().is_none()
            });
            listed.push(json!({
                "sourcebucket": bucket.as_str(),
                "endpoint": endpoint,
                "secure": scheme == "https",
                "credentials": { "accessKey": site.key_id },
                "targetbucket": address.bucket_for(&bucket),
                "region": address.region,
                "arn": rule.map_or_else(|| arn(&name, address.bucket_for(&bucket)), Rule::arn),
                "bandwidthlimit": directory.bandwidth(&name).unwrap_or(0),
                "type": "replication",
                "api": "s3v4",
                "path": "auto",
                "isOnline": is_online,
            }));
        }
    }
    Ok(Json(listed).into_response())
}

pub(super) async fn remove(call: &Call<'_>) -> Result<Response> {
    let name = target_name_in_arn(&call.required("arn")?)?.to_string();
    // `mc` removes the target whenever it removes a rule. Keep the target if another rule still
    // uses it, or if it came from `kvfs target add` and so does not belong to this bucket.
    if name.starts_with(&name_prefix(&bucket_of(call)?)) && !is_in_use(call, &name).await? {
        call.store
            .admin()
            .query(&REMOVE_TARGET, &WhichTarget { name })
            .await?;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn bucket_of(call: &Call<'_>) -> Result<BucketName> {
    BucketName::parse(&call.required("bucket")?)
        .map_err(|error| Refusal::invalid(error.to_string()))
}

/// Returns the prefix of the names of a bucket's targets. It has a hash of the bucket's name,
/// because the name itself could exceed the length limit for target names.
fn name_prefix(bucket: &BucketName) -> String {
    format!("mc-{}-", short_hash(bucket.as_str()))
}

fn short_hash(text: &str) -> String {
    domain::id::hex(&Sha256::digest(text)[..6])
}

fn arn(name: &str, remote_bucket: &str) -> String {
    format!("arn:minio:replication::{name}:{remote_bucket}")
}
