//! Replication to a whole site: the rule for all buckets, and the pairing of buckets. The key of a
//! whole site may only write to buckets that are paired, either because a rule has created them as
//! copies or because an operator has named them.

use admin_api::buckets::history::{NewTarget, SiteRule, Target};
use domain::change::replica::Replica;
use domain::version::number::VersionNumber;
use domain::{BucketName, ObjectKey, codec};
use meta::ForkStep;
use s3::replicas::pairing::{proof, site_policy};
use s3::replicas::{Action, Item, digest};
use s3_wire::settings::replication::{Report, RuleReport};
use serde_json::json;
use sim::cluster::on_one_thread;

use super::{Response, Site, Sites, VERSIONING};
use crate::s3::forks::take;
use crate::s3::secret;
use crate::support::{SECOND, pass};

const PUBLIC: &str = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:*",
    "Resource":["arn:aws:s3:::photos","arn:aws:s3:::photos/*"]}]}"#;

impl Site {
    /// Registers a target with Ann's key, as `kvfs target add` does.
    pub(super) async fn add_target(&self, name: &str, url: &str) -> Result<(), String> {
        let new = NewTarget {
            target: Target {
                name: name.into(),
                url: url.into(),
                accounts: vec!["alice".into()],
                bandwidth: None,
            },
            token: Some(format!("ann:{}", secret("ann"))),
            ca: None,
        };
        let store = &*self.run.store;
        let checked = store.check_target_change(&new.target).await;
        checked.map_err(|error| error.to_string())?;
        let stored = iam::targets::put(store, &new).await;
        stored.map(drop).map_err(|error| error.to_string())
    }

    pub(super) async fn give_ann(&self, name: &str, policy: &str) {
        let form =
            format!("Action=PutUserPolicy&UserName=ann&PolicyName={name}&PolicyDocument={policy}");
        self.ok("POST /", &form).await;
    }

    /// Does what `kvfs user add ann --replicate-site` does.
    pub(super) async fn admit_site(&self) {
        self.give_ann("replicate-site", &site_policy(false)).await;
    }

    /// Does what `kvfs user add ann --replicate BUCKET` does.
    pub(super) async fn pair_by_name(&self, bucket: &str) {
        let statement = json!({
            "Effect": "Allow",
            "Action": ["s3:ReplicateObject", "s3:ReplicateDelete"],
            "Resource": format!("arn:aws:s3:::{bucket}/*"),
        });
        let policy = json!({ "Statement": [statement] }).to_string();
        self.give_ann(&format!("replicate-{bucket}"), &policy).await;
        self.ok(&format!("POST /{bucket}?kvfs-pairing&user=ann"), "")
            .await;
    }

    /// Runs the three commands with which a site joins the other one.
    pub(super) async fn join_site(&self, other: usize, except: &[&str]) {
        self.admit_site().await;
        let url = format!("s3+http://site-{other}:9000");
        self.add_target("other", &url).await.unwrap();
        let rule = SiteRule {
            target: "other".into(),
            deletes_versions: false,
            except: except.iter().map(|name| name.to_string()).collect(),
        };
        self.run.store.put_site_rule(&rule, false).await.unwrap();
    }

    /// Creates a bucket with versioning and the object `key`, whose content is its key.
    pub(super) async fn create_with(&self, bucket: &str, key: &str) {
        self.ok(&format!("PUT /{bucket}"), "").await;
        self.ok(&format!("PUT /{bucket}?versioning"), VERSIONING)
            .await;
        self.ok(&format!("PUT /{bucket}/{key}"), key).await;
    }

    /// Deletes a bucket with all its versions.
    async fn destroy(&self, bucket: &str) {
        let list = self.ok(&format!("GET /{bucket}?versions"), "").await.body;
        for version in list.split("<Version>").skip(1) {
            let text = |name| crate::s3::element_text(version, name).unwrap();
            let path = format!("/{bucket}/{}?versionId={}", text("Key"), text("VersionId"));
            self.ok(&format!("DELETE {path}"), "").await;
        }
        self.ok(&format!("DELETE /{bucket}"), "").await;
    }

    /// Returns the keys of all versions and delete markers, or `None` if there is no such bucket.
    pub(super) async fn keys_in(&self, bucket: &str) -> Option<String> {
        let list = self.send(&format!("GET /{bucket}?versions"), "").await;
        let keys = list.body.split("<Key>").skip(1);
        let keys: Vec<_> = keys.filter_map(|rest| rest.split('<').next()).collect();
        (list.status == 200).then(|| keys.join(" "))
    }

    pub(super) async fn reports_of(&self, bucket: &str) -> Vec<RuleReport> {
        let response = self
            .ok(&format!("GET /{bucket}?replication-status"), "")
            .await;
        let report: Report = serde_json::from_str(&response.body).unwrap();
        report.rules
    }

    async fn problem_of(&self, bucket: &str) -> String {
        let mut reports = self.reports_of(bucket).await;
        reports.remove(0).problem.unwrap_or_default()
    }

    /// Returns the id of a bucket, and all secrets that an intruder at this site finds with it.
    async fn stolen(&self, bucket: &str) -> (String, Vec<String>) {
        let store = &self.run.store;
        let bucket = store.bucket(&BucketName::parse(bucket).unwrap()).await;
        let bucket = bucket.unwrap();
        let own = bucket.sites.targets.values().map(|link| &link.secret);
        let secrets = own.chain(&bucket.sites.inherited).cloned().collect();
        (store.source_id(&bucket), secrets)
    }

    /// Asks for a pairing with Ann's key, and offers to create the bucket.
    async fn ask_to_pair(&self, bucket: &str, source: &str, secrets: &[String]) -> Response {
        let proofs: Vec<_> = secrets.iter().map(|known| proof(known, "ann")).collect();
        let create = json!({ "secret": "0".repeat(64), "has_lock": false });
        let body = json!({ "proofs": proofs, "create": create }).to_string();
        let head = format!("POST /{bucket}?kvfs-pairing&copy-of={source}");
        self.send_as("ann", &head, body.into()).await
    }

    /// Sends a delete marker with Ann's key. `more` are further parameters.
    async fn push_marker(&self, bucket: &str, more: &str) -> Response {
        let batch = codec::encode(&Item {
            key: ObjectKey::parse(b"intruder").unwrap(),
            action: Action::Marker(Replica {
                number: VersionNumber(1),
                has_id: true,
                created_ms: 0,
                clocks: Default::default(),
            }),
        });
        let digest = digest(&batch);
        let head = format!("POST /{bucket}?kvfs-replicas=1&digest={digest}{more}");
        self.send_as_site(&head, batch).await
    }
}

impl Sites {
    /// Starts two sites that replicate all buckets to each other, and have the bucket `photos`.
    async fn joined() -> Self {
        let sites = Self::start(1, 2, 1).await;
        sites.all[0].create_with("photos", "a").await;
        sites.all[0].join_site(1, &[]).await;
        sites.all[1].join_site(0, &[]).await;
        catch_up().await;
        sites
    }

    /// Returns the keys in a bucket at both sites, with `-` for a bucket that does not exist.
    async fn both(&self, bucket: &str) -> [String; 2] {
        let found = [
            self.all[0].keys_in(bucket).await,
            self.all[1].keys_in(bucket).await,
        ];
        found.map(|keys| keys.unwrap_or("-".into()))
    }
}

/// Lets the rules work. The time includes the longest pause after a failed round.
pub(super) async fn catch_up() {
    pass(15 * SECOND).await;
}

/// Lets idle rules look at their targets again, and then work.
async fn look_again() {
    pass(80 * SECOND).await;
}

#[test]
fn six_commands_pair_all_buckets_in_both_directions() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        a.create_with("photos", "a").await;
        a.ok("PUT /photos?policy", PUBLIC).await;
        b.create_with("invoices", "b").await;
        a.ok("PUT /plain", "").await;
        a.ok("PUT /plain/p", "p").await;
        a.join_site(1, &[]).await;
        b.join_site(0, &[]).await;
        b.ok("PUT /locked x-amz-bucket-object-lock-enabled:true", "")
            .await;
        b.ok("PUT /locked/l", "l").await;
        catch_up().await;

        // Each copy is private, has versioning and the lock of its source, and sends changes back.
        assert_eq!(b.send_as("-", "GET /photos/a", vec![]).await.status, 403);
        assert_eq!(b.send("GET /photos?object-lock", "").await.status, 404);
        a.ok("GET /locked?object-lock", "").await;
        b.ok("PUT /photos/b", "b").await;
        a.ok("PUT /invoices/a", "a").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a b", "a b"]);
        assert_eq!(sites.both("invoices").await, ["a b", "a b"]);
        assert_eq!(sites.both("locked").await, ["l", "l"]);
        let report = a.reports_of("photos").await.remove(0);
        assert_eq!(report.destination.as_deref(), Some("photos"));

        // A bucket without versioning stays as it is, until it gets versioning.
        assert_eq!(sites.both("plain").await, ["p", "-"]);
        let versioning = a.ok("GET /plain?versioning", "").await.body;
        assert!(!versioning.contains("Enabled"), "{versioning}");
        a.ok("PUT /plain?versioning", VERSIONING).await;
        catch_up().await;
        assert_eq!(sites.both("plain").await, ["p", "p"]);
    });
}

#[test]
fn a_bucket_that_its_owner_has_left_out_stays_out() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        a.create_with("photos", "a").await;
        a.create_with("private", "a").await;
        a.create_with("other", "a").await;
        b.admit_site().await;
        a.join_site(1, &["private"]).await;
        catch_up().await;
        a.ok("DELETE /photos?replication", "").await;
        a.ok("PUT /photos/later", "x").await;

        // Neither another setting, nor the periodic pass, nor the same command adds the rule again.
        a.ok("PUT /photos?versioning", VERSIONING).await;
        a.join_site(1, &[]).await;
        look_again().await;
        assert_eq!(sites.both("photos").await, ["a later", "a"]);
        assert_eq!(sites.both("private").await, ["a", "-"]);

        // The end of the rule for all buckets is no decision about single buckets.
        a.run.store.remove_site_rule("other").await.unwrap();
        a.create_with("newest", "a").await;
        assert_eq!(a.reports_of("other").await, []);
        assert_eq!(a.reports_of("newest").await, []);
        a.join_site(1, &[]).await;
        assert_eq!(a.reports_of("other").await.len(), 1);
        assert_eq!(a.reports_of("photos").await, []);
    });
}

#[test]
fn an_equal_name_gets_nothing_until_the_operator_pairs_it() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        a.create_with("photos", "a").await;
        b.create_with("photos", "b").await;
        b.ok("PUT /photos?policy", PUBLIC).await;
        a.create_with("theirs", "a").await;
        assert_eq!(b.send_as("bob", "PUT /theirs", vec![]).await.status, 200);
        a.ok("PUT /docs?versioning", VERSIONING).await;
        a.join_site(1, &[]).await;
        b.join_site(0, &[]).await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a", "b"]);
        for (site, bucket) in [(a, "photos"), (b, "photos"), (a, "theirs"), (a, "docs")] {
            let problem = site.problem_of(bucket).await;
            let remedy = format!("`kvfs user add ann --replicate {bucket}`");
            assert!(problem.contains("not paired"), "{problem}");
            assert!(problem.contains(&remedy), "{problem}");
        }

        // Each operator decides for their own site, and removing the policy ends the permission.
        b.ok("DELETE /photos?policy", "").await;
        b.pair_by_name("photos").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a", "a b"]);
        let form = "Action=DeleteUserPolicy&UserName=ann&PolicyName=replicate-photos";
        b.ok("POST /", form).await;
        a.ok("PUT /photos/later", "x").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a later", "a b"]);
    });
}

#[test]
fn an_intruder_reaches_no_bucket_that_is_not_paired() {
    on_one_thread(async {
        let sites = Sites::start(1, 2, 1).await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        a.create_with("photos", "a").await;
        a.create_with("private", "a").await;
        a.create_with("taken", "a").await;
        b.create_with("taken", "b").await;
        a.join_site(1, &["private"]).await;
        b.join_site(0, &[]).await;
        catch_up().await;

        // The intruder frees the name, so that the rule hands over the secret with a new copy.
        b.destroy("taken").await;
        catch_up().await;
        assert_eq!(sites.both("taken").await, ["a", "a"]);
        let (paired_id, mut secrets) = b.stolen("photos").await;
        secrets.extend(b.stolen("taken").await.1);
        secrets.push(String::new());

        let mut seen = Vec::new();
        for bucket in ["private", "taken", "docs"] {
            let own_id = a.stolen(bucket).await.0;
            for source in [&paired_id, &own_id] {
                let reply = a.ask_to_pair(bucket, source, &secrets).await;
                assert!(reply.body.contains(r#""conflict""#), "{reply:?}");
                seen.push(reply.body.replace(bucket, "BUCKET"));
                for more in [String::new(), format!("&copy-of={source}")] {
                    assert_eq!(a.push_marker(bucket, &more).await.status, 403);
                    let head = format!("GET /{bucket}?kvfs-replicas=1&sample=1{more}");
                    assert_eq!(a.send_as_site(&head, vec![]).await.status, 403);
                }
            }
            let head = format!("POST /{bucket}?kvfs-pairing&user=ann");
            assert_eq!(a.send_as("ann", &head, vec![]).await.status, 403);
        }
        seen.dedup();
        assert_eq!(seen.len(), 1, "the refusals tell the buckets apart");

        // Even in a paired bucket, the key can only add replicas.
        assert_eq!(a.push_marker("photos", "").await.status, 200);
        for head in [
            "GET /photos/a",
            "PUT /photos/a",
            "GET /photos",
            "PUT /new",
            "GET /",
        ] {
            assert_eq!(a.send_as("ann", head, vec![]).await.status, 403, "{head}");
        }
        assert_eq!(a.keys_in("private").await.unwrap(), "a");
        assert_eq!(a.keys_in("taken").await.unwrap(), "a");
    });
}

#[test]
fn a_deleted_copy_suspends_the_pairing() {
    on_one_thread(async {
        let sites = Sites::joined().await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        b.destroy("photos").await;
        look_again().await;
        let status = a.head("/photos/a").await;
        assert_eq!(status.header("x-amz-replication-status"), "PENDING");
        a.ok("PUT /photos/later", "x").await;
        let resync = "PUT /photos?replication-reset&arn=arn%3Akvfs%3As3%3A%3A%3Aother";
        a.ok(resync, "").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a later", "-"]);
        let problem = a.problem_of("photos").await;
        assert!(problem.contains("deleted at the target"), "{problem}");

        // The operator allows one more copy, which is paired in both directions again.
        b.pair_by_name("photos").await;
        catch_up().await;
        b.ok("PUT /photos/b", "b").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a b later", "a b later"]);

        // A new bucket of that name is another bucket, although a policy still has the name.
        b.destroy("photos").await;
        b.create_with("photos", "new").await;
        a.ok("PUT /photos/z", "z").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a b later z", "new"]);
        assert_eq!(b.push_marker("photos", "").await.status, 403);
        assert!(b.problem_of("photos").await.contains("not paired"));
    });
}

#[test]
fn a_source_that_is_created_again_is_not_merged_with_its_old_copy() {
    on_one_thread(async {
        let sites = Sites::joined().await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        a.destroy("photos").await;
        b.ok("PUT /photos/b", "b").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["-", "a b"]);

        a.create_with("photos", "new").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["new", "a b"]);
        let problem = a.problem_of("photos").await;
        assert!(problem.contains("an earlier bucket"), "{problem}");
        assert!(b.problem_of("photos").await.contains("not paired"));
    });
}

#[test]
fn a_rollback_pairs_no_other_bucket_and_gets_no_copy_before_the_choice() {
    on_one_thread(async {
        let mut sites = Sites::joined().await;
        let point = sites.all[0].restore_point().await;
        for site in &sites.all {
            site.destroy("photos").await;
        }
        sites.all[0].create_with("photos", "new").await;
        sites.all[0].create_with("later", "l").await;
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["new", "new"]);

        sites.restore_first(&point, true).await;
        look_again().await;
        assert_eq!(sites.both("later").await, ["-", "l"]);
        assert!(sites.all[0].order(super::rollbacks::CATCH_UP).await);
        look_again().await;
        assert_eq!(sites.both("later").await, ["l", "l"]);
        assert_eq!(sites.both("photos").await, ["a", "new"]);
        for site in &sites.all {
            let problem = site.problem_of("photos").await;
            assert!(problem.contains("not paired"), "{problem}");
        }
    });
}

#[test]
fn a_new_store_gets_all_buckets_back_and_is_paired_with_them() {
    on_one_thread(async {
        let mut sites = Sites::joined().await;
        sites.all[1].create_with("invoices", "b").await;
        catch_up().await;
        sites.all[0].replicator.abort();
        sites.all[0].cluster.power_cut();
        sites.all[0] = sites.new_site(0, 77, 1).await;

        sites.all[0].join_site(1, &[]).await;
        look_again().await;
        for bucket in ["photos", "invoices"] {
            sites.all[0].ok(&format!("PUT /{bucket}/z"), "z").await;
        }
        catch_up().await;
        assert_eq!(sites.both("photos").await, ["a z", "a z"]);
        assert_eq!(sites.both("invoices").await, ["b z", "b z"]);
    });
}

#[test]
fn a_target_with_a_bucket_becomes_a_whole_site_without_a_pause() {
    on_one_thread(async {
        let sites = Sites::pair(false).await;
        let a = &sites.all[0];
        a.put("old", "x").await;
        sites.settle().await;
        a.add_target("site-1", "s3+http://site-1:9000")
            .await
            .unwrap();
        a.put("new", "x").await;
        catch_up().await;
        assert_eq!(sites.both("docs").await, ["new old", "new old"]);
        assert_eq!(a.problem_of("docs").await, "");
    });
}

#[test]
fn the_advice_for_a_fork_lets_its_copy_send_changes_back() {
    on_one_thread(async {
        let sites = Sites::joined().await;
        let [a, b] = [&sites.all[0], &sites.all[1]];
        let begin = ForkStep::Begin {
            source: BucketName::parse("photos").unwrap(),
            start: None,
        };
        assert_eq!(take(&a.cluster, "forked", begin).await, meta::Reply::Done);
        let advance = || take(&a.cluster, "forked", ForkStep::Advance { rows: 100 });
        while advance().await == meta::Reply::More {}
        a.ok("PUT /forked?versioning", VERSIONING).await;
        look_again().await;
        b.ok("PUT /forked/b", "b").await;
        look_again().await;

        let problem = b.problem_of("forked").await;
        assert!(problem.contains("is a fork"), "{problem}");
        assert!(problem.contains("bucket policy"), "{problem}");
        assert!(problem.contains("for the user ann"), "{problem}");
        assert!(!problem.contains("kvfs user add"), "{problem}");
        assert_eq!(sites.both("forked").await, ["a", "a b"]);

        let statement = json!({
            "Effect": "Allow",
            "Principal": { "AWS": "arn:aws:iam::alice:user/ann" },
            "Action": ["s3:ReplicateObject", "s3:ReplicateDelete"],
            "Resource": "arn:aws:s3:::forked/*",
        });
        let policy = json!({ "Statement": [statement] }).to_string();
        a.ok("PUT /forked?policy", &policy).await;
        look_again().await;
        assert_eq!(b.problem_of("forked").await, "");
        assert_eq!(sites.both("forked").await, ["a b", "a b"]);
    });
}
