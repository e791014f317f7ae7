//! Sends each path and method to every listener, with each kind of wrong or missing credentials.
//!
//! The paths come from the route tables of the three processes, and from a list of paths that such
//! systems often leave open. The test fails if a listener responds with anything but a refusal,
//! whether or not the path is in a table. Afterwards the metadata, the Raft group and the chunk
//! files must be unchanged.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use admin_api::endpoints::{META_INFO, STATUS, URL_KEYS};
use anyhow::{Context, Result, ensure};
use api::routes;
use bootstrap::{Process, Secret, SystemClock, peer_layer};
use bytes::Bytes;
use client::{Http, HttpAdmin, HttpRequest, TcpConnector};
use coord::http::ROUTES;
use domain::peer_auth::Signed;
use domain::{ChunkId, Crc32c, codec};
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::report::number;
use harness::{ADMIN_TOKEN, CLUSTER_SECRET, RoleCluster, Scale, Shape, USUAL, free_port, scenario};
use http::{HeaderMap, Method};
use platform::Clock;
use serde::Serialize;

use crate::files::chunks;
use crate::hostile_input::wire::{Then, exchange, request};

const METHODS: [&str; 8] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE",
];

/// Paths that other programs serve and kvfs does not.
const LIKELY: [&str; 23] = [
    "/",
    "/debug",
    "/debug/pprof/",
    "/v1",
    "/v1/",
    "/v1/admin",
    "/v1/admin/",
    "/v1/admin/wal",
    "/v1/admin/gc",
    "/v1/admin/meta",
    "/v1/coord",
    "/v1/coord/",
    "/v1/coord/wal",
    "/v1/coord/commit",
    "/v1/coord/apply-wal",
    "/v1/coord/admin/",
    "/v1/coord/admin/meta/snapshot",
    "/v1/election/vote",
    "/v1/o/",
    "//v1/coord/rpc",
    "/v1/coord/healthz/../rpc",
    "/healthz/../chunks",
    "/node/",
];

/// Paths without authentication. The page of the console is empty until somebody signs in.
const OPEN: [&str; 5] = [
    "/healthz",
    "/readyz",
    "/v1/coord/healthz",
    "/metrics",
    "/ui/",
];

/// The body of an unauthenticated request.
const BODY: &[u8] = br#"{"action":"remove","node":1}"#;

/// The body for which a replayed signature was made. It has the same length as [`BODY`].
const SIGNED_BODY: &[u8] = br#"{"action":"nothing","node":1"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Credentials {
    None,
    WrongToken,
    WrongSignature,
    OtherSecret,
    Expired,
    /// A valid signature for another body or, if the request has no body, for another path.
    Replayed,
}

const ALL: [Credentials; 6] = [
    Credentials::None,
    Credentials::WrongToken,
    Credentials::WrongSignature,
    Credentials::OtherSecret,
    Credentials::Expired,
    Credentials::Replayed,
];

#[test]
fn every_route_refuses_wrong_credentials() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn every_route_refuses_wrong_credentials_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let group = RoleCluster::of(Shape { edges: 1, ..USUAL })
        .start(home.path())
        .await?;
    let headers = HeaderMap::new();
    let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(
        b"what strangers must not touch",
    ))]);
    group.natives[0]
        .put("strangers", b"kept", None, headers, body)
        .await?;
    let (hosting, _node) = hosting_edge(home.path()).await?;
    let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), None);
    let hosted = HttpAdmin::new(http, vec![hosting.address.clone()], ADMIN_TOKEN);
    let before = (
        picture(&group.admin()).await?,
        picture(&hosted).await?,
        all_chunks(home.path())?,
    );
    ensure!(
        before.2.iter().any(|held| !held.is_empty()),
        "no node has a chunk"
    );

    let mut doors = vec![
        ("the hosting gateway", &hosting.address),
        ("a gateway", &group.edges[0].address),
    ];
    let few = if scale.is_small() { 1 } else { 3 };
    doors.extend(
        group
            .coord_addrs
            .iter()
            .take(few)
            .map(|address| ("a coordinator", address)),
    );
    doors.extend(
        group
            .node_addrs
            .iter()
            .take(few)
            .map(|address| ("a data node", address)),
    );
    let paths = paths();
    for (door, address) in &doors {
        let asked = knock(address, &paths)
            .await
            .with_context(|| format!("{door} at {address}"))?;
        number(&format!("refused by {door}"), asked);
    }

    messages(&group)
        .await
        .context("messages between coordinators")?;
    let after = (
        picture(&group.admin()).await?,
        picture(&hosted).await?,
        all_chunks(home.path())?,
    );
    ensure!(
        before == after,
        "strangers changed something:\n{before:?}\n{after:?}"
    );
    Ok(())
}

/// Starts a gateway that hosts its coordinator, and a data node for it.
async fn hosting_edge(dir: &Path) -> Result<(Process, Process)> {
    let addr = format!("127.0.0.1:{}", free_port()?);
    let secrets = [
        ("KVFS_CLUSTER_SECRET", CLUSTER_SECRET),
        ("KVFS_ADMIN_TOKEN", ADMIN_TOKEN),
    ];
    let node = [
        ("DN_ID", "own"),
        ("DN_ADDR", &*addr),
        ("DN_DATA_DIR", "dn-own"),
        ("DN_RESERVE_BYTES", "0"),
    ];
    let node = harness::start(dir, "dn-own", &["dn"], &[&secrets[..], &node].concat()).await?;
    let edge = [
        ("EDGE_ADDR", "127.0.0.1:0"),
        ("EDGE_DNS", &*addr),
        ("EDGE_REPLICAS", "1"),
        ("EDGE_DATA_DIR", "hosted"),
        ("EDGE_URLKEY_SECRET", harness::URL_SECRET),
    ];
    let edge = harness::start(dir, "hosting", &["edge"], &[&secrets[..], &edge].concat()).await?;
    Ok((edge, node))
}

/// Returns the paths of all route tables, and those in [`LIKELY`].
fn paths() -> BTreeSet<String> {
    let node = dn::http::ENDPOINTS.iter().map(|endpoint| endpoint.path);
    let coordinator = admin_api::endpoints::ALL
        .iter()
        .map(|route| route.path)
        .chain(ROUTES);
    let edge = edge::ROUTES.iter().map(|(path, _)| *path);
    let id = ChunkId::of(b"a chunk that nobody holds").to_hex();
    let all = node
        .chain(coordinator)
        .chain(edge)
        .chain(LIKELY)
        .chain(OPEN);
    all.map(|path| {
        path.replace("{id}", &id)
            .replace("{bucket}", "strangers")
            .replace("{key}", "kept")
    })
    .collect()
}

/// Sends each path and method to `address`, with each kind of wrong credentials. Returns the number
/// of requests.
async fn knock(address: &str, paths: &BTreeSet<String>) -> Result<usize> {
    let each = paths
        .iter()
        .flat_map(|path| METHODS.map(|method| (path, method)));
    let each = each.flat_map(|(path, method)| ALL.map(|with| (path, method, with)));
    let asking = stream::iter(each).map(|(path, method, with)| async move {
        let response = exchange(address, &send_request(method, path, with)?, Then::Waits).await?;
        // S3 refuses requests that it does not understand before it looks for a signature.
        let is_s3 = !path.starts_with("/v1/") && matches!(response.status, 400 | 501);
        let refused = matches!(response.status, 401 | 403 | 404 | 405) || is_s3;
        let open = OPEN.contains(&path.as_str()) && matches!(method, "GET" | "HEAD");
        // If the signature is for other bytes, a data node reports that the body does not match the
        // chunk.
        let mismatch = method == "PUT" && with == Credentials::Replayed && response.status == 400;
        ensure!(
            refused || open || mismatch,
            "{method} {path} with {with:?} gets a response: {}",
            response.text
        );
        Ok::<_, anyhow::Error>(())
    });

    let done: Vec<()> = asking.buffer_unordered(8).try_collect().await?;
    Ok(done.len())
}

/// Returns the bytes of a request with these credentials.
fn send_request(method: &str, path: &str, with: Credentials) -> Result<Vec<u8>> {
    let body = if matches!(method, "POST" | "PUT") {
        BODY
    } else {
        b""
    };

    let replayed = if body.is_empty() { body } else { SIGNED_BODY };
    let length = if body.is_empty() {
        String::new()
    } else {
        body.len().to_string()
    };

    let crc = match (body.is_empty(), with) {
        (true, _) => String::new(),
        (false, Credentials::Replayed) => Crc32c::of(replayed).to_string(),
        (false, _) => Crc32c::of(body).to_string(),
    };

    let now = SystemClock::new().wall_ms();
    let (secret, time_ms, target) = match with {
        Credentials::OtherSecret => ("the secret of quite another cluster", now, path),
        Credentials::Expired => (
            CLUSTER_SECRET,
            now - 2 * domain::peer_auth::MAX_SKEW_MS,
            path,
        ),
        Credentials::Replayed if body.is_empty() => (CLUSTER_SECRET, now, "/another/path"),
        _ => (CLUSTER_SECRET, now, path),
    };

    let mut headers: Vec<(&str, String)> = Vec::new();
    if !body.is_empty() {
        headers.extend([
            ("content-length", length.clone()),
            (routes::HEADER_CRC, crc.clone()),
        ]);
    }

    match with {
        Credentials::None => {}
        Credentials::WrongToken => headers.push((
            "authorization",
            "Bearer not the admin token, yet as long".into(),
        )),
        Credentials::WrongSignature => {
            headers.extend([
                (routes::HEADER_TIME, now.to_string()),
                (routes::HEADER_AUTH, "0".repeat(64)),
            ]);
        }
        Credentials::OtherSecret | Credentials::Expired | Credentials::Replayed => {
            let what = Signed {
                method,
                target,
                time_ms,
                length: &length,
                crc: &crc,
            };
            headers.extend(peer_layer::signed_headers(
                &Secret::new(secret).context("a secret")?,
                &what,
            ));
        }
    }

    let headers: Vec<_> = headers
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    Ok(request(&format!("{method} {path}"), &headers, body))
}

/// Returns everything that must not change: rows, keys, members, leader and term.
async fn picture(admin: &HttpAdmin) -> Result<String> {
    let info = admin.fetch(&META_INFO).await?.info;
    let status = admin.fetch(&STATUS).await?;
    let members = admin.coordinators().await?;
    let members: Vec<_> = members
        .iter()
        .map(|one| (one.node, &one.addr, one.voter, one.leader))
        .collect();
    let keys = admin.fetch(&URL_KEYS).await?.kids;
    let rows = (
        info.buckets,
        info.objects,
        info.chunks,
        info.nodes,
        info.url_keys,
    );
    Ok(format!(
        "{rows:?} {members:?} {keys:?} {:?} term {}",
        status.hold_deletes, status.consensus.term
    ))
}

/// Returns the ids of all chunks in the nodes' directories below `dir`.
fn all_chunks(dir: &Path) -> Result<Vec<Vec<ChunkId>>> {
    let nodes = ["dn0", "dn1", "dn2", "dn-own"];
    nodes.iter().map(|node| chunks(&dir.join(node))).collect()
}

/// The messages of `consensus::wire`, as far as they are forged here.
#[derive(Serialize)]
enum Message {
    #[expect(dead_code, reason = "it holds the place of the first variant")]
    Who,
    Sit((u128, u64), u64),
    Member {
        key: (u128, u64),
        from: u64,
        to: u64,
        ask: Question,
    },
}

/// Requests between members, in the order of `consensus::wire::HttpRequest`.
#[derive(Clone, Serialize)]
enum Question {
    #[expect(dead_code, reason = "it holds the place of the first variant")]
    Append,
    /// Term, granted, node; no last entry; not a transfer of leadership.
    Vote((u64, bool, u64), Option<(u64, u64)>, bool),
    #[expect(dead_code, reason = "it holds the place of the third variant")]
    PreVote,
    #[expect(dead_code, reason = "it holds the place of the fourth variant")]
    TransferLeader,
    #[expect(dead_code, reason = "it holds the place of the fifth variant")]
    RolledBack,
    #[expect(dead_code, reason = "it holds the place of the sixth variant")]
    ReadIndex,
    #[expect(dead_code, reason = "it holds the place of the seventh variant")]
    Snapshot,
    /// Without a hash to compare.
    Report(Option<()>),
}

/// Sends forged messages with a valid signature: messages for another cluster, for the metadata of
/// another restore, or for the wrong addressee or member of the group, and garbage.
async fn messages(group: &RoleCluster) -> Result<()> {
    let secret: Arc<[u8]> = CLUSTER_SECRET.as_bytes().into();
    let http = Http::new(
        Arc::new(TcpConnector),
        Arc::new(SystemClock::new()),
        Some(secret),
    );
    let cluster = u128::from_str_radix(&group.admin().fetch(&STATUS).await?.cluster_id, 16)?;
    let members = group.admin().coordinators().await?;
    let leader = members
        .iter()
        .find(|member| member.leader)
        .context("a leader")?;
    let other = members
        .iter()
        .find(|member| !member.leader)
        .context("there are others")?
        .node;
    let vote = Question::Vote(
        (1_000_000, false, other),
        Some((1_000_000, 1_000_000)),
        false,
    );
    let member = |cluster: u128, generation: u64, to: u64, request: &Question| {
        codec::encode(&Message::Member {
            key: (cluster, generation),
            from: other,
            to,
            ask: request.clone(),
        })
    };

    let send = async |body: Vec<u8>| -> Result<u8> {
        let reply = http
            .send(
                &leader.addr,
                &HttpRequest::new(Method::POST, routes::COORD_RAFT).body(body),
            )
            .await?;
        reply
            .body
            .get(1)
            .copied()
            .with_context(|| format!("{}: {}", reply.status, reply.text()))
    };

    // Check that a correct message is accepted. Otherwise, forgeries that are merely unreadable
    // would count as refused.
    let right = send(member(cluster, 1, leader.node, &Question::Report(None))).await?;
    ensure!(right == REPORT, "a right message gets the response {right}");
    #[rustfmt::skip]
    let forged = [
        ("another cluster", member(cluster ^ 1, 1, leader.node, &vote)),
        ("another generation", member(cluster, 2, leader.node, &vote)),
        ("a former generation", member(cluster, 0, leader.node, &vote)),
        ("another addressee", member(cluster, 1, other, &vote)),
        ("nobody", member(cluster, 1, u64::MAX, &vote)),
        ("another seat", codec::encode(&Message::Sit((cluster, 1), other))),
        ("another cluster's seat", codec::encode(&Message::Sit((cluster ^ 1, 1), leader.node))),
        ("nothing", Vec::new()),
        ("garbage", vec![0xff; 4096]),
        ("a message that is interrupted", member(cluster, 1, leader.node, &vote)[..12].to_vec()),
    ];
    number("forged messages between coordinators", forged.len());
    for (what, body) in forged {
        let received = send(body).await?;
        ensure!(
            received == REFUSED,
            "a message for {what} gets the response {received}"
        );
    }

    Ok(())
}

/// The variants of `consensus::wire::PeerResponse` that matter here.
const REFUSED: u8 = 8;
const REPORT: u8 = 9;
