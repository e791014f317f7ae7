//! `kvfs ui`: signs in to the console, and prints a link to it.
//!
//! The command only prints the link. If it started a browser, all users of the machine could read
//! the link in the browser's arguments.

use std::sync::Arc;

use admin_api::keys::sign_on::sign_in_signature;
use anyhow::{Result, bail};
use bootstrap::SystemClock;
use client::{Http, HttpRequest};
use http::Method;
use platform::Clock;
use serde::Deserialize;
use serde_json::json;

use crate::session::Session;

/// The response to a request to sign in.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SignInResponse {
    session: Option<String>,
    error: String,
}

/// Runs the command. Signs in with the admin token, or with an access key if there is none.
pub(crate) async fn run(session: &mut Session<'_>) -> Result<()> {
    let credentials = match session.admin_token()? {
        Some(token) => json!({ "token": token, "wants_link": true }),
        None => {
            if session.session_token()?.is_some() {
                bail!(
                    "temporary credentials cannot create a sign-in link: use a permanent access \
                     key, or single sign-on in the console"
                );
            }
            let key = session.access_key()?;
            let time_s = SystemClock::new().wall_ms() / 1000;
            let signature = sign_in_signature(&key.id, &key.secret, time_s);
            json!({ "id": key.id, "time_s": time_s, "signature": signature, "wants_link": true })
        }
    };

    let (address, connector) = session.gateway()?;
    let http = Http::new(connector, Arc::new(SystemClock::new()), None);
    let request = HttpRequest::new(Method::POST, "/v1/session").body(credentials.to_string());
    let reply = http.send(&address, &request).await?;

    let response: SignInResponse = serde_json::from_slice(&reply.body).unwrap_or_default();
    let Some(token) = response.session else {
        let page = http
            .send(&address, &HttpRequest::new(Method::GET, "/ui/"))
            .await?;
        if !page.status.is_success() {
            bail!("{address} has no console; KVFS_UI=true (or EDGE_UI, UP_UI) switches it on");
        }
        bail!("{address} refuses to sign you in: {}", response.error);
    };

    // Put the token after the `#`, because a browser does not send that part of a URL, so it
    // appears in no access log.
    let urls: Vec<_> = session
        .urls()
        .await?
        .iter()
        .map(|url| format!("{url}/ui/#link={token}"))
        .collect();
    session.show(&json!({ "url": urls[0], "urls": urls }), |out, _| {
        if urls.len() > 1 {
            eprintln!(
                "At the other addresses of this machine:\n\n{}\n",
                urls[1..].join("\n")
            );
        }
        writeln!(
            out,
            "Open this link in your browser within two minutes. It signs you in, so do not share \
             it.\n\n{}",
            urls[0]
        )
    })
}
