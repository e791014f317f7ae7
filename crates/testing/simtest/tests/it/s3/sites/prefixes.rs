//! Several rules that copy different folders to one site.

use s3_wire::settings::replication::{Rule, document};
use serde_json::json;
use sim::cluster::on_one_thread;

use super::{Site, Sites};

/// Gives a site one rule to `site-1` for each prefix. A leading `-` disables the rule.
pub(super) async fn set_rules(site: &Site, prefixes: &[&str]) {
    let rule = |prefix: &&str| Rule {
        target: "site-1".into(),
        prefix: prefix.trim_start_matches('-').into(),
        is_disabled: prefix.starts_with('-'),
        ..Rule::default()
    };
    let rules: Vec<Rule> = prefixes.iter().map(rule).collect();
    site.ok("PUT /docs?replication", &document(&rules)).await;
}

/// Returns the key of each version at a site, once all changes were sent.
async fn settled_keys(sites: &Sites, nth: usize) -> String {
    sites.settle().await;
    let paths = sites.all[nth].paths("").await;
    let key = |path: &String| path["/docs/".len()..path.find('?').unwrap()].to_string();
    paths.iter().map(key).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_site_gets_exactly_the_folders_of_the_enabled_rules() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let (source, target) = (&sites.all[0], &sites.all[1]);
        set_rules(source, &["a/", "c/"]).await;
        // The target grants only the folders, and not their common prefix.
        let folders = ["a", "b", "c"].map(|name| format!("arn:aws:s3:::docs/{name}/*"));
        let statement =
            json!({ "Effect": "Allow", "Action": "s3:Replicate*", "Resource": folders });
        let policy = json!({ "Statement": [statement] });
        let form =
            format!("Action=PutUserPolicy&UserName=ann&PolicyName=p&PolicyDocument={policy}");
        target.ok("POST /", &form).await;

        for key in ["a/1", "b/1", "bb", "c/1"] {
            source.put(key, "x").await;
        }
        assert_eq!(settled_keys(&sites, 1).await, "a/1 c/1");
        for (key, status) in [("c/1", "COMPLETED"), ("b/1", "")] {
            let response = source.head(&format!("/docs/{key}")).await;
            assert_eq!(response.header("x-amz-replication-status"), status, "{key}");
        }

        // A further folder leaves the common prefix as it is, but the rule must go through all keys
        // again to find its objects.
        set_rules(source, &["a/", "b/", "c/"]).await;
        assert_eq!(settled_keys(&sites, 1).await, "a/1 b/1 c/1");

        set_rules(source, &["a/", "-b/", "c/"]).await;
        assert!(source.rules().await[0].progress.comparison.is_none());
        source.put("b/2", "x").await;
        source.put("c/2", "x").await;
        assert_eq!(settled_keys(&sites, 1).await, "a/1 b/1 c/1 c/2");

        set_rules(source, &["a/", "b/", "c/"]).await;
        assert_eq!(settled_keys(&sites, 1).await, "a/1 b/1 b/2 c/1 c/2");
        assert_eq!(source.failures().await, "");
    });
}
