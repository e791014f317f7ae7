//! Completes the metadata leader's report for `kvfs status` on its way through a gateway, with the
//! facts that only a gateway knows.

use admin_api::keys::kms::NamedKeys;
use admin_api::status::ClusterStatus;
use admin_api::status::warning::Warning;
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bootstrap::admin_router::ErrorResponse;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// Applies [`health::complete`] to a successful response of the leader, and adds `warnings`.
pub(crate) async fn complete_response(
    response: Response,
    keys: Option<NamedKeys>,
    warnings: Vec<Warning>,
) -> Response {
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    match complete_json(&body.unwrap_or_default(), keys.as_ref(), &warnings) {
        Ok(status) => Json(status).into_response(),
        Err(error) => {
            let problem = format!("the leader has sent an invalid status: {error}");
            ErrorResponse::new(StatusCode::BAD_GATEWAY, problem).into_response()
        }
    }
}

/// Edits the status as JSON, so that fields which only a newer leader knows are preserved.
fn complete_json(
    body: &[u8],
    keys: Option<&NamedKeys>,
    warnings: &[Warning],
) -> serde_json::Result<Value> {
    let fields: Map<String, Value> = serde_json::from_slice(body)?;
    let mut document = Value::Object(fields);
    if let Some(Value::Array(all)) = document.get_mut("warnings") {
        all.extend(warnings.iter().map(|warning| json!(warning)));
    }
    let mut status = ClusterStatus::deserialize(&document)?;
    health::complete(&mut status, keys);

    document["health"] = json!(status.health);
    document["verdict"] = json!(status.verdict);
    if let Some(Value::Object(data)) = document.get_mut("data") {
        data.insert("state".into(), json!(status.data.state));
        data.insert("reasons".into(), json!(status.data.reasons));
    }
    Ok(document)
}
