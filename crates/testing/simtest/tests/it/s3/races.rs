//! Other requests take effect between two steps of a request.
//!
//! Each test repeats its request, and pauses it a millisecond later each time. A message
//! takes a millisecond, so the other requests fall into each gap once.

use std::cell::Cell;
use std::pin::pin;

use admin_api::keys::NewAccessKey;
use futures_util::future::join_all;
use sim::cluster::on_one_thread;
use sim::options::Options;
use tokio::time::timeout;

use super::failover::{Gateway, start_cluster};
use super::forks::CLIENT_KEY;
use super::{add_users, element_text, key_settings, leader_of, secret};
use crate::support::{MS, pass, with_calls};

const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";

#[test]
fn tags_and_acls_of_an_overwritten_object_can_be_changed() {
    for (head, body, expected) in [
        ("PUT /docs/a?tagging", TAGS, 200),
        ("DELETE /docs/a?tagging", "", 204),
        ("PUT /docs/a?acl x-amz-acl:public-read", "", 200),
    ] {
        in_each_gap(async |race| {
            race.other("PUT /docs/a | old -> 200").await;
            let (status, text) = race.send(head, body, &["PUT /docs/a | new -> 200"]).await;
            assert_eq!(status, expected, "{head}: {text}");
        });
    }
}

#[test]
fn copy_has_the_content_and_the_tags_of_one_version() {
    in_each_gap(async |race| {
        race.other("PUT /docs/a x-amz-tagging:v=old | old -> 200")
            .await;
        let overwrite = ["PUT /docs/a x-amz-tagging:v=new | new -> 200"];
        let copy = "PUT /docs/b x-amz-copy-source:/docs/a";
        let (status, text) = race.send(copy, "", &overwrite).await;
        assert_eq!(status, 200, "{text}");

        let content = race.gateway.send_request("GET /docs/b", "").await;
        race.other(&format!("GET /docs/b?tagging -> 200 <Value>{content}<"))
            .await;
    });
}

#[test]
fn list_hides_the_metadata_of_sse_c_beside_an_overwrite_or_a_delete() {
    for list in ["list-type=2", "versions"] {
        for change in [
            "PUT /docs/a x-amz-meta-name:open | new -> 200",
            "DELETE /docs/a -> 204",
        ] {
            in_each_gap(async |race| {
                let put = format!("PUT /docs/a x-amz-meta-name:secret {CLIENT_KEY} | old -> 200");
                race.other(&put).await;
                let head = format!("GET /docs?{list}&metadata=true");
                let (status, text) = race.send(&head, "", &[change]).await;
                assert_eq!(status, 200, "{text}");
                assert!(!text.contains("secret"), "{text}");
            });
        }
    }
}

#[test]
fn copy_onto_itself_does_not_undo_a_put() {
    in_each_gap(async |race| {
        // The second key keeps the old content referenced, as an old version would.
        race.other("PUT /docs/a | old -> 200").await;
        race.other("PUT /docs/b x-amz-copy-source:/docs/a -> 200")
            .await;
        let copy = "PUT /docs/a x-amz-copy-source:/docs/a x-amz-metadata-directive:REPLACE";
        let (status, text) = race.send(copy, "", &["PUT /docs/a | new -> 200"]).await;
        assert_eq!(status, 200, "{text}");
        race.other("GET /docs/a -> 200 new").await;
    });
}

#[test]
fn copy_onto_itself_does_not_undo_a_change_of_tags() {
    in_each_gap(async |race| {
        race.other("PUT /docs/a x-amz-tagging:state=old | content -> 200")
            .await;
        let copy = "PUT /docs/a x-amz-copy-source:/docs/a x-amz-metadata-directive:REPLACE";
        let tag = "PUT /docs/a?tagging | <Tagging><TagSet><Tag><Key>state</Key><Value>new</Value>\
                   </Tag></TagSet></Tagging> -> 200";
        let (status, text) = race.send(copy, "", &[tag]).await;
        assert_eq!(status, 200, "{text}");
        race.other("GET /docs/a?tagging -> 200 <Value>new</Value>")
            .await;
    });
}

#[test]
fn bucket_that_is_deleted_meanwhile_is_created() {
    in_each_gap(async |race| {
        let (status, text) = race.send("PUT /docs", "", &["DELETE /docs -> 204"]).await;
        assert_eq!(status, 200, "{text}");
    });
}

#[test]
fn refused_delete_of_a_bucket_keeps_its_uploads() {
    let refusals = Cell::new(0);
    in_each_gap(async |race| {
        let (upload, _) = race.begin_upload().await;
        let put = race.second.send("PUT /docs/b", "x");
        let ((status, text), (of_put, _)) = race.send_with("DELETE /docs", "", put).await;
        if status == 204 {
            assert_ne!(of_put, 200);
            return race.other("HEAD /docs -> 404").await;
        }
        assert!(text.contains("BucketNotEmpty"), "{status} {text}");
        refusals.set(refusals.get() + 1);
        race.other(&format!("GET {upload} -> 200 <Part>")).await;
        race.other("DELETE /docs/b -> 204").await;
    });
    assert!(refusals.get() > 0);
}

#[test]
fn list_does_not_show_the_next_bucket_of_its_name() {
    in_each_gap(async |race| {
        let takeover = async {
            race.other("DELETE /docs -> 204").await;
            race.line("bob PUT /docs -> 200").await;
            race.line("bob PUT /docs/secret | x -> 200").await;
        };
        let ((status, text), ()) = race.send_with("GET /docs", "", takeover).await;
        assert!(matches!(status, 200 | 403), "{status} {text}");
        assert!(!text.contains("secret"), "{text}");
        race.line("bob DELETE /docs/secret -> 204").await;
        race.line("bob DELETE /docs -> 204").await;
    });
}

#[test]
fn upload_is_listed_with_its_parts_or_not_at_all() {
    for (aborts, missing) in [(true, "NoSuchUpload"), (false, "NoSuchBucket")] {
        in_each_gap(async |race| {
            let (upload, _) = race.begin_upload().await;
            let end = format!("DELETE {} -> 204", if aborts { &upload } else { "/docs" });
            let (status, text) = race.send(&format!("GET {upload}"), "", &[&end]).await;
            let expected = if status == 200 { "<Part>" } else { missing };
            assert!(text.contains(expected), "{status} {text}");
        });
    }
}

#[test]
fn upload_is_completed_although_its_client_repeats_a_part() {
    in_each_gap(async |race| {
        race.other("DELETE /docs/a -> 204").await;
        let (upload, parts) = race.begin_upload().await;
        let complete = format!("POST {upload} if-none-match:*");
        let part = format!("PUT {upload}&partNumber=1");
        let repeated = race.second.send(&part, "part");
        let ((status, text), _) = race.send_with(&complete, &parts, repeated).await;
        assert_eq!(status, 200, "{text}");
    });
}

#[test]
fn repeated_completion_gets_the_response_of_the_first() {
    // The completion of an upload names no tags, so this policy must look them up.
    let policy = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:PutObject",
        "Resource":"arn:aws:s3:::docs/*","Condition":{"Null":{"s3:RequestObjectTag/a":"true"}}}}"#;
    for (condition, has_policy) in [("", false), ("if-none-match:*", false), ("", true)] {
        in_each_gap(async |race| {
            if has_policy {
                race.other(&format!("PUT /docs?policy | {policy} -> 204"))
                    .await;
            }
            race.other("DELETE /docs/a -> 204").await;
            let (upload, parts) = race.begin_upload().await;
            let complete = format!("POST {upload} {condition}");
            let repeated = race.second.send(&complete, &parts);
            let (first, second) = race.send_with(&complete, &parts, repeated).await;
            assert_eq!(first.0, 200, "{}", first.1);
            assert_eq!(first, second);
        });
    }
}

#[test]
fn simultaneous_completions_write_one_version() {
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    for condition in ["", "if-none-match:*"] {
        in_each_gap(async |race| {
            race.other(&format!("PUT /docs?versioning | {versioning} -> 200"))
                .await;
            race.other("DELETE /docs/a -> 204").await;
            let (upload, parts) = race.begin_upload().await;
            let complete = format!("POST {upload} {condition}");
            let others = join_all((0..4).map(|_| race.second.send(&complete, &parts)));
            let (first, others) = race.send_with(&complete, &parts, others).await;
            assert_eq!(first.0, 200, "{}", first.1);
            assert_eq!(others, vec![first; 4]);

            let versions = race.second.send_request("GET /docs?versions", "").await;
            let rounds = race.pause_after_ms as usize + 1;
            assert_eq!(versions.matches("<Version>").count(), rounds);
        });
    }
}

#[test]
fn batch_deletes_an_overwritten_object_that_meets_its_condition() {
    in_each_gap(async |race| {
        race.other("PUT /docs/a | old -> 200").await;
        let keys = "<Delete><Object><Key>a</Key><Size>3</Size></Object></Delete>";
        let overwrite = ["PUT /docs/a | new -> 200"];
        let (status, text) = race.send("POST /docs?delete", keys, &overwrite).await;
        assert!(text.contains("<Deleted>"), "{status} {text}");
    });
}

#[test]
fn enabling_a_key_does_not_undo_its_removal() {
    on_one_thread(async {
        let cluster = start_cluster(1).await;
        let admin = leader_of(&cluster);
        let key = NewAccessKey {
            id: "second".into(),
            secret: secret("second"),
            user: "alice".into(),
        };
        let mut was_found = Vec::new();
        for delay in 0..20 {
            admin.put_access_key(&key).await.unwrap();
            let enable = async {
                pass(delay * MS).await;
                admin.enable_access_key(&key.id, true).await
            };
            let (enabled, removed) = tokio::join!(enable, admin.remove_access_key(&key.id));
            removed.unwrap();
            let keys = admin.access_keys().await.unwrap();
            assert!(keys.iter().all(|found| found.id != key.id), "{delay} ms");
            was_found.push(enabled.is_ok());
        }
        was_found.dedup();
        assert_eq!(was_found, [true, false]);
    });
}

/// Two gateways. A request to the first is paused while the second serves others.
struct Race {
    gateway: Gateway,
    second: Gateway,
    pause_after_ms: u32,
    /// Whether the request has ended before the pause.
    has_ended_first: Cell<bool>,
}

/// Runs `attempt` with ever later pauses, until its request ends before the pause. Alice's bucket
/// `docs` exists at the start of each attempt.
fn in_each_gap(attempt: impl AsyncFn(&Race)) {
    on_one_thread(async {
        let mut options = Options {
            gateways: 2,
            ..with_calls()
        };
        options.objects.keys = Some(key_settings(7));
        let cluster = crate::support::start(options).await;
        add_users(&cluster).await;
        let mut race = Race {
            gateway: Gateway::start(&cluster, 0).await,
            second: Gateway::start(&cluster, 1).await,
            pause_after_ms: 0,
            has_ended_first: Cell::new(false),
        };
        while !race.has_ended_first.get() {
            race.other("PUT /docs -> 200").await;
            // Let both gateways cache the settings of the bucket.
            race.other("HEAD /docs -> 200").await;
            race.gateway.send_request("HEAD /docs", "").await;
            attempt(&race).await;
            race.pause_after_ms += 1;
        }
        assert!(race.pause_after_ms > 2, "the request was never paused");
    });
}

impl Race {
    /// Runs a line of a script at the second gateway.
    async fn line(&self, line: &str) {
        self.second.line(line).await;
    }

    /// Like [`Self::line`], for a request of Alice.
    async fn other(&self, line: &str) {
        self.line(&format!("alice {line}")).await;
    }

    /// Sends a request to the first gateway, and runs the lines `others` during its pause.
    async fn send(&self, head: &str, body: &str, others: &[&str]) -> (u16, String) {
        let meanwhile = async {
            for line in others {
                self.other(line).await;
            }
        };
        self.send_with(head, body, meanwhile).await.0
    }

    async fn send_with<T>(
        &self,
        head: &str,
        body: &str,
        meanwhile: impl Future<Output = T>,
    ) -> ((u16, String), T) {
        let mut request = pin!(self.gateway.send(head, body));
        if let Ok(response) = timeout(self.pause_after_ms * MS, &mut request).await {
            self.has_ended_first.set(true);
            return (response, meanwhile.await);
        }
        // The request makes no progress while its future is not polled.
        let result = meanwhile.await;
        (request.await, result)
    }

    /// Begins an upload with a tag and one part. Returns its address, and the document that
    /// completes it.
    async fn begin_upload(&self) -> (String, String) {
        let begin = "POST /docs/a?uploads x-amz-tagging:a=b";
        let begun = self.second.send_request(begin, "").await;
        let id = element_text(&begun, "UploadId").unwrap();
        let upload = format!("/docs/a?uploadId={id}");
        self.other(&format!("PUT {upload}&partNumber=1 | part -> 200"))
            .await;
        let listed = self.second.send_request(&format!("GET {upload}"), "").await;
        let etag = element_text(&listed, "ETag").unwrap();
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        (upload, parts)
    }
}
