//! Clients that hang up or send too much, and gateways with a wrong clock.

use futures_util::{FutureExt, StreamExt, stream};
use serde_json::Value;
use sim::cluster::on_one_thread;
use sim::options::Options;
use testkit::clock::SimClock;

use super::*;

/// Returns a gateway of a new cluster, whose clock is ahead by `skew_ms`.
async fn gateway(skew_ms: u64, audit: Option<Audit>) -> (Run, Arc<Cluster>) {
    let options = Options {
        message_time: Duration::from_millis(1),
        ..Options::new(7)
    };
    let cluster = sim::cluster::Cluster::start(options).await.unwrap();
    add_users(&cluster).await;
    let clock = cluster.clock().clone();
    let own = Arc::new(SimClock::new(clock.wall_ms() + skew_ms));
    let store = Arc::new(Cluster::new(
        cluster.objects().unwrap(),
        cluster.metadata(0),
        own,
    ));
    store.until_keyed().await;
    let kept = Some(Box::new(cluster) as Box<dyn Any>);
    (
        Run::new(store.clone(), clock, Arc::default(), audit, kept),
        store,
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
        let (mut run, _) = gateway(0, Some(audit)).await;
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

        // The client hangs up as soon as it has sent its request.
        let keys = "<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>";
        let request = run.request("alice POST /docs?delete", keys);
        assert!(run.router.clone().oneshot(request).now_or_never().is_none());
        assert_eq!(
            next().await["keys"],
            json!([{ "key": "a" }, { "key": "b" }])
        );
        run.line("alice GET /docs/a -> 404").await;
    });
}

#[tokio::test]
async fn long_documents_without_a_key_do_not_take_the_room_of_users() {
    let mut run = Run::in_memory();
    run.line("alice PUT /docs -> 200").await;
    let endless = || {
        let request = run.request("- POST /docs?delete", vec![b' '; 2 << 20]);
        let body = Body::from_stream(stream::pending::<std::io::Result<Bytes>>().boxed());
        let (mut head, _) = request.into_parts();
        // Without it, a refusal waits for the rest of the body.
        head.headers
            .insert("expect", "100-continue".parse().unwrap());
        Box::pin(run.router.clone().oneshot(Request::from_parts(head, body)))
    };
    let mut waiting: Vec<_> = (0..20).map(|_| endless()).collect();
    let refused = waiting.iter_mut().filter_map(|it| it.now_or_never());
    let refused: Vec<_> = refused.map(|it| it.unwrap().status().as_u16()).collect();
    assert_eq!(refused, [503; 12]);

    let keys = "<Object><Key>a</Key></Object>".repeat(1000);
    run.line(&format!(
        "alice POST /docs?delete | <Delete>{keys}</Delete> -> 200"
    ))
    .await;
}

#[test]
fn a_long_request_id_is_not_stored() {
    on_one_thread(async {
        let (mut run, store) = gateway(0, None).await;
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
            let (_, crate::store::ObjectLookup::Object(found)) =
                store.find(&name, None).await.unwrap()
            else {
                panic!("the object is missing");
            };
            assert_eq!(found.object.attributes.request.is_some(), is_stored);
        }
    });
}

#[test]
fn a_gateway_with_a_wrong_clock_expires_nothing() {
    for (skew_ms, status) in [(0, 404), (365 * DAY_MS, 200)] {
        on_one_thread(async {
            let (mut run, store) = gateway(skew_ms, None).await;
            tokio::spawn(Cluster::apply_rules(Arc::downgrade(&store), SHORT_DAY));
            let rule = "<Rule><Prefix/><Status>Enabled</Status><Expiration><Days>1</Days>\
                </Expiration></Rule>";
            let rules = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
            run.line("alice PUT /docs -> 200").await;
            run.line(&format!("alice PUT /docs?lifecycle | {rules} -> 200"))
                .await;
            run.line("alice PUT /docs/a | x -> 200").await;
            run.line("wait 3").await;
            run.line(&format!("alice GET /docs/a -> {status}")).await;
        });
    }
}
