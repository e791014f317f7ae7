//! Access to the admin API over HTTP.

use std::time::Duration;

use ::http::StatusCode;
use api::admin::{Admin, ClusterStatus, CoordChange, CoordInfo, MetaInfo, NodeAdmin, NodeInfo};
use api::bucket_policy::{BucketAdmin, PolicyJson};
use api::endpoints::requests::*;
use api::endpoints::{self, Endpoint, Route};
use api::insight::{Events, Heartbeat, Insight, ObjectRecord, RoleInfo};
use api::keys::{AccessKeyInfo, KeyAdmin, NewAccessKey, Rotation, UrlKeyInfo};
use api::repair::{DataReport, GcReport, RepairAdmin, RepairChange, RepairPlan, RepairRun, WhatIf};
use api::usage::{BucketLimit, UsageQuery, UsageReport};
use api::{AdminError, routes};
use async_trait::async_trait;
use domain::BucketName;
use domain::policy::BucketPolicy;
use domain::record::ObjectName;
use domain::registry::NodeLabels;
use domain::usage::Quota;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ask::{Ask, HttpError, Reply};
use crate::download::Download;
use crate::http::Http;
use crate::leader::{LeaderSearch, leader_named};

/// Number of searches for the leader during an election, which takes about two seconds.
const ROUNDS: u32 = 50;

/// Time between two searches for the leader.
const BETWEEN_ROUNDS: Duration = Duration::from_millis(100);

/// Why no leader responded. The request was not carried out, or its outcome is unknown.
enum NoLeader {
    /// A coordinator reports that it does not lead. The request was not carried out.
    Election(String),
    /// No coordinator can be reached, or one did not respond in time.
    Unreachable(String),
}

/// A client for the admin API of one or more coordinators.
#[derive(Clone)]
pub struct HttpAdmin {
    http: Http,
    addresses: Vec<String>,
    token: String,
}

impl HttpAdmin {
    /// Returns a client for `addresses` (`host:port`) that uses the admin token `token`.
    pub fn new(http: Http, addresses: Vec<String>, token: impl Into<String>) -> Self {
        Self {
            http,
            addresses,
            token: token.into(),
        }
    }

    /// Calls an endpoint at the leader. During an election, waits for its end.
    pub async fn call<Q: Serialize, B: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        query: &Q,
        body: &B,
    ) -> Result<R, AdminError> {
        let query = serde_urlencoded::to_string(query).expect("queries are flat");
        let mut ask = request(&endpoint.route, &query);
        if !endpoint.route.example.is_empty() {
            ask = ask.body(serde_json::to_vec(body).expect("bodies are JSON"));
        }
        self.ask(ask).await
    }

    /// Calls an endpoint that has neither a query nor a body.
    pub async fn fetch<R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Nothing, Nothing, R>,
    ) -> Result<R, AdminError> {
        self.call(endpoint, NOTHING, NOTHING).await
    }

    async fn ask<T: DeserializeOwned>(&self, ask: Ask) -> Result<T, AdminError> {
        let ask = self.signed(ask);
        let mut rounds = 1;
        loop {
            match self.find_leader(&ask).await {
                Err(NoLeader::Election(_)) if rounds < ROUNDS => {
                    rounds += 1;
                    tokio::time::sleep(BETWEEN_ROUNDS).await;
                }
                Err(NoLeader::Election(reason) | NoLeader::Unreachable(reason)) => {
                    return Err(AdminError::Unavailable(reason));
                }
                Ok((address, reply)) => return read(&address, &reply),
            }
        }
    }

    /// Sends a request to one coordinator after the other until one responds as the leader. Tries
    /// the one that a response names first.
    async fn find_leader(&self, ask: &Ask) -> Result<(String, Reply), NoLeader> {
        let mut search = LeaderSearch::default();
        let mut electing = false;
        while let Some(address) = search.next(&self.addresses) {
            match self.http.send(&address, ask).await {
                Ok(reply) if reply.status == StatusCode::SERVICE_UNAVAILABLE => {
                    electing |= reply.headers.contains_key(routes::HEADER_LEADER);
                    search.failed(address, said(&reply), leader_named(&reply));
                }
                Ok(reply) => return Ok((address, reply)),
                Err(error @ HttpError::Connect { .. }) => {
                    search.failed(address, error.to_string(), None)
                }
                // The request may have been carried out, so do not retry it.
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

    /// Sends a request whose response is read piece by piece. Any coordinator may respond, not only
    /// the leader.
    pub(crate) async fn download(&self, ask: Ask) -> Result<Download, AdminError> {
        let ask = self.signed(ask);
        let mut reasons = Vec::new();
        for address in &self.addresses {
            match self.http.download(address, &ask).await {
                Ok(download) if download.status.is_success() => return Ok(download),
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

    fn signed(&self, ask: Ask) -> Ask {
        ask.header("authorization", format!("Bearer {}", self.token))
    }
}

/// The query or body of an endpoint that has none.
pub(crate) const NOTHING: &Nothing = &Nothing {};

/// Returns a request without a body. `query` is percent-encoded.
pub(crate) fn request(route: &Route, query: &str) -> Ask {
    let separator = if query.is_empty() { "" } else { "?" };
    let target = format!("{}{separator}{query}", route.path);
    Ask::new(route.method.clone(), target).timeout(route.timeout)
}

/// Returns the error message of a response.
fn said(reply: &Reply) -> String {
    refusal(reply.status, &reply.body).to_string()
}

fn read<T: DeserializeOwned>(address: &str, reply: &Reply) -> Result<T, AdminError> {
    if reply.status.is_success() {
        serde_json::from_slice(&reply.body).map_err(|error| {
            AdminError::Unavailable(format!("invalid response from {address}: {error}"))
        })
    } else {
        Err(refusal(reply.status, &reply.body))
    }
}

/// Converts a response to an error.
fn refusal(status: StatusCode, body: &[u8]) -> AdminError {
    let json = serde_json::from_slice::<serde_json::Value>(body).ok();
    let said = json.and_then(|json| json["error"].as_str().map(str::to_string));
    let text = || {
        String::from_utf8_lossy(&body[..body.len().min(300)])
            .trim()
            .replace('\n', " ")
    };

    let said = said.unwrap_or_else(text);
    match status {
        StatusCode::NOT_FOUND => AdminError::NotFound(said),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AdminError::Refused(said),
        StatusCode::CONFLICT => AdminError::Conflict(said),
        status if status.is_client_error() => AdminError::Invalid(said),
        _ => AdminError::Unavailable(said),
    }
}

#[async_trait]
impl Admin for HttpAdmin {
    async fn status(&self) -> Result<ClusterStatus, AdminError> {
        self.fetch(&endpoints::STATUS).await
    }

    async fn meta_info(&self) -> Result<MetaInfo, AdminError> {
        Ok(self.fetch(&endpoints::META_INFO).await?.info)
    }

    async fn role(&self) -> Result<RoleInfo, AdminError> {
        self.fetch(&endpoints::ROLE).await
    }

    /// Returns the leader's list. If there is no leader, returns the list of any coordinator.
    async fn coordinators(&self) -> Result<Vec<CoordInfo>, AdminError> {
        let ask = self.signed(request(&endpoints::MEMBERS.route, ""));
        match self.find_leader(&ask).await {
            Ok((address, reply)) => read(&address, &reply),
            Err(NoLeader::Election(_) | NoLeader::Unreachable(_)) => {
                self.call(
                    &endpoints::MEMBERS,
                    &Here {
                        here: Some("1".into()),
                    },
                    NOTHING,
                )
                .await
            }
        }
    }

    async fn change_coordinators(
        &self,
        change: &CoordChange,
    ) -> Result<Vec<CoordInfo>, AdminError> {
        self.call(&endpoints::CHANGE_MEMBERS, NOTHING, change).await
    }
}

#[async_trait]
impl NodeAdmin for HttpAdmin {
    async fn add_node(&self, addr: &str) -> Result<NodeInfo, AdminError> {
        let added = self
            .call(&endpoints::ADD_NODE, NOTHING, &node(addr))
            .await?;
        Ok(added.node)
    }

    async fn remove_node(&self, addr: &str) -> Result<(), AdminError> {
        self.call(&endpoints::REMOVE_NODE, &node(addr), NOTHING)
            .await?;
        Ok(())
    }

    async fn replace_node(&self, addr: &str) -> Result<NodeInfo, AdminError> {
        self.call(&endpoints::REPLACE_NODE, NOTHING, &node(addr))
            .await
    }

    async fn label_node(&self, addr: &str, labels: &NodeLabels) -> Result<NodeInfo, AdminError> {
        self.call(&endpoints::LABEL_NODE, &node(addr), labels).await
    }

    async fn drain_node(&self, addr: &str, drain: bool) -> Result<NodeInfo, AdminError> {
        let addr = addr.into();
        self.call(&endpoints::DRAIN_NODE, NOTHING, &NodeDrain { addr, drain })
            .await
    }

    async fn move_node(&self, addr: &str, to: &str) -> Result<NodeInfo, AdminError> {
        let body = NodeMove {
            addr: addr.into(),
            to: to.into(),
        };
        self.call(&endpoints::MOVE_NODE, NOTHING, &body).await
    }
}

#[async_trait]
impl RepairAdmin for HttpAdmin {
    async fn plan_repairs(&self, what_if: &WhatIf) -> Result<RepairPlan, AdminError> {
        self.call(&endpoints::PLAN_REPAIRS, NOTHING, &Some(what_if.clone()))
            .await
    }

    async fn change_repairs(&self, change: &RepairChange) -> Result<DataReport, AdminError> {
        self.call(&endpoints::CHANGE_REPAIRS, NOTHING, change).await
    }

    async fn run_repairs(&self, max: Option<u64>) -> Result<RepairRun, AdminError> {
        self.call(&endpoints::RUN_REPAIRS, &Most { max }, NOTHING)
            .await
    }

    async fn check_data(&self) -> Result<DataReport, AdminError> {
        self.fetch(&endpoints::CHECK_DATA).await
    }

    async fn collect_garbage(&self) -> Result<GcReport, AdminError> {
        self.fetch(&endpoints::COLLECT_GARBAGE).await
    }

    async fn lose_node(&self, addr: &str, force: bool) -> Result<(), AdminError> {
        let addr = addr.into();
        self.call(&endpoints::LOSE_NODE, NOTHING, &NodeLoss { addr, force })
            .await?;
        Ok(())
    }
}

#[async_trait]
impl Insight for HttpAdmin {
    async fn heartbeat(&self) -> Result<Heartbeat, AdminError> {
        self.fetch(&endpoints::HEARTBEAT).await
    }

    async fn events(&self, after: Option<u64>, limit: u64) -> Result<Events, AdminError> {
        let limit = Some(limit);
        self.call(&endpoints::EVENTS, &EventPage { after, limit }, NOTHING)
            .await
    }

    async fn inspect(&self, name: &ObjectName) -> Result<ObjectRecord, AdminError> {
        let bucket = escape(name.bucket.as_str().as_bytes());
        let query = format!("bucket={bucket}&key={}", escape(name.key.as_bytes()));
        self.ask(request(&endpoints::OBJECT.route, &query)).await
    }
}

#[async_trait]
impl BucketAdmin for HttpAdmin {
    async fn bucket_policy(&self, bucket: &BucketName) -> Result<BucketPolicy, AdminError> {
        let bucket = bucket.as_str().into();
        let found = self
            .call(&endpoints::BUCKET_POLICY, &WhichBucket { bucket }, NOTHING)
            .await?;
        found.policy().map_err(AdminError::Unavailable)
    }

    async fn set_bucket_policy(
        &self,
        bucket: &BucketName,
        policy: &BucketPolicy,
    ) -> Result<(), AdminError> {
        let bucket = bucket.as_str().into();
        let json = PolicyJson::from(*policy);
        self.call(
            &endpoints::SET_BUCKET_POLICY,
            &WhichBucket { bucket },
            &json,
        )
        .await?;
        Ok(())
    }

    async fn rewrite(
        &self,
        bucket: &BucketName,
        switch: Option<bool>,
    ) -> Result<api::bucket_policy::RewriteReport, AdminError> {
        let endpoint = match switch {
            None => &endpoints::REWRITE,
            Some(true) => &endpoints::START_REWRITE,
            Some(false) => &endpoints::STOP_REWRITE,
        };
        let bucket = bucket.as_str().into();
        self.call(endpoint, &WhichBucket { bucket }, NOTHING).await
    }

    async fn history(
        &self,
        bucket: &BucketName,
        change: Option<&api::history::HistoryChange>,
    ) -> Result<api::history::HistoryReport, AdminError> {
        let which = &WhichBucket {
            bucket: bucket.as_str().into(),
        };
        match change {
            None => self.call(&endpoints::HISTORY, which, NOTHING).await,
            Some(change) => self.call(&endpoints::CHANGE_HISTORY, which, change).await,
        }
    }

    async fn usage(&self, query: &UsageQuery) -> Result<UsageReport, AdminError> {
        self.call(&endpoints::USAGE, query, NOTHING).await
    }

    async fn set_quota(&self, bucket: &BucketName, quota: Quota) -> Result<(), AdminError> {
        let bucket = bucket.as_str().into();
        self.call(
            &endpoints::SET_QUOTA,
            &WhichBucket { bucket },
            &quota.into(),
        )
        .await
        .map(drop)
    }

    async fn set_bucket_limit(&self, bucket_limit: u64) -> Result<(), AdminError> {
        self.call(
            &endpoints::SET_BUCKET_LIMIT,
            NOTHING,
            &BucketLimit { bucket_limit },
        )
        .await
        .map(drop)
    }
}

#[async_trait]
impl KeyAdmin for HttpAdmin {
    async fn list_url_keys(&self) -> Result<Vec<UrlKeyInfo>, AdminError> {
        Ok(self.fetch(&endpoints::URL_KEYS).await?.kids)
    }

    async fn rotate_url_key(&self, rotation: &Rotation) -> Result<Vec<UrlKeyInfo>, AdminError> {
        let changed = self
            .call(&endpoints::ROTATE_URL_KEY, NOTHING, rotation)
            .await?;
        Ok(changed.keys)
    }

    async fn remove_url_key(&self, kid: &str) -> Result<Vec<UrlKeyInfo>, AdminError> {
        let which = WhichUrlKey { kid: kid.into() };
        let changed = self
            .call(&endpoints::REMOVE_URL_KEY, &which, NOTHING)
            .await?;
        Ok(changed.keys)
    }

    async fn access_keys(&self) -> Result<Vec<AccessKeyInfo>, AdminError> {
        self.fetch(&endpoints::ACCESS_KEYS).await
    }

    async fn put_access_key(&self, key: &NewAccessKey) -> Result<Vec<AccessKeyInfo>, AdminError> {
        self.call(&endpoints::PUT_ACCESS_KEY, NOTHING, key).await
    }

    async fn enable_access_key(
        &self,
        id: &str,
        enabled: bool,
    ) -> Result<Vec<AccessKeyInfo>, AdminError> {
        let id = id.into();
        self.call(
            &endpoints::SWITCH_ACCESS_KEY,
            &AccessKeySwitch { id, enabled },
            NOTHING,
        )
        .await
    }

    async fn remove_access_key(&self, id: &str) -> Result<Vec<AccessKeyInfo>, AdminError> {
        let which = WhichAccessKey { id: id.into() };
        self.call(&endpoints::REMOVE_ACCESS_KEY, &which, NOTHING)
            .await
    }
}

fn node(addr: &str) -> WhichNode {
    WhichNode { addr: addr.into() }
}

fn escape(bytes: &[u8]) -> String {
    percent_encoding::percent_encode(bytes, percent_encoding::NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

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

    async fn keys_from(responses: Vec<String>) -> Result<Vec<UrlKeyInfo>, AdminError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(respond(listener, responses));
        let admin = HttpAdmin::new(
            Http::new(Arc::new(TcpConnector), Arc::new(Epoch), None),
            vec![address],
            "token",
        );
        let keys = admin.list_url_keys().await;
        server.await.unwrap();
        keys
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
    async fn other_errors_are_reported_at_once() {
        let full = response("503 Service Unavailable", "", r#"{"error":"no room"}"#);
        let error = keys_from(vec![full]).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            AdminError::Unavailable("no room".into()).to_string()
        );
    }
}
