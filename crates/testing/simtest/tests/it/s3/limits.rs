//! Clients that hang up or send too much, and gateways with a wrong clock.

use futures_util::{FutureExt, StreamExt, stream};
use serde_json::Value;
use sim::cluster::on_one_thread;
use sim::options::Options;
use testkit::clock::SimClock;

use super::*;

/// Returns a gateway of a new cluster that applies lifecycle rules with its `own` clock.
async fn gateway(own: Option<Arc<SimClock>>, audit: Option<Audit>) -> (Run, Arc<Store>) {
    let options = Options {
        message_time: Duration::from_millis(1),
        ..Options::new(7)
    };
    let cluster = sim::cluster::Cluster::start(options).await.unwrap();
    add_users(&cluster).await;
    let clock = cluster.clock().clone();
    let own = own.map_or(clock.clone(), |own| {
        own.set_skew_ms(clock.wall_ms().cast_signed() - own.wall_ms().cast_signed());
        own
    });
    let store = store_of(&cluster, 0, own).await;
    let rules = Store::apply_rules(Arc::downgrade(&store), SHORT_DAY, audit.clone());
    tokio::spawn(rules);

    (Run::new(store.clone(), clock, audit, Some(cluster)), store)
}

fn cluster_of(run: &Run) -> sim::cluster::Cluster {
    run.cluster.clone().unwrap()
}

fn rules(action: &str) -> String {
    let rule = format!("<Rule><Prefix/><Status>Enabled</Status>{action}</Rule>");
    format!(
        "alice PUT /docs?lifecycle | <LifecycleConfiguration>{rule}</LifecycleConfiguration> -> 200"
    )
}

#[test]
fn each_change_has_a_line_with_its_keys() {
    on_one_thread(async {
        let (lines, mut written) = tokio::sync::mpsc::channel(10);
        let audit = Audit {
            lines,
            is_failing: Arc::default(),
            is_required: true,
        };
        let (mut run, _) = gateway(None, Some(audit)).await;
        let mut next = async || {
            let line = tokio::time::timeout(Duration::from_secs(60), written.recv()).await;
            serde_json::from_str::<Value>(&line.expect("a line is missing").unwrap()).unwrap()
        };
        for line in ["alice PUT /docs -> 200", "alice PUT /docs/a | x -> 200"] {
            run.line(line).await;
            next().await;
        }

        run.line("alice PUT /docs/b x-amz-copy-source:/docs/a -> 200")
            .await;
        assert_eq!(next().await["source"], "docs/a");

        for line in [
            "alice PUT /docs/c%20d | x -> 200",
            "alice PUT /docs/b x-amz-copy-source:/docs/c+d -> 200",
            "alice DELETE /docs/c%20d -> 204",
        ] {
            run.line(line).await;
            assert_eq!(next().await["source"] == "docs/c d", line.contains('+'));
        }

        // The client hangs up as soon as it has sent its request.
        let keys = "<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>";
        let request = run.request("alice POST /docs?delete", keys);
        assert!(run.router.clone().oneshot(request).now_or_never().is_none());
        assert_eq!(
            next().await["keys"],
            json!([{ "key": "a" }, { "key": "b" }])
        );
        let expire = rules("<Expiration><Days>1</Days></Expiration>");
        for line in [
            "alice GET /docs/a -> 404",
            "alice PUT /docs/c | x -> 200",
            &expire,
        ] {
            run.line(line).await;
            next().await;
        }

        run.line("wait 2").await;
        let line = next().await;
        assert_eq!(line["operation"], "lifecycle.DeleteObjects");
        assert_eq!(line["keys"], json!([{ "key": "c" }]));
    });
}

#[test]
fn long_documents_of_one_account_do_not_take_the_room_of_others() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        run.line("alice PUT /docs -> 200").await;
        let endless = || {
            let request = run.request("bob POST /docs?delete", vec![b' '; 2 << 20]);
            let body = Body::from_stream(stream::pending::<std::io::Result<Bytes>>().boxed());
            let (mut head, _) = request.into_parts();
            // Without this header, the gateway would wait for the rest of the body before it
            // refuses.
            head.headers
                .insert("expect", "100-continue".parse().unwrap());
            Box::pin(run.router.clone().oneshot(Request::from_parts(head, body)))
        };
        let mut waiting: Vec<_> = (0..20).map(|_| endless()).collect();
        let briefly = |request| tokio::time::timeout(Duration::from_secs(1), request);
        let responses = futures_util::future::join_all(waiting.iter_mut().map(briefly)).await;
        let refused = responses.into_iter().flatten();
        let refused: Vec<_> = refused
            .map(|response| response.unwrap().status().as_u16())
            .collect();
        assert_eq!(refused, [503; 12]);

        let keys = "<Object><Key>a</Key></Object>".repeat(1000);
        run.line(&format!(
            "alice POST /docs?delete | <Delete>{keys}</Delete> -> 200"
        ))
        .await;
    });
}

#[test]
fn a_long_request_id_is_not_stored() {
    on_one_thread(async {
        let (mut run, store) = gateway(None, None).await;
        run.line("alice PUT /docs -> 200").await;
        for (length, is_stored) in [(36, true), (1000, false)] {
            let id = "x".repeat(length);
            run.line(&format!(
                "alice PUT /docs/a amz-sdk-invocation-id:{id} | x -> 200"
            ))
            .await;
            let name = domain::record::ObjectName {
                bucket: domain::BucketName::parse("docs").unwrap(),
                key: domain::ObjectKey::parse(b"a").unwrap(),
            };
            let (_, s3::store::ObjectLookup::Object(found)) =
                store.find(&name, None).await.unwrap()
            else {
                panic!("the object is missing");
            };
            assert_eq!(found.object.attributes.request.is_some(), is_stored);
        }
    });
}

#[test]
fn a_wrong_clock_expires_nothing_early() {
    const YEAR_MS: i64 = 365 * DAY_MS as i64;
    // The skew of all clocks during the put and afterwards, or that of the gateway alone.
    for (before, after, own) in [(0, YEAR_MS, 0), (-YEAR_MS, 0, 0), (0, 0, YEAR_MS)] {
        on_one_thread(async {
            let clock = Arc::new(SimClock::new(0));
            let (mut run, _) = gateway((own > 0).then(|| clock.clone()), None).await;
            let cluster = cluster_of(&run);
            cluster.set_skew_ms(before);
            for line in [
                "alice PUT /docs -> 200",
                &rules(
                    "<Expiration><Days>4</Days></Expiration><AbortIncompleteMultipartUpload>\
                    <DaysAfterInitiation>4</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
                ),
                "alice PUT /docs/a | x -> 200",
                "alice POST /docs/b?uploads -> 200",
            ] {
                run.line(line).await;
            }

            cluster.set_skew_ms(after);
            clock.set_skew_ms(0);
            clock.set_skew_ms((run.clock.wall_ms() - clock.wall_ms()).cast_signed() + own);
            for line in [
                "wait 3",
                "alice GET /docs/a -> 200",
                "alice GET /docs?uploads -> 200 <Upload>",
                "wait 3",
                "alice GET /docs/a -> 404",
                "alice GET /docs?uploads -> 200 !<Upload>",
            ] {
                run.line(line).await;
            }
        });
    }
}

#[test]
fn rules_apply_to_more_versions_than_a_page_has() {
    on_one_thread(async {
        let (mut run, _) = gateway(None, None).await;
        run.line("alice PUT /docs x-amz-bucket-object-lock-enabled:true -> 200")
            .await;
        for nth in 0..1010 {
            run.line(&format!(
                "alice PUT /docs/a -> 200 v{nth}.=x-amz-version-id"
            ))
            .await;
        }
        run.line(&rules(
            "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
            <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>",
        ))
        .await;
        run.line("wait 3").await;
        run.line(
            "alice GET /docs?versions&max-keys=3 -> 200 >$v1009.< >$v1007.< <IsTruncated>false",
        )
        .await;
    });
}

#[test]
fn a_lock_on_any_page_of_versions_keeps_the_current_one() {
    on_one_thread(async {
        let (mut run, _) = gateway(None, None).await;
        run.line("alice PUT /docs x-amz-bucket-object-lock-enabled:true -> 200")
            .await;
        // The deletions of the first two pages are sent before the list of the key ends.
        run.line("alice PUT /docs/a -> 200").await;
        let markers = "<Object><Key>a</Key></Object>".repeat(1000);
        let markers = format!("alice POST /docs?delete | <Delete>{markers}</Delete> -> 200");
        for line in [
            &markers,
            &markers,
            "alice PUT /docs/a x-amz-object-lock-legal-hold:ON -> 200 held=x-amz-version-id",
            "alice PUT /docs/a | new -> 200",
            &rules(
                "<Expiration><Days>1</Days>\
                <ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
            ),
            "wait 3",
            "alice GET /docs?versions&max-keys=2 -> 200 >$held< <IsTruncated>false",
            "alice GET /docs/a -> 200 new",
        ] {
            run.line(line).await;
        }
    });
}

#[test]
fn the_id_of_an_upload_cannot_be_guessed() {
    on_one_thread(async {
        let (mut run, _) = gateway(None, None).await;
        run.line("alice PUT /docs x-amz-acl:public-read-write -> 200")
            .await;
        run.line("alice PUT /docs/source x-amz-acl:public-read | x -> 200")
            .await;
        run.line("alice POST /docs/a?uploads -> 200 id=<UploadId>")
            .await;
        let place = s3::model::upload_place(&run.values["id"]).unwrap();
        run.values
            .insert("guess".into(), s3::model::place_text(place));
        let parts = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber>\
            <ETag>9dd4e461268c8034f5c8564e155c67a6</ETag></Part></CompleteMultipartUpload>";
        for line in [
            "alice PUT /docs/a?uploadId=$id&partNumber=1 | x -> 200",
            "bob PUT /docs/a?uploadId=$guess&partNumber=1 | y -> 404 NoSuchUpload",
            "bob PUT /docs/a?uploadId=$guess&partNumber=1 x-amz-copy-source:docs/source -> 404",
            &format!("bob POST /docs/a?uploadId=$guess | {parts} -> 404 NoSuchUpload"),
            "bob DELETE /docs/a?uploadId=$guess -> 404 NoSuchUpload",
            &format!("alice POST /docs/a?uploadId=$id | {parts} -> 200"),
            &format!("bob POST /docs/a?uploadId=$guess | {parts} -> 404 NoSuchUpload"),
        ] {
            run.line(line).await;
        }
    });
}

#[test]
fn a_wrong_clock_does_not_bring_a_date() {
    // What is stored before the clock jumps, and what afterwards. The empty line is the rule.
    let (put, tags) = (
        "alice PUT /docs/a | x -> 200",
        "alice DELETE /docs?tagging -> 204",
    );
    for (before, after) in [("", [tags, put]), (put, ["", tags])] {
        on_one_thread(async {
            let (mut run, _) = gateway(None, None).await;
            let date = (run.clock.wall_ms() / DAY_MS + 100) * DAY_MS;
            let date = domain::timestamp::rfc3339(date);
            let rule = rules(&format!("<Expiration><Date>{date}</Date></Expiration>"));
            let or_rule = |line: &'static str| if line.is_empty() { &*rule } else { line };
            run.line("alice PUT /docs -> 200").await;
            run.line(or_rule(before)).await;

            cluster_of(&run).set_skew_ms(365 * DAY_MS.cast_signed());
            for line in after.map(or_rule) {
                run.line(line).await;
            }
            run.line("wait 3").await;
            run.line("alice GET /docs/a -> 200").await;
        });
    }
}

#[test]
fn the_audit_log_tells_which_keys_were_not_deleted() {
    on_one_thread(async {
        let (lines, mut written) = tokio::sync::mpsc::channel(100);
        let audit = Audit {
            lines,
            is_failing: Arc::default(),
            is_required: true,
        };
        let (mut run, _) = gateway(None, Some(audit)).await;
        for line in [
            "alice PUT /docs x-amz-bucket-object-lock-enabled:true -> 200",
            "alice PUT /docs/a x-amz-object-lock-legal-hold:ON -> 200 held=x-amz-version-id",
            "alice PUT /docs/a -> 200",
            &rules(
                "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
                </NoncurrentVersionExpiration>",
            ),
            "wait 3",
            "alice POST /docs?delete | <Delete><Object><Key>a</Key><VersionId>$held</VersionId>\
                </Object></Delete> -> 200",
        ] {
            run.line(line).await;
        }

        let lines = std::iter::from_fn(|| written.try_recv().ok());
        let lines: Vec<Value> = lines
            .map(|line| serde_json::from_str(&line).unwrap())
            .collect();
        let held = &run.values["held"];
        assert_eq!(lines.len(), 5, "a rule that deletes nothing has no line");
        assert_eq!(lines[1]["version"], *held);
        let refused = json!([{ "key": "a", "version": held, "error": "AccessDenied" }]);
        assert_eq!(lines[4]["keys"], refused);
    });
}

#[test]
fn a_request_that_outlasts_its_key_is_refused() {
    let keys = "<Delete><Object><Key>a</Key></Object></Delete>";
    for (head, body) in [("bob PUT /docs/a", "new"), ("bob POST /docs?delete", keys)] {
        on_one_thread(async {
            let (mut run, store) = gateway(None, None).await;
            run.line("alice PUT /docs x-amz-acl:public-read-write -> 200")
                .await;
            run.line("alice PUT /docs/a | old -> 200").await;

            // The key is removed when the gateway asks for the body.
            let admin = cluster_of(&run).coordinator_at(0).unwrap();
            let late = stream::once(async move {
                admin.remove_access_key("bob").await.unwrap();
                let mut keys = store.access_keys();
                keys.wait_for(|keys| keys.len() == 1)
                    .await
                    .map(|_| Bytes::from(body))
            });
            let request = run.request(head, body).map(|_| Body::from_stream(late));
            let response = run.router.clone().oneshot(request).await.unwrap();
            run.check(head, response, "403 InvalidAccessKeyId").await;
            run.line("alice GET /docs/a -> 200 old").await;
        });
    }
}

#[test]
fn lifecycle_rules_read_only_their_prefixes() {
    on_one_thread(async {
        let mut run = Run::dated(None).await;
        run.line("alice PUT /docs -> 200").await;
        for key in ["a/1", "a/b/2", "c/3", "d"] {
            run.line(&format!("alice PUT /docs/{key} | x -> 200")).await;
        }
        let expire = "<Expiration><Days>9</Days></Expiration>";
        let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>9</DaysAfterInitiation>\
            </AbortIncompleteMultipartUpload>";
        for (prefixes, status, action, listed) in [
            ("unused/", "Enabled", expire, 0),
            ("", "Enabled", abort, 0),
            ("", "Disabled", expire, 0),
            ("a/b/,c/,a/", "Enabled", expire, 3),
            ("a/,", "Enabled", expire, 4),
        ] {
            let rule = |prefix| {
                format!("<Rule><Prefix>{prefix}</Prefix><Status>{status}</Status>{action}</Rule>")
            };
            let all: String = prefixes.split(',').map(rule).collect();
            let document = format!("<LifecycleConfiguration>{all}</LifecycleConfiguration>");
            run.line(&format!("alice PUT /docs?lifecycle | {document} -> 200"))
                .await;
            let applied = run.store.apply_rules_once(SHORT_DAY, &None).await.unwrap();
            assert_eq!(
                (applied.listed, applied.has_failed),
                (listed, false),
                "{all}"
            );
        }
    });
}
