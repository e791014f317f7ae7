//! The console's requests for single sign-on.

use admin_api::keys::sign_on::{Attempt, RoleSession};
use api::ErrorCode;
use axum::Json;
use axum::extract::Request;
use axum::http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Refusal, Server, read};
use crate::session::{Kind, Subject};

#[derive(Deserialize)]
struct Step {
    #[serde(flatten)]
    attempt: Attempt,
    /// The authorization code from the provider.
    code: Option<String>,
}

impl Server {
    pub(super) async fn single_sign_on(&self, request: Request) -> Result<Json<Value>, Refusal> {
        let sign_on = self.console.sign_on.as_ref();
        if request.method() == Method::GET {
            let issuers = sign_on.map(|sign_on| sign_on.issuers()).unwrap_or_default();
            let plain_http = self.console.allows_plain_http;
            return Ok(Json(
                json!({ "issuers": issuers, "plain_http": plain_http }),
            ));
        }
        let expected =
            r#"{"issuer": "…", "redirect_uri": "…", "state": "…", "nonce": "…", "verifier": "…"}"#;
        let Step { attempt, code } = read(request, expected).await?;
        let refused = |why: String| Refusal::new(ErrorCode::Forbidden, why);
        let sign_on = sign_on.ok_or_else(|| refused("this gateway has no providers".into()))?;
        let Some(code) = code else {
            let url = sign_on.begin(&attempt).await.map_err(refused)?;
            return Ok(Json(json!({ "url": url })));
        };

        let sessions = sign_on.finish(&attempt, &code).await.map_err(refused)?;
        let now_s = self.console.clock.wall_ms() / 1000;
        let show = |RoleSession {
                        role,
                        person,
                        id,
                        secret,
                        token,
                    }| {
            let subject = Subject::Temporary { id, token };
            let session = subject.issue(Kind::Session, &secret.as_bytes().into(), now_s);
            json!({ "role": role, "person": person, "session": session })
        };
        let roles: Vec<_> = sessions.into_iter().map(show).collect();
        Ok(Json(json!({ "roles": roles })))
    }
}
