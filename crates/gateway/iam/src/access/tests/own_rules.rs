//! Tests the rules that kvfs adds to those of AWS: stricter access to forked buckets, reused names
//! that inherit no permissions, the refusal of a `Deny` that can never apply, and the budget that
//! limits the work of evaluating policies.

use admin_api::buckets::summary::HolderKind;

use super::aws_rules::with_fields;
use super::*;

#[test]
fn fork_needs_its_own_policy_for_a_user() {
    let acl = Acl::private("owner");
    let policy = bucket_policy(&format!("Allow * * {ANN}"));
    let found = [None, Some(&policy)].map(|policy| {
        let fork = BucketRules {
            is_fork: true,
            ..rules(&acl, policy)
        };
        is_allowed(Scope::Bucket(fork), &user("Allow * *"), "s3:GetObject")
    });
    assert_eq!(found, [false, true]);
    assert_eq!(
        ["", "Allow * *"].map(|own| user(own).has_no_policies()),
        [true, false]
    );
}

#[test]
fn denial_follows_a_renamed_user() {
    let mut caller = member(MemberKind::User, 5, "Allow * *", "");
    if let Caller::Within(identity) = &mut caller {
        Arc::make_mut(identity)
            .names
            .former
            .push(("bob".into(), 2..5));
    }
    let denial = bucket_policy("Deny * * arn:aws:iam::owner:user/bob");
    let found = [0, 4, 5].map(|revision| {
        can_read(
            &caller,
            "owner",
            &denial.clone().bound(None, &Since(revision)),
        )
    });
    assert_eq!(found, [false, false, true]);
}

#[test]
fn changed_statement_keeps_its_holder_only_from_denial_to_denial() {
    for (old, new, expected) in [
        ("Deny", "Deny", 3),
        ("Allow", "Deny", 7),
        ("Deny", "Allow", 7),
    ] {
        let before = bucket_policy(&format!("{old} Get* * {ANN}")).bound(None, &Since(3));
        let after = bucket_policy(&format!("{new} * * {ANN}")).bound(Some(&before), &Since(7));
        let found = after
            .bound_names()
            .map(|(named, revision)| (named.name, revision));
        assert_eq!(Vec::from_iter(found), [("ann", expected)], "{old} {new}");
    }
}

#[test]
fn removed_user_does_not_become_an_account() {
    let old = bucket_policy(&format!("Allow * * {ANN}"));
    let new = Policy::for_bucket(old.text().into(), Some(&old), &|_| false).unwrap();
    assert!(!can_read(&Caller::Account("ann".into()), "owner", &new));
}

#[test]
fn denial_must_name_something_that_exists() {
    #[rustfmt::skip]
    let table = [
        (json!({"Principal": {"AWS": ANN}}),                              true),
        (json!({"Principal": {"AWS": ANN.replace("ann", "eve")}}),        false),
        (json!({"Resource": "arn:aws:s3:::other/?"}),                     false),
        (json!({"Resource": null, "NotResource": "arn:aws:s3:::other/?"}), true),
    ];
    for (mut fields, expected) in table {
        fields["Effect"] = "Deny".into();
        let policy = Policy::for_bucket(with_fields(&fields), None, &|_| true).unwrap();
        let checked = policy.check_denials("b", None, &|_, member| {
            member == Some((MemberKind::User, "ann"))
        });
        assert_eq!(checked.is_ok(), expected, "{fields}");
    }
}

#[test]
fn survey_shows_what_the_public_may_do() {
    let acl = Acl::private("owner");
    let list = |operator: &str| {
        json!({
            "Action": "s3:ListBucket", "Condition": {operator: {"s3:prefix": "in/*"}},
        })
    };
    let outside =
        json!({"Action": "s3:GetObject", "Resource": null, "NotResource": "arn:aws:s3:::other/*"});
    for (fields, text, reach) in [
        (list("StringLike"), "list in in/", Reach::None),
        (
            list("StringNotLike"),
            "list (for some keys, or under conditions)",
            Reach::Some,
        ),
        (outside, "read", Reach::All),
        (
            json!({"Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/out"}),
            "read in out (for some keys, or under conditions)",
            Reach::None,
        ),
    ] {
        let policy = Policy::parse(with_fields(&fields)).unwrap();
        let survey = Survey {
            bucket: "b",
            rules: rules(&acl, Some(&policy)),
            caller: &Caller::Anonymous,
            budget: &Budget::default(),
        };
        let action = fields["Action"].as_str().unwrap();
        let holder = survey.holder();
        assert_eq!((holder.kind, &*holder.text), (HolderKind::Public, text));
        assert_eq!(survey.reach(action, "out/"), reach, "{fields}");

        survey.budget.spend(usize::MAX);
        assert_eq!(survey.reach(action, "out/"), Reach::Some);
    }
}

#[test]
fn costly_comparisons_exhaust_the_budget() {
    let acl = Acl::private("owner");
    #[rustfmt::skip]
    let table = [
        // operator      pattern  bytes of the value, too costly
        ("StringLike",   "a*",    1 << 20, false),
        ("StringLike",   "*a*",   1 << 20, true),
        ("StringLike",   "*a*",   1 << 16, false),
        ("StringLike",   "?*a*",  1 << 20, true),
        ("StringLike",   "*a?*",  1 << 16, true),
        ("StringEquals", "a",     1 << 20, true),
        ("StringEquals", "a",     1 << 16, false),
    ];
    for (operator, pattern, bytes, expected) in table {
        // The cost of a comparison is charged in advance, so it counts even though these
        // comparisons end at once.
        let condition = json!({operator: {"aws:Referer": pattern}});
        let policy = Policy::parse(with_fields(&json!({"Condition": condition}))).unwrap();
        let access = AccessRequest {
            caller: &Caller::Anonymous,
            action: "s3:GetObject",
            resource: "arn:aws:s3:::b/k",
            grant: None,
            case: Case::Exact,
            values: &|_, _| Some(vec!["a".repeat(bytes)]),
            budget: &Budget::default(),
        };
        // Leave only one step of the budget for each byte of the longest value.
        access.budget.spend(31 << 20);
        let verdict = authorize(Scope::Bucket(rules(&acl, Some(&policy))), &access);
        assert_eq!(
            verdict == Verdict::TooCostly,
            expected,
            "{condition} {bytes}"
        );
    }
}
