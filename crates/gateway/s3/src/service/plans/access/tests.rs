//! The rules of the plans for access, on settings in memory.

use iam::access::PublicAccess;
use iam::access::acl::Acl;
use iam::access::grants::statements_in;
use iam::access::policy::{Name, Names, Policy};
use s3_wire::plans::access::{
    BucketChange, GrantMode, Grantee, HolderChange, HolderKind, Outcome, Permission,
};
use serde_json::{Value, json};

use super::bucket_plan::Draft;
use super::holder_plan;
use super::statements::{for_name, for_place, for_public};
use super::writes::Write;
use crate::model::Bucket;
use crate::subject::Subject;

/// A store in which the first user `sam` was removed at revision 7.
struct RemovedSam;

impl Names for RemovedSam {
    fn since(&self, name: Name<'_>) -> u64 {
        if name.name == "sam" { 7 } else { 0 }
    }

    fn is_renamed(&self, _: Name<'_>, _: u64) -> bool {
        false
    }
}

fn bucket(statements: &[Value]) -> Bucket {
    let text = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    Bucket {
        acl: Acl::private("admin"),
        policy: Some(Policy::for_bucket(text, None, &|arn| !arn.account.is_empty()).unwrap()),
        ..Bucket::default()
    }
}

fn draft(bucket: &Bucket, change: Value) -> Result<Draft<'static>, Outcome> {
    let change: BucketChange = serde_json::from_value(change).unwrap();
    Draft::of("b", bucket, &change, &RemovedSam)
}

fn public(bucket: &Bucket) -> String {
    let public = Subject::new("b", bucket).public();
    public.map(|holder| holder.text).unwrap_or_default()
}

fn everybody(resources: &[&str]) -> Value {
    let arns = resources.iter().map(|key| format!("arn:aws:s3:::b/{key}"));
    json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:Get*",
        "Resource": arns.collect::<Vec<_>>(),
    })
}

fn of_sam() -> Value {
    for_name("b", "admin", "user/sam", Permission::Write)
}

#[test]
fn an_unchanged_policy_is_never_written() {
    let before = bucket(&[of_sam()]);
    let remove = [Grantee::Public];
    let blocked = draft(&before, json!({ "block": true, "remove": remove })).unwrap();
    let writes = Vec::from_iter(blocked.writes.iter().map(|step| &step.write));
    assert_eq!(writes, [&Write::Block(Some(PublicAccess::BLOCKED))]);

    let text = before.policy.as_ref().unwrap().text().replace(',', ",\n");
    let saved = draft(&before, json!({ "policy": text })).unwrap();
    assert!(saved.writes.is_empty());
}

#[test]
fn a_new_user_gets_the_statement_of_a_former_one_only_by_name() {
    let before = bucket(&[of_sam()]);
    let is_orphaned = |name: &str| {
        let write = [Grantee::User(name.into())];
        let after = draft(&before, json!({ "write": write })).unwrap().bucket;
        after.policy.unwrap().names_former_holder(0, &RemovedSam)
    };
    assert!(is_orphaned("ann"));
    assert!(!is_orphaned("sam"));
}

#[test]
fn an_undo_does_not_write_the_statement_of_a_former_user() {
    let before = bucket(&[of_sam(), for_public(&["arn:aws:s3:::b/*".into()])]);
    let remove = [Grantee::User("sam".into()), Grantee::Public];
    let removed = draft(&before, json!({ "remove": remove, "block": true })).unwrap();
    let Some(Write::Policy {
        new: Some(text), ..
    }) = &removed.writes[0].undo
    else {
        panic!("the first write is not that of the policy");
    };
    assert!(text.contains("kvfs-public") && !text.contains("sam"));
}

#[test]
fn making_private_takes_out_only_the_folder() {
    #[rustfmt::skip]
    let cases: [(&[&str], Option<&str>, &str); 5] = [
        // resources        folder     what stays public
        (&["a/*", "c/*"],   Some("a"), "read in c/"),
        (&["a/*", "ab/*"],  Some("a"), "read in ab/"),
        (&["a/deep/*"],     Some("a"), ""),
        (&["*"],            Some("a"), "read"),
        (&["a/*", "c/*"],   None,      ""),
    ];
    for (resources, folder, rest) in cases {
        let before = bucket(&[everybody(resources), of_sam()]);
        let change = json!({ "make_private": true, "folder": folder });
        let after = draft(&before, change).unwrap().bucket;
        assert_eq!(public(&after), rest, "{resources:?}");
        assert!(statements_in(after.policy.unwrap().text()).contains(&of_sam()));
    }
}

#[test]
fn making_private_keeps_the_folders_that_are_too_many_to_list() {
    let mut resources: Vec<String> = (0..100).map(|nth| format!("a/{nth}/*")).collect();
    resources.push("z/*".into());
    let resources: Vec<&str> = resources.iter().map(String::as_str).collect();
    let before = bucket(&[everybody(&resources)]);
    let listed = Subject::new("b", &before).public_folders();
    assert_eq!(listed[0].prefix, "", "the list must not look complete");

    let change = json!({ "make_private": true, "folder": "a" });
    let after = draft(&before, change).unwrap().bucket;
    assert_eq!(public(&after), "read in z/");
}

#[test]
fn making_private_keeps_named_principals_and_clears_the_acl() {
    let mut shared = everybody(&["*"]);
    shared["Principal"] = json!({ "AWS": ["*", "bob"] });
    let mut before = bucket(&[shared]);
    before.acl = Acl::canned("public-read", "admin", "admin").unwrap();

    let after = draft(&before, json!({ "make_private": true })).unwrap();
    assert_eq!(public(&after.bucket), "");
    assert!(after.bucket.policy.unwrap().names("bob"));
}

#[test]
fn publishing_keeps_the_conditions_of_an_edited_statement() {
    let mut edited = for_public(&["arn:aws:s3:::b/a/*".into()]);
    edited["Condition"] = json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } });
    let change = json!({ "read": [Grantee::Public], "folder": "c" });
    let after = draft(&bucket(&[edited]), change).unwrap().bucket;
    assert_eq!(
        public(&after),
        "read in a/ (for some keys, or under conditions); read in c/"
    );
}

#[test]
fn a_block_of_public_policies_refuses_the_plan() {
    let mut before = bucket(&[of_sam()]);
    before.public_access = Some(PublicAccess::BLOCKED);
    let refused = draft(&before, json!({ "read": [Grantee::Public] }));
    assert!(matches!(refused, Err(Outcome::Refused(_))));
}

fn permission_for(place: &str, permission: Permission, mode: GrantMode) -> HolderChange {
    HolderChange {
        kind: HolderKind::User,
        name: "ann".into(),
        grant: [(place.into(), permission)].into(),
        mode,
        remove: Vec::new(),
    }
}

/// Returns the policy of a writer of `inbox`, without one of its actions.
fn writer_without(action: &str) -> String {
    let text = json!({ "Statement": for_place("inbox", Permission::Write) }).to_string();
    text.replace(&format!("\"{action}\","), "")
}

#[test]
fn edited_statements_change_only_with_their_permission() {
    let old = writer_without("s3:DeleteObject");
    #[rustfmt::skip]
    let cases = [
        // place  permission         mode                stays  warns
        ("other", Permission::Read,  GrantMode::Add,     true,  false),
        ("inbox", Permission::Read,  GrantMode::Add,     true,  true),
        ("inbox", Permission::Write, GrantMode::Replace, true,  true),
        ("inbox", Permission::Read,  GrantMode::Set,     false, true),
        ("other", Permission::Read,  GrantMode::Replace, false, false),
    ];
    for (place, permission, mode, stays, warns) in cases {
        let change = permission_for(place, permission, mode);
        let (plan, new) = holder_plan::plan(&change, Some(&old)).unwrap();
        let is_kept = statements_in(&new.unwrap()).contains(&statements_in(&old)[0]);
        assert_eq!(is_kept, stays, "{change:?}");
        assert_eq!(!plan.warnings.is_empty(), warns, "{change:?}");
    }
}

#[test]
fn readers_get_the_tags_of_versions_and_older_statements_count_as_unedited() {
    let change = permission_for("inbox", Permission::Write, GrantMode::Add);
    let (_, new) = holder_plan::plan(&change, None).unwrap();
    assert!(new.unwrap().contains("s3:GetObjectVersionTagging"));

    let old = writer_without("s3:GetObjectVersionTagging");
    let (plan, new) = holder_plan::plan(&change, Some(&old)).unwrap();
    assert_eq!(new, Some(old));
    assert!(plan.result.edited.is_empty());
}
