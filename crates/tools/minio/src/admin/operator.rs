//! The calls of operators: quotas, targets of events, compression, and the state of the store.

use admin_api::buckets::usage::BucketUsage;
use admin_api::endpoints::requests::SecretOrigin;
use admin_api::endpoints::{SERVERS, TARGETS};
use axum::Json;
use axum::response::{IntoResponse, Response};
use domain::view::Health;
use iam::Identities;
use serde_json::{Value, json};

use super::call::Call;
use super::notify;
use crate::compression;
use crate::error::{Refusal, Result};
use crate::extras::quota;
use crate::notify::{Line, arn_of};

pub(super) async fn set_quota(call: &Call<'_>) -> Result<Response> {
    let bytes = quota::in_document(&call.json()?)?;
    quota::set(&call.store.admin(), &call.required("bucket")?, bytes).await?;
    Ok(().into_response())
}

pub(super) async fn quota(call: &Call<'_>) -> Result<Response> {
    let found = quota::of(&call.store.admin(), &call.required("bucket")?).await?;
    let bytes = found.bytes.unwrap_or(0);
    let mut document = json!({"quota": bytes, "size": bytes});
    if bytes > 0 {
        document["quotatype"] = "hard".into();
    }
    Ok(Json(document).into_response())
}

pub(super) async fn set_config(call: &Call<'_>) -> Result<Response> {
    let text = call.decrypted().await?;
    let text = String::from_utf8_lossy(&text);
    // Parse all lines first, so that a line that cannot be understood changes nothing.
    let mut changes = Vec::new();
    let mut targets = Vec::new();
    for line in text.lines().map(str::trim) {
        match line.split_once(' ').unwrap_or((line, "")) {
            _ if line.is_empty() || line.starts_with('#') => {}
            (compression::SUBSYSTEM, words) => changes.push(compression::Change::parse(words)?),
            _ => {
                if let Some(line) = Line::parse(line)? {
                    targets.push(notify::declared(call, line).await?);
                }
            }
        }
    }
    for change in changes {
        change.apply(&call.store.admin()).await?;
    }
    for target in targets {
        target
            .set(&call.store.admin(), SecretOrigin::PERSON)
            .await?;
    }
    Ok(applied())
}

/// Removes a webhook or a broker, or resets some settings of a broker.
pub(super) async fn reset_config(call: &Call<'_>) -> Result<Response> {
    let text = call.decrypted().await?;
    let text = String::from_utf8_lossy(&text);
    if text.split_whitespace().next() == Some(compression::SUBSYSTEM) {
        return Err(Refusal::unsupported(
            "Compression cannot be reset here. Set it with enable=on or enable=off.",
        ));
    }
    let target = notify::after_reset(call, &text).await?;
    target
        .set(&call.store.admin(), SecretOrigin::PERSON)
        .await?;
    Ok(applied())
}

/// Returns the response to a change of settings. Without its header, `mc` asks for a restart.
fn applied() -> Response {
    [("x-minio-config-applied", "true")].into_response()
}

/// Shows the region, the compression, or the targets of one kind without their secrets.
pub(super) async fn config(call: &Call<'_>) -> Result<Response> {
    let key = call.required("key")?;
    let region = region(call);
    let text = match key.split(':').next().unwrap_or_default() {
        "region" => format!("region name={region}"),
        "site" => format!("site name= region={region}"),
        compression::SUBSYSTEM => compression::line(&call.store.admin()).await?,
        _ => notify::lines(call, &key).await?,
    };
    call.encrypted_text(&text).await
}

fn region<'a>(call: &Call<'a>) -> &'a str {
    let region = &call.store.settings().s3_service.region;
    region.as_deref().unwrap_or_default()
}

/// Handles a restart request without restarting. Scripts restart MinIO so that its settings apply,
/// but in kvfs they apply at once.
pub(super) async fn service(call: &Call<'_>) -> Result<Response> {
    if call.optional("action") != "restart" {
        return Err(Refusal::unsupported("Stop the server with a signal."));
    }
    let servers = call.store.admin().fetch(&SERVERS).await?.servers;
    let results: Vec<_> = servers
        .iter()
        .map(|server| json!({"host": server.name}))
        .collect();
    let is_dry_run = call.optional("dry-run") == "true";
    Ok(
        Json(json!({"action": "restart", "dryRun": is_dry_run, "results": results}))
            .into_response(),
    )
}

/// Reports the size of each bucket, for `mc stat`. The store counts each version as an object.
pub(super) async fn usage(call: &Call<'_>) -> Result<Response> {
    let buckets = quota::usage(&call.store.admin()).await?;
    let size = |usage: &BucketUsage| usage.bytes.saturating_sub(usage.upload_bytes);
    let by_name = buckets.iter().map(|usage| {
        let described = json!({
            "size": size(usage),
            "objectsCount": usage.objects,
            "versionsCount": usage.objects,
        });
        (usage.bucket.clone(), described)
    });
    let report = json!({
        "lastUpdate": domain::timestamp::rfc3339(call.store.buckets().now_ms()),
        "bucketsCount": buckets.len(),
        "objectsCount": buckets.iter().map(|usage| usage.objects).sum::<u64>(),
        "objectsTotalSize": buckets.iter().map(size).fold(0, u64::saturating_add),
        "bucketsUsageInfo": by_name.collect::<Value>(),
    });
    Ok(Json(report).into_response())
}

pub(super) async fn info(call: &Call<'_>) -> Result<Response> {
    let admin = call.store.admin();
    let buckets = quota::usage(&admin).await?;
    let sum = |of: fn(&BucketUsage) -> u64| buckets.iter().map(of).fold(0, u64::saturating_add);
    let servers = admin.fetch(&SERVERS).await?.servers;
    let disks = || servers.iter().flat_map(|server| &server.disks);
    let up = disks().filter(|disk| disk.health == Health::Up).count();

    let state = |is_up: bool| if is_up { "online" } else { "offline" };
    let network: Value = servers
        .iter()
        .map(|server| (server.name.clone(), state(server.is_up)))
        .collect();
    let described = servers.iter().map(|server| {
        let drives = server.disks.iter().map(|disk| {
            let state = if disk.health == Health::Up {
                "ok"
            } else {
                "offline"
            };
            json!({"endpoint": disk.addr, "state": state, "availspace": disk.free_bytes})
        });
        json!({
            "endpoint": server.name,
            "state": state(server.is_up),
            "version": concat!("kvfs ", env!("CARGO_PKG_VERSION")),
            "network": network,
            "drives": drives.collect::<Vec<_>>(),
        })
    });
    let targets = admin.fetch(&TARGETS).await?;
    let arns = targets
        .iter()
        .filter_map(|target| arn_of(target, region(call)));
    let info = json!({
        "mode": "online",
        "sqsARN": arns.collect::<Vec<_>>(),
        "buckets": {"count": buckets.len()},
        "objects": {"count": sum(|usage| usage.objects)},
        "usage": {"size": sum(|usage| usage.bytes)},
        // Report the backend type `FS`. With `Erasure`, `mc` would show parity settings that do not
        // apply to this store.
        "backend": {"backendType": "FS", "onlineDisks": up, "offlineDisks": disks().count() - up},
        "servers": described.collect::<Vec<_>>(),
    });
    Ok(Json(info).into_response())
}
