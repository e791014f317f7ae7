//! A server that has missed a change of the keys does not respond from its old ones.

use admin_api::keys::{NewAccessKey, Rotation};
use api::key_change::KeyChange;
use client::NativeError;
use client::s3::S3Path;
use coord::Coordinator;
use http::{HeaderMap, Method};
use sim::cluster::{Cluster, on_one_thread};
use sim::configs::SERVER_BUCKET;
use sim::options::Options;
use sim::process_id::ProcessId::Server;
use simtest::server_client::ServerClient;
use tokio::io::AsyncWriteExt;

use crate::http_gateway::{head, read_status};
use crate::support::{MS, SECOND, pass};

const SECRET: &str = "the-first-secret-of-each-key";

#[test]
fn server_that_is_cut_off_from_the_leader_follows_each_change() {
    on_one_thread(async {
        let store = Store::start().await;
        store
            .cluster
            .network()
            .set_cut(Server(store.leader), Server(store.follower), true);
        store
            .coordinator()
            .remove_access_key("first")
            .await
            .unwrap();
        assert_eq!(store.status("first", SECRET, Method::GET).await, 403);
        assert_eq!(store.status("second", SECRET, Method::GET).await, 200);

        store.put_key("second", "another-secret-of-this-key").await;
        assert_eq!(store.status("second", SECRET, Method::GET).await, 403);
        store.put_key("second", SECRET).await;
        assert_eq!(store.status("second", SECRET, Method::GET).await, 200);
        store.put_key("third", SECRET).await;
        assert_eq!(store.status("third", SECRET, Method::GET).await, 200);
    })
}

#[test]
fn server_that_cannot_read_the_keys_does_not_deny_new_ones() {
    on_one_thread(async {
        let store = Store::start().await;
        store.put_url_key(1).await;
        assert_eq!(store.native_status(1, "PUT").await, 201);

        store.cut_off();
        store.put_key("third", SECRET).await;
        store.put_key("second", "another-secret-of-this-key").await;
        store.put_url_key(2).await;
        let statuses = async || {
            [
                store.status("third", SECRET, Method::GET).await,
                store
                    .status("second", "another-secret-of-this-key", Method::GET)
                    .await,
                store.native_status(2, "GET").await,
                store.status("invented", SECRET, Method::GET).await,
                store.native_status(3, "GET").await,
            ]
        };
        assert_eq!(statuses().await, [503; 5]);

        store.cluster.network().mend();
        pass(30 * SECOND).await;
        assert_eq!(statuses().await, [200, 200, 200, 403, 401]);
    })
}

#[test]
fn server_that_cannot_read_the_cors_rules_does_not_deny_a_preflight() {
    on_one_thread(async {
        let store = Store::start().await;
        let preflight = format!(
            "OPTIONS /{SERVER_BUCKET}/k HTTP/1.1\r\nhost: kvfs\r\norigin: https://example.org\r\n\
             access-control-request-method: GET\r\n\r\n"
        );
        assert_eq!(store.raw_status(&preflight).await, 403);
        store.cut_off();
        assert_eq!(store.raw_status(&preflight).await, 503);
    })
}

#[test]
fn paused_server_refuses_only_the_waiting_requests_of_a_removed_key() {
    on_one_thread(async {
        let store = Store::start().await;
        store.pause();
        store
            .coordinator()
            .remove_access_key("first")
            .await
            .unwrap();
        let (get, put, delete, other, ()) = tokio::join!(
            store.status("first", SECRET, Method::GET),
            store.status("first", SECRET, Method::PUT),
            store.status("first", SECRET, Method::DELETE),
            store.status("second", SECRET, Method::PUT),
            store.resume(),
        );
        assert_eq!([get, put, delete, other], [403, 403, 403, 200]);
    })
}

#[test]
fn server_that_is_cut_off_from_the_leader_applies_the_present_policies() {
    on_one_thread(async {
        let store = Store::start().await;
        let root = ServerClient::new(&store.cluster, store.leader);
        let service = || S3Path {
            bucket: "",
            key: b"",
            query: &[],
        };
        let iam = async |action: &str| {
            let form = format!("UserName=ann&Action={action}");
            root.s3()
                .send_request(Method::POST, service(), HeaderMap::new(), form)
                .await
                .unwrap();
        };
        iam("CreateUser").await;
        iam(&format!(
            "CreateAccessKey&KvfsAccessKeyId=ann&KvfsSecretAccessKey={SECRET}"
        ))
        .await;
        pass(SECOND).await;
        store
            .cluster
            .network()
            .set_cut(Server(store.leader), Server(store.follower), true);

        let policy = "UserPolicy&PolicyArn=arn:aws:iam::aws:policy/AmazonS3FullAccess";
        for (verb, expected) in [("Attach", 200), ("Detach", 403)] {
            iam(&format!("{verb}{policy}")).await;
            assert_eq!(store.status("ann", SECRET, Method::GET).await, expected);
        }
    })
}

#[test]
fn paused_server_refuses_a_removed_url_key() {
    on_one_thread(async {
        let store = Store::start().await;
        store.put_url_key(1).await;
        assert_eq!(store.native_status(1, "PUT").await, 201);

        store.pause();
        store.put_url_key(2).await;
        store.coordinator().remove_url_key("1").await.unwrap();
        let (get, put, new, ()) = tokio::join!(
            store.native_status(1, "GET"),
            store.native_status(1, "PUT"),
            store.native_status(2, "GET"),
            store.resume(),
        );
        assert_eq!([get, put, new], [401, 401, 200]);
    })
}

#[test]
fn paused_server_does_not_use_a_disabled_encryption_key() {
    on_one_thread(async {
        let store = Store::start().await;
        let client = ServerClient::new(&store.cluster, store.follower);
        let put = async || {
            let target = S3Path {
                bucket: SERVER_BUCKET,
                key: b"k",
                query: &[],
            };
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-server-side-encryption", "AES256".parse().unwrap());
            status_of(
                client
                    .s3()
                    .send_request(Method::PUT, target, headers, "secret")
                    .await,
            )
        };
        // The first put creates the key, which makes the server forget the bucket.
        for _ in 0..2 {
            assert_eq!(put().await, 200);
            pass(SECOND).await;
        }

        store.pause();
        let objects = store
            .cluster
            .handle(Server(store.leader))
            .unwrap()
            .objects()
            .unwrap();
        let name = "default".into();
        objects
            .change_keys(&KeyChange::Disable { name })
            .await
            .unwrap();
        let (get, put, ()) = tokio::join!(
            store.status("first", SECRET, Method::GET),
            put(),
            store.resume()
        );
        assert_eq!([get, put], [403, 403]);
    })
}

/// Three servers with the keys `first` and `second`, and the object `k`.
struct Store {
    cluster: Cluster,
    leader: usize,
    /// The server that gets the requests.
    follower: usize,
}

impl Store {
    async fn start() -> Self {
        let cluster = Cluster::start(Options::servers(1, 3)).await.unwrap();
        for nth in 0..3 {
            ServerClient::new(&cluster, nth)
                .until_serving()
                .await
                .unwrap();
        }
        let group = |nth| cluster.handle(Server(nth)).unwrap().group().unwrap();
        let leader = (0..3).find(|nth| group(*nth).leads_a_majority()).unwrap();
        let store = Self {
            cluster,
            leader,
            follower: (leader + 1) % 3,
        };

        store.put_key("first", SECRET).await;
        store.put_key("second", SECRET).await;
        pass(2 * SECOND).await;
        assert_eq!(store.status("first", SECRET, Method::PUT).await, 200);
        store
    }

    fn coordinator(&self) -> Coordinator {
        self.cluster
            .handle(Server(self.leader))
            .unwrap()
            .coordinator()
            .unwrap()
    }

    async fn put_key(&self, id: &str, secret: &str) {
        let key = NewAccessKey {
            id: id.into(),
            secret: secret.into(),
            user: "admin".into(),
        };
        self.coordinator().put_access_key(&key).await.unwrap();
    }

    async fn put_url_key(&self, kid: u8) {
        let rotation = Rotation {
            kid: kid.to_string(),
            secret_hex: format!("{kid:02x}").repeat(32),
            is_primary: Some(true),
        };
        self.coordinator().rotate_url_key(&rotation).await.unwrap();
    }

    /// Cuts the follower off from both other servers.
    fn cut_off(&self) {
        for other in (0..3).filter(|other| *other != self.follower) {
            let network = self.cluster.network();
            network.set_cut(Server(self.follower), Server(other), true);
        }
    }

    fn pause(&self) {
        self.cluster
            .network()
            .set_paused(Server(self.follower), true);
    }

    /// Continues once the requests wait at the port.
    async fn resume(&self) {
        pass(100 * MS).await;
        self.cluster
            .network()
            .set_paused(Server(self.follower), false);
    }

    async fn status(&self, id: &str, secret: &str, method: Method) -> u16 {
        let client = ServerClient::with_key(&self.cluster, self.follower, id, secret);
        status_of(client.send(method, b"k", "".into()).await)
    }

    async fn native_status(&self, kid: u8, method: &str) -> u16 {
        self.raw_status(&head(kid, method, "k", "content-length: 0\r\n"))
            .await
    }

    async fn raw_status(&self, head: &str) -> u16 {
        let address = Server(self.follower).address();
        let mut connection = self.cluster.connector().connect(&address).await.unwrap();
        connection.write_all(head.as_bytes()).await.unwrap();
        read_status(&mut connection).await.unwrap()
    }
}

/// Returns 200 for any success.
fn status_of<T>(response: Result<T, NativeError>) -> u16 {
    match response {
        Ok(_) => 200,
        Err(NativeError::Refused { status, .. }) => status.as_u16(),
        Err(error) => panic!("{error}"),
    }
}
