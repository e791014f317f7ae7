//! Tables of the rules of IAM and S3: conditions, principals, ACLs and object lock.

use super::*;
use crate::access::arn::{Arn, as_number, is_account, with_account_number};
use crate::access::lock::{Mode, ObjectLock, Retention};
use crate::access::policy::{ENCRYPTION, has_value, is_key, names_action, s3_action};
use crate::access::survey::permission_in_acl;

/// Returns a document that allows everything to everybody, with these fields changed. A `null`
/// value removes its field.
pub(super) fn with_fields(fields: &Value) -> String {
    let mut statement =
        json!({"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"});
    let all = statement.as_object_mut().unwrap();
    all.extend(fields.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    json!({"Statement": statement}).to_string()
}

/// Decides a request that has the value `sent`, given as `KEY=VALUE`.
fn allows(bucket: BucketRules<'_>, caller: &Caller, action: &str, case: Case, sent: &str) -> bool {
    let values = |key: &str, any_case: bool| {
        let (name, value) = sent.split_once('=')?;
        (name == key || any_case && name.eq_ignore_ascii_case(key)).then(|| vec![value.into()])
    };
    let access = AccessRequest {
        caller,
        action,
        resource: "arn:aws:s3:::b/k",
        grant: None,
        case,
        values: &values,
        budget: &Budget::default(),
    };
    authorize(Scope::Bucket(bucket), &access).is_allowed()
}

/// Returns whether an `Allow` with this condition applies to a put, and whether a `Deny` does.
fn applies(
    condition: &Value,
    default: Option<&BucketEncryption>,
    case: Case,
    sent: &str,
) -> [bool; 2] {
    let acl = Acl::private("owner");
    [("Allow", "other"), ("Deny", "owner")].map(|(effect, caller)| {
        let text = with_fields(&json!({"Effect": effect, "Condition": condition}));
        let policy = Policy::parse(text).unwrap();
        let bucket = BucketRules {
            encryption: default,
            ..rules(&acl, Some(&policy))
        };
        let caller = Caller::Account(caller.into());
        allows(bucket, &caller, "s3:PutObject", case, sent) == (effect == "Allow")
    })
}

#[test]
fn conditions_hold_for_matching_requests() {
    const OWNER: &str = "aws:ResourceAccount";
    const TAG: &str = "s3:RequestObjectTag/A";
    const AGENT: &str = "aws:UserAgent";
    const AGE: &str = "s3:signatureAge";
    let kms = &*format!("{ENCRYPTION}=aws:kms");
    let aes = &*format!("{ENCRYPTION}=AES256");
    let own = "${aws:PrincipalAccount}";
    #[rustfmt::skip]
    let table = [
        // operator         key      expected  sent                       Allow, Deny apply
        ("StringEquals",    OWNER,   "owner",  "",                        [true, true]),
        ("StringEquals",    OWNER,   "other",  "",                        [false, false]),
        ("StringEquals",    OWNER,   own,      "",                        [false, true]),
        ("Null",            OWNER,   "false",  "",                        [true, true]),
        ("StringEquals",    AGENT,   "a*",     "aws:useragent=a",         [false, false]),
        ("StringEquals",    AGENT,   "a?",     "aws:useragent=a",         [false, false]),
        ("StringEquals",    AGENT,   "a*?",    "aws:useragent=a*?",       [true, true]),
        ("StringEquals",    AGENT,   "a",      "aws:useragent=A",         [false, false]),
        ("StringEquals",    TAG,     "x",      "s3:requestobjecttag/a=x", [false, true]),
        ("StringNotEquals", TAG,     "x",      "s3:requestobjecttag/a=x", [true, true]),
        ("StringLike",      KMS_KEY, "*",      kms,                       [false, true]),
        ("StringLike",      KMS_KEY, "*",      aes,                       [false, false]),
        ("Null",            KMS_KEY, "true",   kms,                       [true, true]),
        ("StringEquals",    AGENT,   "${aws:Referer}", "aws:useragent=a", [false, false]),
        ("StringNotEquals", AGENT,   "${aws:Referer}", "aws:useragent=a", [false, true]),
        ("ForAllValues:StringEquals", AGENT, "a", "",                     [true, true]),
        ("ForAnyValue:StringEquals",  AGENT, "a", "",                     [false, false]),
        ("NumericGreaterThanEquals",  AGE,   "5", "s3:signatureage=5",    [true, true]),
        ("NumericGreaterThanEquals",  AGE,   "5", "s3:signatureage=4",    [false, false]),
        ("NumericEquals",             AGE,   "0", "s3:signatureage=-0",   [true, true]),
        ("Bool", "aws:PrincipalIsAWSService", "false", "",                [true, true]),
    ];
    for (operator, key, value, sent, expected) in table {
        let condition = json!({operator: {key: value}});
        assert_eq!(
            applies(&condition, None, Case::Exact, sent),
            expected,
            "{condition} {sent}"
        );
    }
}

#[test]
fn unknown_tags_and_default_encryption_count_only_for_a_denial() {
    let tagged = json!({"StringEquals": {"s3:ExistingObjectTag/a": "x"}});
    assert_eq!(applies(&tagged, None, Case::AnyTags, ""), [false, true]);
    for (is_kms, kind) in [(true, "aws:kms"), (false, "AES256")] {
        let default = BucketEncryption {
            is_kms,
            key_id: None,
            has_bucket_key: false,
        };
        let condition = json!({"StringEquals": {ENCRYPTION: kind}});
        assert_eq!(
            applies(&condition, Some(&default), Case::Exact, ""),
            [false, true]
        );
    }
}

#[test]
fn keys_describe_the_principal() {
    let [user, role] =
        [MemberKind::User, MemberKind::Role].map(|kind| member(kind, 0, "", "Allow * *"));
    #[rustfmt::skip]
    let table = [
        // caller key                in a policy of, value
        (&user, "aws:username",      "owner", Some("ann")),
        (&user, "aws:username",      "other", Some("owner")),
        (&role, "aws:username",      "owner", None),
        (&user, "aws:userid",        "owner", Some("ID")),
        (&role, "aws:userid",        "owner", Some("ID:job")),
        (&user, "aws:principaltype", "owner", Some("User")),
        (&role, "aws:principaltype", "owner", Some("AssumedRole")),
    ];
    for (caller, key, owner, expected) in table {
        let found = caller.value(key, owner).map(|values| values.concat());
        assert_eq!(found.as_deref(), expected, "{key} {owner}");
    }
    assert_eq!(user.name(), "ann");
    assert_eq!(user.principal().unwrap(), "user/ann");
    assert_eq!(role.principal().unwrap(), "assumed-role/ann/job");
}

#[test]
fn keys_belong_to_certain_actions() {
    #[rustfmt::skip]
    let table = [
        // key                       with a value             without
        ("s3:requestobjecttag/a",    "s3:PutObjectTagging",   "s3:GetObject"),
        ("s3:if-none-match",         "s3:PutObject",          "s3:DeleteObject"),
        ("s3:locationconstraint",    "s3:CreateBucket",       "s3:PutObject"),
        ("s3:object-lock-legal-hold", "s3:PutObjectLegalHold", "s3:PutObjectRetention"),
    ];
    for (key, with, without) in table {
        assert!(
            is_key(key) && has_value(with, key) && !has_value(without, key),
            "{key}"
        );
    }
    assert!(has_value("s3:GetObject", "aws:referer"));
    assert!(!is_key("sts:ExternalId"));
}

#[test]
fn names_of_actions_ignore_case() {
    assert_eq!(s3_action("S3:getobject"), Some("s3:GetObject"));
    let found =
        ["S3:GET*", "s3:GetObjec?", "s3:Put*"].map(|entry| names_action(entry, "s3:GetObject"));
    assert_eq!(found, [true, true, false]);
}

#[test]
fn invalid_elements_are_refused_by_name() {
    let provider = "arn:aws:iam::owner:oidc-provider/id.test";
    #[rustfmt::skip]
    let table = [
        (Kind::Bucket,   json!({"Principal": "ann"}),                     "Principal ann"),
        (Kind::Bucket,   json!({"Principal": {}}),                        "Principal {}"),
        (Kind::Bucket,   json!({"Principal": {"Federated": provider}}),   "Principal Federated"),
        (Kind::Trust,    json!({"Principal": {"Federated": ANN}}),        "Principal arn"),
        (Kind::Identity, json!({"Principal": null, "Resource": null}),    "no Resource"),
        (Kind::Bucket,   json!({"Condition": {}, "Resource": 1}),         "Resource of"),
        (Kind::Bucket,   json!({"Condition": 1}),                         "Condition of"),
        (Kind::Bucket,   json!({"Condition": {"Null": {"aws:SourceVpc": true}}}), "no VPCs"),
    ];
    for (kind, fields, part) in table {
        let error = Policy::of_kind(kind, &with_fields(&fields)).unwrap_err();
        assert!(error.message.contains(part), "{fields}: {}", error.message);
    }
    let is_own = |resource| {
        bucket_policy(&format!("Allow * {resource} *"))
            .check_resources("b")
            .is_ok()
    };
    assert_eq!(
        ["b", "b/k", "*", "bb"].map(is_own),
        [true, true, true, false]
    );
}

#[test]
fn only_identity_policies_allow_actions_on_the_account() {
    let action = "s3:ListAllMyBuckets";
    assert!(is_allowed(Scope::Account, &user("Allow * *"), action));
    let acl = Acl::private("owner");
    let policy = bucket_policy("Allow * * *");
    assert!(!is_allowed(
        Scope::Bucket(rules(&acl, Some(&policy))),
        &Caller::Anonymous,
        action
    ));
}

#[test]
fn strongest_principal_counts_in_any_order() {
    for [first, second] in [["owner", ANN], [ANN, "owner"]] {
        let policy = bucket_policy(&format!("Allow * * {first}; Allow * * {second}"));
        assert!(can_read(&user(""), "owner", &policy));
    }
}

#[test]
fn denial_of_deletes_covers_only_the_null_version() {
    let acl = Acl::private("owner");
    let caller = user("Allow * *; Deny DeleteObject *");
    let bucket = BucketRules {
        versioning: Versioning::Suspended,
        ..rules(&acl, None)
    };
    let found = ["s3:versionid=null", "s3:versionid=7"]
        .map(|sent| allows(bucket, &caller, "s3:DeleteObjectVersion", Case::Exact, sent));
    assert_eq!(found, [false, true]);
}

#[test]
fn accounts_have_twelve_digits() {
    // Stored policies contain this number, so the hash must never change.
    assert_eq!(account_number("owner"), "179587027057");
    assert!(is_account("owner", "179587027057") && !is_account("other", "179587027057"));
    assert_eq!(as_number("ann*"), None);
    for name in ["123", "twelve-chars"] {
        assert_eq!(as_number(name), Some(account_number(name)));
    }
    let managed = "arn:aws:iam::aws:policy/ReadOnly";
    assert_eq!(with_account_number(managed).unwrap(), managed);
    for rest in ["", "a\nb"] {
        assert!(Arn::parse(&format!("arn:aws:iam::owner:user/{rest}")).is_none());
    }
}

#[test]
fn acl_gives_only_the_actions_of_its_permissions() {
    #[rustfmt::skip]
    let table = [
        ("s3:ListBucket",        Some(Permission::Read)),
        ("s3:GetBucketLocation", Some(Permission::Read)),
        ("s3:PutObject",         Some(Permission::Write)),
        ("s3:GetBucketAcl",      Some(Permission::ReadAcp)),
        ("s3:PutBucketAcl",      Some(Permission::WriteAcp)),
        ("s3:PutBucketPolicy",   None),
    ];
    let acl = Acl::canned("bucket-owner-read", "ann", "bob").unwrap();
    for (action, needed) in table {
        assert_eq!(permission_in_acl(action), needed, "{action}");
        let found = ["ann", "bob"].map(|name| {
            needed.is_some_and(|needed| acl.grants(&Caller::Account(name.into()), needed, true))
        });
        assert_eq!(
            found,
            [needed.is_some(), needed == Some(Permission::Read)],
            "{action}"
        );
    }
    assert_eq!(
        ["ann", "bob", "eve"].map(|name| acl.names(name)),
        [true, true, false]
    );
    assert_eq!(
        PublicAccess::BLOCKED.document().matches(">true<").count(),
        4
    );
}

#[test]
fn a_retention_can_be_set_again_or_removed() {
    let retention = Some(Retention {
        mode: Mode::Compliance,
        until_ms: 172_800_005,
    });
    let lock = ObjectLock {
        retention,
        legal_hold: None,
    };
    assert!(lock.allow_retention(retention, 9, false).is_ok());

    // Only an empty document removes a retention.
    let parse =
        |inner: &str| Retention::parse(format!("<Retention>{inner}</Retention>").as_bytes());
    assert_eq!(parse("").unwrap(), None);
    assert!(parse("<Mode>COMPLIANCE</Mode>").is_err());
}
