//! Calls the [`endpoints`] of the admin API over HTTP.

use std::time::Duration;

use ::http::StatusCode;
use admin_api::buckets::usage::{BucketUsage, UsageQuery};
use admin_api::diagnostics::ObjectRecord;
use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::responses::Failure;
use admin_api::endpoints::{self, Endpoint, Route};
use admin_api::repair::DataState;
use admin_api::status::CoordInfo;
use admin_api::status::servers::Without;
use admin_api::{AdminCode, AdminError};
use api::query::{ENCODED, raw_assignments};
use api::routes;
use bytes::Bytes;
use domain::record::ObjectName;
use domain::sigv4::{AccessKey, Unsigned};
use domain::timestamp::stamp;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::download::Download;
use crate::http::Http;
use crate::leader::{LeaderFilter, LeaderSearch, leader_named};
use crate::request::{HttpError, HttpRequest, Reply};

/// Maximum number of searches for the leader during an election. They last five seconds, and an
/// election takes about two.
const ROUNDS: u32 = 50;

/// Interval between searches for the leader.
const BETWEEN_ROUNDS: Duration = Duration::from_millis(100);

const WRONG_TOKEN: &str =
    "the admin token is missing or wrong: sign in with `kvfs login URL`, or set KVFS_ADMIN_TOKEN";

/// Why no leader responded. The request was not executed, or its outcome is unknown.
enum NoLeader {
    /// A coordinator reports that it does not lead. The request was not executed.
    Election(String),
    /// No coordinator can be reached, or one did not respond in time.
    Unreachable(String),
}

/// A client for the admin API of one or more coordinators.
#[derive(Clone)]
pub struct HttpAdmin {
    http: Http,
    addresses: Vec<String>,
    filter: Option<LeaderFilter>,
    token: String,
    /// The access key that signs the requests. If it is set, the token is not sent.
    key: Option<AccessKey>,
    session_token: Option<String>,
}

impl HttpAdmin {
    /// Returns a client for `addresses` (`host:port`) that uses the admin token `token`.
    pub fn new(http: Http, addresses: Vec<String>, token: impl Into<String>) -> Self {
        Self {
            http,
            addresses,
            filter: None,
            token: token.into(),
            key: None,
            session_token: None,
        }
    }

    /// Returns a client for gateways that signs with an access key.
    pub fn with_key(http: Http, addresses: Vec<String>, key: AccessKey) -> Self {
        Self {
            key: Some(key),
            ..Self::new(http, addresses, "")
        }
    }

    /// Looks for the leader only among the coordinators that `filter` accepts.
    pub fn with_filter(self, filter: LeaderFilter) -> Self {
        let filter = Some(filter);
        Self { filter, ..self }
    }

    /// Adds the session token for the key of [`Self::with_key`].
    pub fn with_session_token(mut self, token: Option<String>) -> Self {
        self.session_token = token;
        self
    }

    /// Calls an endpoint at the leader. During an election, waits for its end.
    pub async fn call<Q: Serialize, B: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        query: &Q,
        body: &B,
    ) -> Result<R, AdminError> {
        let query = serde_urlencoded::to_string(query).expect("queries are flat");
        let body = serde_json::to_vec(body).expect("bodies are JSON");
        let route = &endpoint.route;
        decode(route, &self.forward(route, &query, body.into()).await?)
    }

    /// Calls an endpoint that has neither a query nor a body.
    pub async fn fetch<R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Nothing, Nothing, R>,
    ) -> Result<R, AdminError> {
        self.call(endpoint, &Nothing {}, &Nothing {}).await
    }

    /// Calls an endpoint that has only a query.
    pub async fn query<Q: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, Nothing, R>,
        query: &Q,
    ) -> Result<R, AdminError> {
        self.call(endpoint, query, &Nothing {}).await
    }

    /// Calls an endpoint with a body, and with the defaults of its query.
    pub async fn send<Q: Default + Serialize, B: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        body: &B,
    ) -> Result<R, AdminError> {
        self.call(endpoint, &Q::default(), body).await
    }

    /// Sends an encoded query and body to the leader, and returns the JSON of its response.
    pub fn forward(
        &self,
        route: &Route,
        query: &str,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, AdminError>> {
        let mut request = self.request(route, query);
        if !route.example.is_empty() {
            request = request.body(body);
        }
        let takes_key = route.path.starts_with(routes::ADMIN_PREFIX)
            && endpoints::ALL.iter().any(|known| known.path == route.path);
        Box::pin(async move {
            let mut reply = self.send_to_leader(request.clone()).await?;
            if self.key.is_some() && is_refused_by_s3(&reply) {
                let without_key = Self {
                    key: None,
                    ..self.clone()
                };
                reply = without_key.send_to_leader(request).await?;
                // Of the paths that take a key, a gateway passes only the unknown ones to S3.
                if takes_key && refusal_code(&reply) == Some(AdminCode::WrongToken) {
                    return Err(AdminError::NotFound("there is no such admin path".into()));
                }
            }
            body_of(reply)
        })
    }

    /// Returns the leader's list of the coordinators. If there is no leader, returns the list of
    /// any coordinator, and does not wait for an election.
    pub async fn coordinators(&self) -> Result<Vec<CoordInfo>, AdminError> {
        let route = &endpoints::MEMBERS.route;
        let json = match self.find_leader(&self.request(route, "")).await {
            Ok(reply) => body_of(reply)?,
            Err(_) => self.forward(route, "here=1", Bytes::new()).await?,
        };
        decode(route, &json)
    }

    /// Returns whether the disks that are up are known to have every object.
    pub async fn has_all_data(&self) -> Result<bool, AdminError> {
        let without = Without::default();
        match self.query(&endpoints::CHECK_SERVERS, &without).await {
            Ok(check) => Ok(check.failure_forecast.has_all_data),
            // The general status is less reliable than the stop check, so use it only for the
            // separate roles, which have no such check.
            Err(AdminError::NotFound(_)) => {
                let status = self.fetch(&endpoints::STATUS).await?;
                Ok(status.data.state != DataState::Unreadable || status.data.are_disks_safe())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the usage of one bucket, or of all buckets.
    pub async fn usage(&self, bucket: Option<String>) -> Result<Vec<BucketUsage>, AdminError> {
        let mut query = UsageQuery {
            bucket,
            after: None,
        };
        let mut buckets = Vec::new();
        loop {
            let page = self.query(&endpoints::USAGE, &query).await?;
            buckets.extend(page.buckets);
            query.after = page.next;
            if query.after.is_none() {
                return Ok(buckets);
            }
        }
    }

    /// Returns the record of an object. [`Self::query`] cannot encode a key that is not UTF-8.
    pub async fn inspect(&self, name: &ObjectName) -> Result<ObjectRecord, AdminError> {
        let route = &endpoints::OBJECT.route;
        let bucket = escape(name.bucket.as_str().as_bytes());
        let query = format!("bucket={bucket}&key={}", escape(name.key.as_bytes()));
        decode(route, &self.forward(route, &query, Bytes::new()).await?)
    }

    async fn send_to_leader(&self, request: HttpRequest) -> Result<Reply, AdminError> {
        let mut rounds = 1;
        loop {
            match self.find_leader(&request).await {
                Err(NoLeader::Election(_)) if rounds < ROUNDS => {
                    rounds += 1;
                    tokio::time::sleep(BETWEEN_ROUNDS).await;
                }
                Err(NoLeader::Election(reason) | NoLeader::Unreachable(reason)) => {
                    return Err(AdminError::Unavailable(reason));
                }
                Ok(reply) => return Ok(reply),
            }
        }
    }

    /// Sends a request to one coordinator after the other until one responds as the leader. If a
    /// response names the leader, that address is tried next.
    async fn find_leader(&self, request: &HttpRequest) -> Result<Reply, NoLeader> {
        let mut search = LeaderSearch::new(None, self.filter.as_ref());
        let mut electing = false;
        while let Some(address) = search.next(&self.addresses) {
            match self
                .http
                .send(&address, &self.authorized(&address, request))
                .await
            {
                Ok(reply) if reply.status == StatusCode::SERVICE_UNAVAILABLE => {
                    // An error with a code is final. Another coordinator would say the same.
                    if refusal(reply.status, &reply.body).code().is_some() {
                        return Ok(reply);
                    }
                    electing |= reply.headers.contains_key(routes::HEADER_LEADER);
                    search.failed(address, said(&reply), leader_named(&reply));
                }
                Ok(reply) => return Ok(reply),
                Err(error @ HttpError::Connect { .. }) => {
                    search.failed(address, error.to_string(), None)
                }
                // The request may have been executed, so do not retry it.
                Err(error) => return Err(NoLeader::Unreachable(error.to_string())),
            }
        }

        let reasons = search.reasons();
        Err(if electing {
            NoLeader::Election(reasons)
        } else {
            NoLeader::Unreachable(reasons)
        })
    }

    /// Starts a backup of the metadata. Any coordinator may respond, not only the leader.
    pub async fn backup(&self) -> Result<Backup, AdminError> {
        let request = self.request(&endpoints::BACKUP.route, "");
        let mut reasons = Vec::new();
        for address in &self.addresses {
            match self
                .http
                .download(address, &self.authorized(address, &request))
                .await
            {
                Ok(download) if download.status.is_success() => return Ok(Backup(download)),
                Ok(download) => {
                    let status = download.status;
                    let refusal = refusal(status, &download.text(4096).await);
                    if status != StatusCode::SERVICE_UNAVAILABLE {
                        return Err(refusal);
                    }
                    reasons.push(refusal.to_string());
                }
                Err(error) => reasons.push(error.to_string()),
            }
        }

        Err(AdminError::Unavailable(reasons.join("; ")))
    }

    /// Returns a request without a body. `query` is percent-encoded.
    fn request(&self, route: &Route, query: &str) -> HttpRequest {
        let separator = if query.is_empty() { "" } else { "?" };
        let target = format!("{}{separator}{query}", route.path);
        HttpRequest::new(route.method.clone(), target).timeout(route.timeout)
    }

    /// Adds the token, or a signature that covers the body.
    fn authorized(&self, address: &str, request: &HttpRequest) -> HttpRequest {
        let mut request = request.clone();
        let Some(key) = &self.key else {
            return request.header("authorization", format!("Bearer {}", self.token));
        };
        // Signature Version 4 needs its own canonical encoding of the query, with `%20` for a
        // space.
        request.target = request.target.replace('+', "%20");
        let (path, query) = request
            .target
            .split_once('?')
            .unwrap_or((&request.target, ""));
        let pairs = raw_assignments(query).map(|(name, value)| {
            let value: Vec<u8> = percent_encoding::percent_decode_str(value).collect();
            format!(
                "{name}={}",
                percent_encoding::percent_encode(&value, ENCODED)
            )
        });
        let hash = domain::ChunkId::of(&request.body).to_hex();
        let host = crate::s3::host_of(address);
        let unsigned = Unsigned {
            method: request.method.as_str(),
            host,
            path,
            query: &pairs.collect::<Vec<_>>(),
            headers: &[],
            payload: Some(&hash),
        };
        let now_ms = self.http.wall_ms();
        let date = stamp(now_ms);
        let mut signed = vec![
            ("x-amz-content-sha256", hash.as_bytes()),
            ("x-amz-date", date.as_bytes()),
        ];
        let token = self.session_token.as_ref();
        signed.extend(token.map(|token| (crate::s3::SESSION_TOKEN, token.as_bytes())));
        let authorization = key.authorize(&unsigned, &signed, now_ms);
        if let Some(token) = token {
            request = request.header(crate::s3::SESSION_TOKEN, token);
        }
        request
            .header("host", host)
            .header("x-amz-content-sha256", hash)
            .header("x-amz-date", date)
            .header("authorization", authorization)
    }
}

/// A backup of the metadata that is being downloaded.
pub struct Backup(Download);

impl Backup {
    /// Returns the next bytes of the backup, or `None` at the end. The caller must check that the
    /// backup ends with its trailer record, because it is incomplete otherwise.
    pub async fn next(&mut self) -> Result<Option<Bytes>, AdminError> {
        let piece = self.0.next().await;
        piece.map_err(|error| AdminError::Unavailable(error.to_string()))
    }
}

fn body_of(reply: Reply) -> Result<Bytes, AdminError> {
    if reply.status.is_success() {
        Ok(reply.body)
    } else {
        Err(refusal(reply.status, &reply.body))
    }
}

fn decode<T: DeserializeOwned>(route: &Route, json: &[u8]) -> Result<T, AdminError> {
    serde_json::from_slice(json).map_err(|error| {
        AdminError::Unavailable(format!("invalid response to {}: {error}", route.path))
    })
}

/// Returns the error message of a response.
fn said(reply: &Reply) -> String {
    refusal(reply.status, &reply.body).to_string()
}

/// Returns whether the response to an admin request is an XML error of the S3 API. The gateway then
/// has no admin token, and may need no authentication, so the caller tries again without its access
/// key.
fn is_refused_by_s3(reply: &Reply) -> bool {
    !reply.status.is_success() && reply.body.trim_ascii_start().starts_with(b"<?xml")
}

fn refusal_code(reply: &Reply) -> Option<AdminCode> {
    serde_json::from_slice::<Failure>(&reply.body).ok()?.code
}

/// Converts a response to an error.
fn refusal(status: StatusCode, body: &[u8]) -> AdminError {
    let mut json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let said = json["error"].as_str().map(str::to_string);
    // An unknown code from a later release is ignored, so the error is classified by its status
    // alone.
    let code = json
        .get_mut("code")
        .and_then(|code| serde_json::from_value(code.take()).ok());
    let text = || {
        String::from_utf8_lossy(&body[..body.len().min(300)])
            .trim()
            .replace('\n', " ")
    };

    let said = said.unwrap_or_else(text);
    let error = match status {
        StatusCode::NOT_FOUND => AdminError::NotFound(said),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AdminError::Refused(said),
        StatusCode::CONFLICT => AdminError::Conflict(said),
        status if status.is_client_error() => AdminError::Invalid(said),
        _ => AdminError::Unavailable(said),
    };
    match code {
        // The server's advice is meant for people who write their own HTTP requests. Replace it
        // with advice for users of the commands.
        Some(AdminCode::WrongToken) => AdminError::Refused(WRONG_TOKEN.into()),
        Some(code) => AdminError::Coded(code, error.to_string()),
        None => error,
    }
}

fn escape(bytes: &[u8]) -> String {
    percent_encoding::percent_encode(bytes, percent_encoding::NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use admin_api::keys::UrlKeyInfo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::TcpConnector;
    use crate::native::tests::Epoch;

    /// Responds to one request after the other, each on its own connection.
    async fn respond(listener: TcpListener, responses: Vec<String>) {
        for response in responses {
            let (mut connection, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(connection.read_u8().await.unwrap());
            }
            connection.write_all(response.as_bytes()).await.unwrap();
        }
    }

    fn response(status: &str, header: &str, body: &str) -> String {
        let length = body.len();
        format!(
            "HTTP/1.1 {status}\r\n{header}content-length: {length}\r\nconnection: \
            close\r\n\r\n{body}"
        )
    }

    #[test]
    fn only_the_field_decides_the_code_of_an_error() {
        use admin_api::AdminCode::{StripesTooWide, WrongSignature};

        #[rustfmt::skip]
        let cases = [
            (409, "in other words", Some("stripes-too-wide"), Some(StripesTooWide)),
            (409, "in other words", Some("of-a-later-release"), None),
            (409, "5 data nodes, and 2 stripes have 6 shards", None, None),
            (401, "in other words", Some("wrong-signature"), Some(WrongSignature)),
        ];
        for (status, message, code, expected) in cases {
            let status = StatusCode::from_u16(status).unwrap();
            let body = serde_json::json!({ "error": message, "code": code }).to_string();
            let error = refusal(status, body.as_bytes());
            assert_eq!(error.code(), expected, "{status}: {body}");
            assert_eq!(
                error.kind(),
                refusal(status, b"").kind(),
                "{status}: {body}"
            );
            assert_eq!(error.to_string(), message);
        }
    }

    #[test]
    fn wrong_token_gets_the_advice_for_commands() {
        let body = br#"{ "error": "in other words", "code": "wrong-token" }"#;
        let error = refusal(StatusCode::UNAUTHORIZED, body);
        assert_eq!(error, AdminError::Refused(WRONG_TOKEN.into()));
    }

    async fn keys_from(responses: Vec<String>) -> Result<Vec<UrlKeyInfo>, AdminError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(respond(listener, responses));
        let admin = HttpAdmin::new(
            Http::new(Arc::new(TcpConnector), Arc::new(Epoch), None),
            vec![address],
            "token",
        );
        let keys = admin.fetch(&endpoints::URL_KEYS).await;
        server.await.unwrap();
        Ok(keys?.kids)
    }

    #[tokio::test]
    async fn request_waits_for_the_end_of_an_election() {
        let electing = response("503 Service Unavailable", "x-coord-leader: \r\n", "{}");
        let keys = keys_from(vec![
            electing.clone(),
            electing,
            response("200 OK", "", r#"{"kids":[]}"#),
        ]);
        assert_eq!(keys.await.unwrap().len(), 0);
    }

    #[tokio::test]
    async fn unknown_path_is_not_mistaken_for_a_wrong_token() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let no_token = r#"{"error":"send a token","code":"wrong-token"}"#;
        let responses = vec![
            response("404 Not Found", "", "<?xml?><Error/>"),
            response("401 Unauthorized", "", no_token),
        ];
        let server = tokio::spawn(respond(listener, responses));
        let http = Http::new(Arc::new(TcpConnector), Arc::new(Epoch), None);
        let key = AccessKey {
            id: "id".into(),
            secret: "secret".into(),
            region: "us-east-1".into(),
        };
        let admin = HttpAdmin::with_key(http, vec![address], key);
        let result = admin.fetch(&endpoints::URL_KEYS).await;
        server.await.unwrap();
        assert!(matches!(result, Err(AdminError::NotFound(_))));
    }

    #[tokio::test]
    async fn other_errors_are_reported_at_once() {
        let full = response("503 Service Unavailable", "", r#"{"error":"no room"}"#);
        let error = keys_from(vec![full]).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            AdminError::Unavailable("no room".into()).to_string()
        );
    }
}
