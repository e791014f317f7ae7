//! Compares the summary of who can access a bucket with real requests, for generated policies and
//! ACLs.

use std::collections::BTreeSet;

use admin_api::buckets::summary::{HolderKind, ObjectPermissions, Reach};
use iam::Identities;
use iam::access::Caller;
use platform::Entropy;
use s3::diagnostics::summary::Subject;
use s3::service::AdminCaller;
use serde_json::Value;
use testkit::entropy::SeededEntropy;

use super::identities::{ADD_ANN, lines};
use super::*;

pub(super) const KEYS: [&str; 5] = ["a", "x/a", "x/y/b.txt", "ann/a", "z.txt"];

/// Generates settings for the bucket `docs` of alice.
pub(super) struct Draw(pub SeededEntropy);

impl Draw {
    pub fn pick<T: Clone>(&self, all: &[T]) -> T {
        all[self.0.u64() as usize % all.len()].clone()
    }

    /// Gives the bucket and ann new permissions.
    pub async fn permissions(&self, run: &mut Run) {
        let flag = || self.pick(&[false, false, false, true]);
        let acl = self.pick(&["private", "private", "public-read", "public-read-write"]);
        let (ignores, restricts) = (flag(), flag());
        let script = format!(
            "alice PUT /docs?acl x-amz-acl:{acl} -> 200
            alice PUT /docs?publicAccessBlock | <PublicAccessBlockConfiguration>\
            <IgnorePublicAcls>{ignores}</IgnorePublicAcls>\
            <RestrictPublicBuckets>{restricts}</RestrictPublicBuckets>\
            </PublicAccessBlockConfiguration> -> 200"
        );
        lines(run, &script).await;
        // The store refuses some combinations of actions and conditions.
        while status(run, "alice PUT /docs?policy", &self.policy(true)).await != 204 {}
        let put = "Action=PutUserPolicy&UserName=ann&PolicyName=p&PolicyDocument";
        while status(
            run,
            "alice POST /",
            &format!("{put}={}", self.policy(false)),
        )
        .await
            != 200
        {}
    }

    fn policy(&self, has_principal: bool) -> String {
        let all: Vec<_> = (0..self.pick(&[1, 2, 4]))
            .map(|_| self.statement(has_principal))
            .collect();
        json!({ "Version": "2012-10-17", "Statement": all }).to_string()
    }

    fn statement(&self, has_principal: bool) -> Value {
        let action = || {
            self.pick(&[
                "s3:GetObject",
                "s3:ListBucket",
                "s3:PutObject",
                "s3:*Object",
            ])
        };
        let places = [
            "",
            "*",
            "/*",
            "/x/*",
            "/x/y/*",
            "/a",
            "/*.txt",
            "/?/*",
            "/${aws:username}/*",
        ];
        let resource = || format!("arn:aws:s3:::docs{}", self.pick(&places));
        let mut statement = json!({
            "Effect": self.pick(&["Allow", "Allow", "Allow", "Deny"]),
            "Action": [action(), action()],
        });
        statement[self.pick(&["Resource", "Resource", "NotResource"])] =
            json!([resource(), resource()]);
        if has_principal {
            let who = self.pick(&["*", "*", "bob", "alice", "arn:aws:iam::alice:user/ann"]);
            statement["Principal"] = json!({ "AWS": who });
        }
        if self.pick(&[false, false, true]) {
            statement["Condition"] = self.pick(&[
                json!({ "StringLike": { "s3:prefix": "x/*" } }),
                json!({ "StringEquals": { "aws:Referer": "good" } }),
                json!({ "StringNotEquals": { "aws:username": "ann" } }),
            ]);
        }
        statement
    }
}

pub(super) async fn status(run: &Run, head: &str, body: &str) -> u16 {
    let response = run
        .router
        .clone()
        .oneshot(run.request(head, body.to_string()));
    response.await.unwrap().status().as_u16()
}

/// Returns the requests for a key with the permission that each needs. None changes the stored
/// objects.
fn requests(key: &str, permissions: ObjectPermissions) -> [(String, Reach); 4] {
    [
        (format!("GET /docs?prefix={key}"), permissions.list),
        (format!("GET /docs/{key}"), permissions.read),
        (
            format!("PUT /docs/{key} if-none-match:*"),
            permissions.write,
        ),
        (format!("DELETE /docs/{key}-gone"), permissions.delete),
    ]
}

#[test]
fn the_summary_agrees_with_real_requests() {
    on_one_thread(async {
        let mut run = Run::simulated().await;
        lines(&mut run, ADD_ANN).await;
        run.line("alice PUT /docs -> 200").await;
        for key in KEYS {
            run.line(&format!("alice PUT /docs/{key} -> 200")).await;
        }
        let operator = AdminCaller::with_token(&run.service, &Request::new(()).into_parts().0);
        let draw = Draw(SeededEntropy::new(1));
        let mut outcomes = BTreeSet::new();
        for _ in 0..40 {
            draw.permissions(&mut run).await;
            let bucket = run
                .store
                .bucket(&domain::BucketName::parse("docs").unwrap())
                .await
                .unwrap();
            let subject = Subject::new("docs", &bucket);
            let summary = subject
                .summary(&*run.store, &operator, "", false)
                .await
                .unwrap();
            let listed = summary.access.unwrap();
            let callers = [
                ("-", Caller::Anonymous),
                ("alice", Caller::Account("alice".into())),
                ("bob", Caller::Account("bob".into())),
                ("ann", run.store.directory().user("alice", "ann").unwrap()),
            ];
            for ((user, caller), key) in callers
                .iter()
                .flat_map(|caller| KEYS.map(|key| (caller, key)))
            {
                let own = subject.holder(caller);
                let folder = own
                    .folders
                    .iter()
                    .rfind(|folder| key.starts_with(&folder.prefix));
                let permissions = folder.map_or(own.permissions, |folder| folder.permissions);
                for (nth, (request, reach)) in requests(key, permissions).into_iter().enumerate() {
                    let head = format!("{user} {request} referer:{}", draw.pick(&["good", "bad"]));
                    let is_allowed = status(&run, &head, "").await != 403;
                    let case = format!(
                        "{head}\n{own:?}\n{:?}",
                        bucket.policy.as_ref().map(|policy| policy.text())
                    );
                    assert_ne!(
                        reach,
                        if is_allowed { Reach::None } else { Reach::All },
                        "{case}"
                    );
                    outcomes.insert((nth, reach, is_allowed));

                    let mut lines = listed.iter().filter(|holder| {
                        holder.name == *user
                            || holder.kind == HolderKind::Public
                            || holder.name == "*" && *user == "bob"
                    });
                    assert!(
                        !is_allowed
                            || lines.any(
                                |holder| requests(key, holder.permissions)[nth].1 > Reach::None
                            ),
                        "{case}"
                    );
                    assert!(
                        !is_allowed || *user != "-" || summary.brief.is_public,
                        "{case}"
                    );
                }
            }
        }
        // A summary that always says "some" must not pass.
        assert_eq!(outcomes.len(), 4 * 4, "{outcomes:?}");
    });
}
