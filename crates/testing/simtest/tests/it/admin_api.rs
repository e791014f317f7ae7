//! Rules that hold for all admin endpoints of a server.

use admin_api::AdminError;
use admin_api::endpoints::{self, BUCKETS, PUT_ACCESS_KEY};
use futures_util::future::join_all;
use serde_json::json;
use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use simtest::server_client::ServerClient;

#[test]
fn each_endpoint_has_a_handler() {
    on_one_thread(async {
        let cluster = Cluster::start(Options::servers(1, 1)).await.unwrap();
        let client = ServerClient::new(&cluster, 0);
        client.until_serving().await.unwrap();
        for route in endpoints::ALL {
            if let Err(error) = client.admin().forward(route, "", "".into()).await {
                let text = error.to_string();
                let is_missing = text.contains("no such admin path") || text.contains("405");
                assert!(!is_missing, "{}: {text}", route.name);
            }
        }
    })
}

#[test]
fn a_busy_account_leaves_room_for_others() {
    on_one_thread(async {
        let cluster = Cluster::start(Options::servers(1, 3)).await.unwrap();
        let root = ServerClient::new(&cluster, 0);
        root.until_serving().await.unwrap();
        let mut tenants = Vec::new();
        for name in ["busy", "quiet"] {
            let secret = "a secret of a tenant";
            let key = json!({ "id": name, "secret": secret, "user": name });
            let key = serde_json::from_value(key).unwrap();
            root.admin().send(&PUT_ACCESS_KEY, &key).await.unwrap();
            tenants.push(ServerClient::with_key(&cluster, 0, name, secret).signed_admin());
        }

        let list = |nth: usize| tenants[nth].forward(&BUCKETS.route, "", "".into());
        let mut results = join_all([0; 400].into_iter().chain([1]).map(list)).await;
        results.pop().unwrap().unwrap();
        assert!(results.iter().any(|result| {
            matches!(result, Err(AdminError::Unavailable(why)) if why.contains("too many"))
        }));
        list(0).await.unwrap();
    })
}
