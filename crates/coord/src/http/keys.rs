//! URL keys and access keys over HTTP. Responses never contain a secret.

use std::sync::Arc;

use api::admin::Admin;
use api::keys::{NewAccessKey, Rotation, UrlKeyInfo};
use api::{AdminError, routes};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use serde_json::{Value, json};

use super::nodes::parse;
use super::render;

type Shared = State<Arc<dyn Admin>>;

/// An example of a rotation, for error messages.
const EXPECTED: &str = "{\"kid\": \"v2\", \"secret_hex\": \"...\"}";

/// Returns the routes about keys, in our format and in that of the Go version.
pub(super) fn router() -> Router<Arc<dyn Admin>> {
    Router::new()
        .route(routes::ADMIN_URLKEYS, get(list).delete(remove))
        .route(routes::ADMIN_URLKEY_ROTATE, post(rotate))
        .route(
            routes::ADMIN_ACCESS_KEYS,
            get(access_keys)
                .post(put_access_key)
                .put(enable_access_key)
                .delete(remove_access_key),
        )
        .route(routes::COORD_URLKEYS, get(coord_list).delete(coord_remove))
        .route(routes::COORD_URLKEY_ROTATE, post(coord_rotate))
}

#[derive(Deserialize)]
struct Named {
    #[serde(default)]
    kid: String,
}

async fn list(State(admin): Shared) -> Response {
    render(
        admin
            .list_url_keys()
            .await
            .map(|keys| json!({ "kids": keys, "primary": primary(&keys) })),
    )
}

async fn rotate(State(admin): Shared, body: Bytes) -> Response {
    let rotate = async {
        let rotation: Rotation = parse(&body, EXPECTED)?;
        let keys = admin.rotate_url_key(&rotation).await?;
        Ok(json!({
            "action": "rotate",
            "primary": primary(&keys),
            "kids": names(&keys),
            "keys": keys,
        }))
    };
    render(rotate.await)
}

async fn remove(State(admin): Shared, Query(Named { kid }): Query<Named>) -> Response {
    let remove = async {
        let keys = admin.remove_url_key(named(&kid)?).await?;
        Ok(json!({ "action": "remove", "kid": kid, "kids": names(&keys), "keys": keys }))
    };
    render(remove.await)
}

async fn coord_list(State(admin): Shared) -> Response {
    render(admin.list_url_keys().await)
}

async fn coord_rotate(State(admin): Shared, body: Bytes) -> Response {
    let rotate = async {
        let rotation: Rotation = parse(&body, EXPECTED)?;
        let rotation = Rotation {
            is_primary: Some(rotation.is_primary.unwrap_or(false)),
            ..rotation
        };
        let keys = admin.rotate_url_key(&rotation).await?;
        let is_primary = keys
            .iter()
            .any(|key| key.kid == rotation.kid && key.is_primary);
        Ok(json!({ "kid": rotation.kid, "is_primary": is_primary }))
    };
    render(rotate.await)
}

async fn coord_remove(State(admin): Shared, Query(Named { kid }): Query<Named>) -> Response {
    let remove = async {
        admin.remove_url_key(named(&kid)?).await?;
        Ok::<Value, AdminError>(json!({ "removed": kid }))
    };
    render(remove.await)
}

/// An access key in a query.
#[derive(Deserialize)]
struct NamedAccessKey {
    #[serde(default)]
    id: String,
    enabled: Option<bool>,
}

async fn access_keys(State(admin): Shared) -> Response {
    render(admin.access_keys().await)
}

async fn put_access_key(State(admin): Shared, body: Bytes) -> Response {
    let put = async {
        let expected = "{\"id\": \"...\", \"secret\": \"...\", \"user\": \"alice\"}";
        let key: NewAccessKey = parse(&body, expected)?;
        admin.put_access_key(&key).await
    };
    render(put.await)
}

async fn enable_access_key(
    State(admin): Shared,
    Query(NamedAccessKey { id, enabled }): Query<NamedAccessKey>,
) -> Response {
    let Some(is_enabled) = enabled else {
        let why = "missing enabled; expected true or false".to_string();
        return render(Err::<Value, _>(AdminError::Invalid(why)));
    };
    render(admin.enable_access_key(&id, is_enabled).await)
}

async fn remove_access_key(
    State(admin): Shared,
    Query(NamedAccessKey { id, .. }): Query<NamedAccessKey>,
) -> Response {
    render(admin.remove_access_key(&id).await)
}

fn named(kid: &str) -> Result<&str, AdminError> {
    if kid.is_empty() {
        Err(AdminError::Invalid("missing kid".into()))
    } else {
        Ok(kid)
    }
}

fn primary(keys: &[UrlKeyInfo]) -> &str {
    keys.iter()
        .find(|key| key.is_primary)
        .map_or("", |key| &key.kid)
}

fn names(keys: &[UrlKeyInfo]) -> Vec<&str> {
    keys.iter().map(|key| key.kid.as_str()).collect()
}
