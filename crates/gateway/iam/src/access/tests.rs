//! Tests of decisions for users, roles and tokens, and of the surveys that summarize them.

mod aws_rules;
mod own_rules;

use std::sync::Arc;

use admin_api::buckets::summary::Reach;
use domain::encryption::BucketEncryption;
use domain::version::Versioning;
use serde_json::{Value, json};

use super::arn::account_number;
use super::caller::{Identity, Member, NameHistory, NamedPolicy, Session, WebIdentity};
use super::policy::{KMS_KEY, Kind, Name, Names, Policy, with_version};
use super::survey::Survey;
use super::*;

const ANN: &str = "arn:aws:iam::owner:user/ann";

/// Returns a document. Each statement is `EFFECT ACTION RESOURCE [PRINCIPAL]`, and `;` ends it.
fn document(statements: &str) -> String {
    let statement = |text: &str| {
        let words: Vec<_> = text.split_whitespace().collect();
        let mut statement = json!({
            "Effect": words[0],
            "Action": format!("s3:{}", words[1]),
            "Resource": format!("arn:aws:s3:::{}", words[2]),
        });
        if let Some(principal) = words.get(3) {
            statement["Principal"] = json!({"AWS": principal});
        }
        statement
    };
    json!({"Statement": statements.split(';').map(statement).collect::<Value>()}).to_string()
}

fn bucket_policy(statements: &str) -> Policy {
    Policy::for_bucket(document(statements), None, &|_| true).unwrap()
}

/// Returns the user or role `ann` of the account `owner`. It has had its name since revision
/// `since` of the identities. An empty text stands for no policy.
fn member(kind: MemberKind, since: u64, own: &str, session: &str) -> Caller {
    let parse = |text: &str| {
        (!text.is_empty()).then(|| Policy::of_kind(Kind::Identity, &document(text)).unwrap())
    };
    let named = |policy| NamedPolicy {
        label: "its policy".into(),
        policy,
    };
    Caller::Within(Arc::new(Identity {
        account: "owner".into(),
        member: Some(Arc::new(Member {
            kind,
            name: "ann".into(),
            path: "/".into(),
            id: "ID".into(),
        })),
        names: NameHistory {
            since,
            former: Vec::new(),
        },
        policies: Vec::from_iter(parse(own).map(named).map(Arc::new)),
        session: parse(session).map(|policy| Session {
            name: "job".into(),
            policy: Some(policy),
            claims: Default::default(),
        }),
    }))
}

fn user(own: &str) -> Caller {
    member(MemberKind::User, 0, own, "")
}

fn rules<'a>(acl: &'a Acl, policy: Option<&'a Policy>) -> BucketRules<'a> {
    BucketRules {
        is_fork: false,
        acl,
        policy,
        public_access: PublicAccess::default(),
        ownership: None,
        versioning: Versioning::Never,
        encryption: None,
    }
}

/// Decides a request for the key `ann/k` in the bucket `b`.
fn is_allowed(scope: Scope<'_>, caller: &Caller, action: &str) -> bool {
    let access = AccessRequest {
        caller,
        action,
        resource: "arn:aws:s3:::b/ann/k",
        grant: None,
        case: Case::Exact,
        values: &|_, _| None,
        budget: &Budget::default(),
    };
    authorize(scope, &access).is_allowed()
}

fn can_read(caller: &Caller, owner: &str, policy: &Policy) -> bool {
    let acl = Acl::private(owner);
    is_allowed(
        Scope::Bucket(rules(&acl, Some(policy))),
        caller,
        "s3:GetObject",
    )
}

#[test]
fn user_needs_a_permission_of_its_own_and_one_of_its_account() {
    #[rustfmt::skip]
    let table = [
        // own policy                   owner    the bucket allows it to        allowed
        ("",                            "owner", "other",                       false),
        ("Allow * *",                   "owner", "other",                       true),
        ("Allow * b/${aws:username}/*", "owner", "other",                       true),
        ("",                            "owner", "owner",                       false),
        ("",                            "owner", "*",                           true),
        ("",                            "owner", ANN,                           true),
        ("",                            "owner", "arn:aws:iam::owner:user/bob", false),
        ("",                            "owner", "arn:aws:iam::owner:role/ann", false),
        ("",                            "owner", "arn:aws:iam::other:user/ann", false),
        ("Deny * *",                    "owner", ANN,                           false),
        ("",                            "other", ANN,                           false),
        ("Allow * *",                   "other", &account_number("owner"),      true),
        ("Allow * *",                   "other", &account_number("other"),      false),
    ];
    for (own, owner, principal, expected) in table {
        let policy = bucket_policy(&format!("Allow * * {principal}"));
        let found = can_read(&user(own), owner, &policy);
        assert_eq!(found, expected, "{own:?} {owner} {principal}");
    }
}

#[test]
fn only_the_owner_can_repair_a_policy_that_denies_everything() {
    let acl = Acl::private("owner");
    let policy = bucket_policy("Deny * * *");
    let bucket = Scope::Bucket(rules(&acl, Some(&policy)));
    let callers = [
        Caller::Account("owner".into()),
        Caller::Account("other".into()),
        user("Allow * *"),
    ];
    let found = callers.map(|caller| is_allowed(bucket, &caller, "s3:PutBucketPolicy"));
    assert_eq!(found, [true, false, false]);
}

#[test]
fn no_policy_hands_a_bucket_over() {
    let policy = bucket_policy("Allow * * *");
    let role = member(MemberKind::Role, 0, "Allow * *", "Allow * *");
    let account = Caller::Account("owner".into());
    for caller in [account, user("Allow * *"), role, Caller::Anonymous] {
        for owner in ["owner", "other"] {
            let acl = Acl::private(owner);
            let bucket = Scope::Bucket(rules(&acl, Some(&policy)));
            let is_owner = caller.account() == Some(owner);
            for (action, expected) in [
                ("s3:GetBucketPolicy", is_owner),
                ("s3:PutBucketPolicy", is_owner),
                ("s3:DeleteBucketPolicy", is_owner),
                ("s3:GetBucketPolicyStatus", true),
                ("s3:PutBucketAcl", caller != Caller::Anonymous),
            ] {
                let found = is_allowed(bucket, &caller, action);
                assert_eq!(found, expected, "{caller:?} {owner} {action}");
            }
        }
    }
}

#[test]
fn denial_stops_another_action_with_the_same_effect() {
    let acl = Acl::private("owner");
    #[rustfmt::skip]
    let table = [
        // denied               requested                     versioning             allowed
        ("DeleteObjectVersion", "s3:DeleteObject",            Versioning::Suspended, false),
        ("DeleteObjectVersion", "s3:DeleteObject",            Versioning::Enabled,   true),
        ("DeleteObject",        "s3:DeleteObjectVersion",     Versioning::Suspended, false),
        ("GetObject",           with_version("s3:GetObject"), Versioning::Never,     false),
        ("GetObject",           with_version("s3:GetObject"), Versioning::Suspended, true),
    ];
    for (denied, action, versioning, expected) in table {
        let caller = user(&format!("Allow * *; Deny {denied} *"));
        let bucket = BucketRules {
            versioning,
            ..rules(&acl, None)
        };
        let found = is_allowed(Scope::Bucket(bucket), &caller, action);
        assert_eq!(found, expected, "{action} {versioning:?}");
    }
}

#[test]
fn default_kms_key_of_a_bucket_counts_only_against_a_put() {
    let acl = Acl::private("owner");
    let default = BucketEncryption {
        is_kms: true,
        key_id: Some("two".into()),
        has_bucket_key: false,
    };
    #[rustfmt::skip]
    let table = [
        // caller  effect   operator           key    allowed
        ("owner",  "Deny",  "StringEquals",    "two", false),
        ("owner",  "Deny",  "StringEquals",    "one", true),
        ("other",  "Allow", "StringEquals",    "two", false),
        ("other",  "Allow", "StringNotEquals", "two", false),
        ("other",  "Allow", "StringNotEquals", "one", true),
    ];
    for (caller, effect, operator, key, expected) in table {
        let text = json!({"Statement": {
            "Effect": effect, "Principal": "*", "Action": "*", "Resource": "*",
            "Condition": {operator: {KMS_KEY: key}},
        }});
        let policy = Policy::parse(text.to_string()).unwrap();
        let bucket = Scope::Bucket(BucketRules {
            encryption: Some(&default),
            ..rules(&acl, Some(&policy))
        });
        let found = is_allowed(bucket, &Caller::Account(caller.into()), "s3:PutObject");
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn bucket_owner_owns_objects_without_an_acl_of_another_account() {
    let acl = Acl::private("owner");
    for (of_object, ownership, expected) in [
        (Acl::default(), Ownership::ObjectWriter, true),
        (Acl::private("other"), Ownership::ObjectWriter, false),
        (Acl::private("other"), Ownership::BucketOwnerEnforced, true),
    ] {
        let bucket = BucketRules {
            ownership: Some(ownership),
            ..rules(&acl, None)
        };
        let access = AccessRequest {
            caller: &Caller::Account("owner".into()),
            action: "s3:GetObject",
            resource: "arn:aws:s3:::b/k",
            grant: Some((&of_object, Permission::Read)),
            case: Case::Exact,
            values: &|_, _| None,
            budget: &Budget::default(),
        };
        let found = authorize(Scope::Bucket(bucket), &access).is_allowed();
        assert_eq!(found, expected, "{of_object:?} {ownership:?}");
    }
}

#[test]
fn only_a_private_acl_gives_nothing_to_others() {
    let acls = ["private", "bucket-owner-read", "public-read"]
        .map(|name| Acl::canned(name, "ann", "bob").unwrap());
    assert_eq!(
        acls.map(|acl| acl.gives_to_others(&["ann"])),
        [false, true, true]
    );
}

#[test]
fn session_policy_only_limits() {
    #[rustfmt::skip]
    let table = [
        // own policy    session policy  allowed
        ("Allow Get* *", "",             true),
        ("Allow Get* *", "Allow * *",    true),
        ("Allow Get* *", "Allow Put* *", false),
        ("Allow Get* *", "Deny * *",     false),
        ("Allow Put* *", "Allow * *",    false),
        ("",             "Allow * *",    false),
    ];
    for (own, session, expected) in table {
        let caller = member(MemberKind::Role, 0, own, session);
        let found = [
            is_allowed(Scope::Account, &caller, "s3:GetObject"),
            caller.has_statement_for("s3:GetObject"),
        ];
        assert_eq!(found, [expected; 2], "{own:?} {session:?}");
    }
    assert!(!Caller::Anonymous.has_statement_for("s3:GetObject"));
}

#[test]
fn role_trusts_users_by_name_and_accounts_as_a_whole() {
    let account = Caller::Account("owner".into());
    let limited = member(MemberKind::User, 0, "", "Allow Get* *");
    for (caller, principal, expected) in [
        (&user(""), ANN, true),
        (&user(""), "owner", false),
        (&limited, ANN, false),
        (&account, "owner", true),
        (&account, "other", false),
    ] {
        let text = json!({"Statement": {
            "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": principal},
        }});
        let trust = &Policy::of_kind(Kind::Trust, &text.to_string()).unwrap();
        let role = Scope::Role {
            account: "owner",
            trust,
        };
        let found = is_allowed(role, caller, "sts:AssumeRole");
        assert_eq!(found, expected, "{caller:?} {principal}");
    }
}

#[test]
fn role_trusts_only_the_named_tokens_of_its_provider() {
    let action = "sts:AssumeRoleWithWebIdentity";
    let text = json!({"Statement": {
        "Effect": "Allow", "Action": action,
        "Principal": {"Federated": "arn:aws:iam::owner:oidc-provider/id.test"},
        "Condition": {"StringEquals": {"id.test:sub": "ann"}},
    }});
    let trust = &Policy::of_kind(Kind::Trust, &text.to_string()).unwrap();
    let role = Scope::Role {
        account: "owner",
        trust,
    };

    let for_all_tokens = text
        .to_string()
        .replace("id.test:sub", "sts:RoleSessionName");
    assert!(Policy::of_kind(Kind::Trust, &for_all_tokens).is_err());

    for (account, since, subject, expected) in [
        ("owner", 0, "ann", true),
        ("owner", 0, "bob", false),
        ("other", 0, "ann", false),
        ("owner", 1, "ann", false),
    ] {
        let token = WebIdentity {
            account: account.into(),
            host: "id.test".into(),
            since,
            claims: [("sub".into(), vec![subject.into()])].into(),
            plain_claims: None,
        };
        assert_eq!(token.subject(), format!("id.test:{subject}"));
        let found = is_allowed(role, &Caller::Token(token.into()), action);
        assert_eq!(found, expected, "{account} {since} {subject}");
    }
}

/// A fake in which every name has belonged to its current identity since this revision.
struct Since(u64);

impl Names for Since {
    fn since(&self, _: Name<'_>) -> u64 {
        self.0
    }

    fn is_renamed(&self, _: Name<'_>, _: u64) -> bool {
        false
    }
}

#[test]
fn unchanged_statement_gives_nothing_to_a_new_user_with_an_old_name() {
    let allow = format!("Allow Get* * {ANN}");
    let unbound = bucket_policy(&allow).bound(None, &Since(0));
    assert!(unbound.bindings().is_empty());

    let old = bucket_policy(&allow).bound(None, &Since(3));
    let role = member(MemberKind::Role, 7, "", "");
    assert_eq!(old.for_earlier_holder(&role), None);

    let new_ann = member(MemberKind::User, 7, "", "");
    for (statements, revision) in [
        (format!("{allow}; Allow Put* * other"), 3),
        (allow.replace("ann", "ANN"), 3),
        (allow.replace("Get*", "*"), 7),
        (allow, 7),
    ] {
        let new = bucket_policy(&statements).bound(Some(&old), &Since(7));
        let stored = Policy::from(String::from(new));
        assert_eq!(stored.bindings(), [(0, 0, revision)], "{statements}");
        assert_eq!(can_read(&new_ann, "owner", &stored), revision == 7);
        assert_eq!(stored.for_earlier_holder(&new_ann).is_none(), revision == 7);
    }
}

#[test]
fn survey_names_permissions_and_their_source() {
    let acl = Acl::private("owner");
    let survey = |caller: &Caller| {
        Survey {
            bucket: "b",
            rules: rules(&acl, None),
            caller,
            budget: &Budget::default(),
        }
        .holder()
    };
    let owner = survey(&Caller::Account("owner".into()));
    assert_eq!(owner.text, "list, read, write, delete");
    assert_eq!(owner.because, ["it owns the bucket"]);
    assert_eq!(survey(&user("")).text, "");

    #[rustfmt::skip]
    let table = [
        ("Allow GetObject b/*",                 "read"),
        ("Allow *Object b/in/*",                "read, write, delete in in/"),
        ("Allow GetObject b/${aws:username}/*", "read in ann/"),
        ("Allow GetObject b/*.txt",             "read (for some keys, or under conditions)"),
        ("Allow * *; Deny Delete* *",           "list, read, write"),
        ("Allow PutBucketPolicy b",             "s3:PutBucketPolicy"),
        ("Allow GetObject b/a/*; Allow GetObject b/a/b/*", "read in a/"),
    ];
    for (own, text) in table {
        let found = survey(&user(own));
        assert_eq!(found.text, text, "{own}");
        assert_eq!(found.because, ["statement 1 of its policy"], "{own}");
    }

    assert_eq!(survey(&user("Allow * b/${jwt:sub}/*")).text, "");

    // The id of a role differs in each of its sessions.
    let own = "Allow GetObject b/${aws:userid}/*";
    assert_eq!(survey(&user(own)).text, "read in ID/");
    let role = survey(&member(MemberKind::Role, 0, own, ""));
    assert_eq!(role.permissions.read, Reach::Some);
    assert!(role.folders.is_empty());
    assert_eq!(
        survey(&member(MemberKind::Role, 0, own, own)).name,
        "ann/job"
    );

    let mixed = survey(&user("Allow GetObject b/a/*; Allow PutObject b/*.txt"));
    assert_eq!(
        mixed.text,
        "write (for some keys, or under conditions); read in a/"
    );
}

#[test]
fn survey_follows_conditions_as_far_as_they_are_known() {
    let acl = Acl::private("owner");
    #[rustfmt::skip]
    let table = [
        // key           pattern  prefix  lists
        ("s3:prefix",    "in/*",  "in/",  Reach::All),
        ("s3:prefix",    "in/*",  "",     Reach::Some),
        ("s3:prefix",    "in/*",  "out/", Reach::None),
        ("aws:username", "ann",   "",     Reach::All),
        ("aws:username", "bob",   "",     Reach::None),
        ("aws:Referer",  "*",     "",     Reach::Some),
    ];
    for (key, pattern, prefix, expected) in table {
        let text = json!({"Statement": {
            "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*",
            "Condition": {"StringLike": {key: pattern}},
        }});
        let policy = Policy::parse(text.to_string()).unwrap();
        let survey = Survey {
            bucket: "b",
            rules: rules(&acl, Some(&policy)),
            caller: &user(""),
            budget: &Budget::default(),
        };
        assert_eq!(
            survey.reach("s3:ListBucket", prefix),
            expected,
            "{text} {prefix}"
        );
    }
}

#[test]
fn missing_variable_in_not_resource_opens_nothing_in_a_survey() {
    let acl = Acl::private("owner");
    let text = document("Allow * b/${aws:username}/* *").replace("Resource", "NotResource");
    let policy = Policy::parse(text).unwrap();
    let survey = Survey {
        bucket: "b",
        rules: rules(&acl, Some(&policy)),
        caller: &Caller::Anonymous,
        budget: &Budget::default(),
    };
    assert_eq!(survey.reach("s3:GetObject", ""), Reach::None);
}

#[test]
fn each_decision_adds_steps_unless_the_budget_is_spent() {
    let budget = Budget::default();
    budget.begin_decision();
    assert!(budget.spend((32 << 20) + 20_000) && !budget.is_spent());

    assert!(!budget.spend(1));
    budget.begin_decision();
    assert!(budget.is_spent());
}

#[test]
fn ownership_is_parsed_by_its_name_in_s3() {
    let found = ["BucketOwnerEnforced", ""].map(Ownership::parse);
    assert_eq!(found, [Some(Ownership::BucketOwnerEnforced), None]);
}
