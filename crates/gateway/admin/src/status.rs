//! Completes the metadata leader's report for `kvfs status` on its way through a gateway, with the
//! facts that only a gateway knows.

use admin_api::status::ClusterStatus;
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bootstrap::admin_router::ErrorResponse;
use health::facts::GatewayFacts;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// Applies [`health::complete`] to a successful response of the leader.
pub(crate) async fn complete_response(response: Response, facts: GatewayFacts) -> Response {
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    match complete_json(&body.unwrap_or_default(), &facts) {
        Ok(status) => Json(status).into_response(),
        Err(error) => {
            let problem = format!("the leader has sent an invalid status: {error}");
            ErrorResponse::new(StatusCode::BAD_GATEWAY, problem).into_response()
        }
    }
}

/// Edits the status as JSON, so that fields and codes which only a newer leader knows are kept.
fn complete_json(body: &[u8], facts: &GatewayFacts) -> serde_json::Result<Value> {
    let fields: Map<String, Value> = serde_json::from_slice(body)?;
    let mut document = Value::Object(fields);
    let mut status = ClusterStatus::deserialize(&document)?;
    if !health::complete(&mut status, facts) {
        return Ok(document);
    }

    if let Some(Value::Array(all)) = document.get_mut("warnings") {
        let added = status.warnings.iter().skip(all.len());
        all.extend(added.map(|warning| json!(warning)));
    }
    document["health"] = json!(status.health);
    document["verdict"] = json!(status.verdict);
    if let Some(Value::Object(data)) = document.get_mut("data") {
        data.insert("state".into(), json!(status.data.state));
        data.insert("reasons".into(), json!(status.data.reasons));
    }
    Ok(document)
}
