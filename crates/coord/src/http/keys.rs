//! URL keys and access keys over HTTP. Responses never contain a secret.

use api::endpoints;
use api::endpoints::requests::{Nothing, WhichUrlKey};
use api::endpoints::responses::{Removed, UrlKeyAdded, UrlKeyList, UrlKeysChanged};
use api::keys::{Rotation, UrlKeyInfo};

use super::routing::{Outcome, Routes, Shared, required};

/// Adds the routes about keys, in our format and in that of the Go version.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::URL_KEYS, list)
        .serve(&endpoints::ROTATE_URL_KEY, rotate)
        .serve(&endpoints::REMOVE_URL_KEY, remove)
        .serve(&endpoints::ACCESS_KEYS, |admin, _, _| async move {
            admin.access_keys().await
        })
        .serve(&endpoints::PUT_ACCESS_KEY, |admin, _, key| async move {
            admin.put_access_key(&key).await
        })
        .serve(&endpoints::SWITCH_ACCESS_KEY, |admin, key, _| async move {
            admin.enable_access_key(&key.id, key.enabled).await
        })
        .serve(&endpoints::REMOVE_ACCESS_KEY, |admin, key, _| async move {
            admin.remove_access_key(&key.id).await
        })
        .serve(&endpoints::GO_URL_KEYS, |admin, _, _| async move {
            admin.list_url_keys().await
        })
        .serve(&endpoints::GO_ROTATE_URL_KEY, go_rotate)
        .serve(&endpoints::GO_REMOVE_URL_KEY, go_remove)
}

async fn list(admin: Shared, _: Nothing, _: Nothing) -> Outcome<UrlKeyList> {
    let kids = admin.list_url_keys().await?;
    Ok(UrlKeyList {
        primary: primary(&kids),
        kids,
    })
}

async fn rotate(admin: Shared, _: Nothing, rotation: Rotation) -> Outcome<UrlKeysChanged> {
    let keys = admin.rotate_url_key(&rotation).await?;
    Ok(UrlKeysChanged {
        action: "rotate".into(),
        primary: Some(primary(&keys)),
        kid: None,
        kids: names(&keys),
        keys,
    })
}

async fn remove(admin: Shared, which: WhichUrlKey, _: Nothing) -> Outcome<UrlKeysChanged> {
    let keys = admin.remove_url_key(required("kid", &which.kid)?).await?;
    Ok(UrlKeysChanged {
        action: "remove".into(),
        primary: None,
        kid: Some(which.kid),
        kids: names(&keys),
        keys,
    })
}

async fn go_rotate(admin: Shared, _: Nothing, mut rotation: Rotation) -> Outcome<UrlKeyAdded> {
    rotation.is_primary.get_or_insert(false);
    let keys = admin.rotate_url_key(&rotation).await?;
    Ok(UrlKeyAdded {
        is_primary: primary(&keys) == rotation.kid,
        kid: rotation.kid,
    })
}

async fn go_remove(admin: Shared, which: WhichUrlKey, _: Nothing) -> Outcome<Removed> {
    admin.remove_url_key(required("kid", &which.kid)?).await?;
    Ok(Removed { removed: which.kid })
}

fn primary(keys: &[UrlKeyInfo]) -> String {
    let primary = keys.iter().find(|key| key.is_primary);
    primary.map(|key| key.kid.clone()).unwrap_or_default()
}

fn names(keys: &[UrlKeyInfo]) -> Vec<String> {
    keys.iter().map(|key| key.kid.clone()).collect()
}
