//! Finds the routes of each role by sending requests to all paths that the code declares.

use std::collections::BTreeSet;

use super::cluster::Cluster;

const METHODS: [&str; 5] = ["DELETE", "GET", "HEAD", "POST", "PUT"];

/// No route has this method, so a path exists if it gets the status 405.
const UNUSED_METHOD: &str = "PATCH";

/// Returns a line for each method and path that a role serves.
pub fn probe(cluster: &Cluster) -> BTreeSet<String> {
    let mut items = BTreeSet::new();
    for role in [
        "dn",
        "coord",
        "edge",
        "up",
        "server",
        "server-peer",
        "server-disk",
    ] {
        for path in paths() {
            for method in methods(cluster, role, path) {
                items.insert(format!("route {role} {method} {path}"));
            }
        }
    }
    items
}

/// Returns the methods that a role serves at `path`.
fn methods(cluster: &Cluster, role: &str, path: &str) -> Vec<&'static str> {
    let (status, allowed) = cluster.probe(role, UNUSED_METHOD, path);
    if status != 405 {
        return Vec::new();
    }

    // The console sends no `Allow` header, so each of its methods is tried.
    let is_served = |method: &&str| match allowed.as_str() {
        "" => cluster.probe(role, method, path).0 != 405,
        allowed => allowed.contains(method),
    };
    METHODS.into_iter().filter(is_served).collect()
}

/// Returns the paths that any role might serve.
fn paths() -> BTreeSet<&'static str> {
    let mut paths = BTreeSet::from(["/metrics", "/ui/", web::SESSION, web::LINK, web::ZIP]);
    paths.extend(["/minio/health/live", "/minio/health/ready"]);
    paths.extend(["/minio/health/cluster", "/minio/health/cluster/read"]);
    paths.extend(edge::ROUTES.iter().map(|(path, _)| *path));
    paths.extend([membership::gossip::PATH, "/v1/servers/call"]);
    paths.extend([
        admin_api::recovery::offsite::PULL_ROUTE.path,
        admin_api::recovery::offsite::ORDER_ROUTE.path,
    ]);
    paths.extend(coord::http::ROUTES);
    paths.extend(admin_api::endpoints::ALL.iter().map(|route| route.path));
    paths.extend(dn::http::ENDPOINTS.iter().map(|endpoint| endpoint.path));

    // A router can use a constant that is in none of these tables. Prefixes end with a slash.
    let literals = include_str!("../../../../core/api/src/routes.rs").split('"');
    paths.extend(literals.filter(|text| text.starts_with("/v1/") && !text.ends_with('/')));
    paths
}
