//! Tests of the lifecycle rules.

use super::*;

fn document(rules: &str) -> String {
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
}

const RULE: &str = "<Rule><ID>a</ID><Filter><And><Prefix>logs/</Prefix><Tag><Key>k</Key>\
<Value>v</Value></Tag>\
    </And></Filter><Status>Enabled</Status><Expiration><Days>2</Days></Expiration></Rule>";

#[test]
fn documents_round_trip() {
    let other = "<Rule><Prefix>x</Prefix><Status>Disabled</Status><NoncurrentVersionExpiration>\
        <NoncurrentDays>3</NoncurrentDays><NewerNoncurrentVersions>1</NewerNoncurrentVersions>\
        </NoncurrentVersionExpiration><AbortIncompleteMultipartUpload>\
        <DaysAfterInitiation>7</DaysAfterInitiation>\
        </AbortIncompleteMultipartUpload></Rule>";
    let rules = parse(document(&format!("{RULE}{other}")).as_bytes()).unwrap();
    assert_eq!((&*rules[1].id, rules[1].keep_versions), ("rule-2", 1));
    let written = XmlWriter::document("LifecycleConfiguration", "", |xml| write(&rules, xml));
    assert_eq!(parse(written.as_bytes()), Ok(rules));
}

#[test]
fn wrong_documents_are_refused() {
    for (old, new, expected) in [
        ("Enabled", "enabled", Code::MalformedXML),
        ("<Days>2</Days>", "<Days>0</Days>", Code::InvalidArgument),
        (
            "<Days>2</Days>",
            "<Date>20200101</Date>",
            Code::MalformedXML,
        ),
        (
            "<Days>2</Days>",
            "<Date>2020-01-01T01:00:00Z</Date>",
            Code::MalformedXML,
        ),
        ("<Days>2</Days>", "", Code::MalformedXML),
        (
            "<Days>2</Days>",
            "<ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>",
            Code::MalformedXML,
        ),
        (
            "<Status>",
            "<NoncurrentVersionExpiration><NewerNoncurrentVersions>0</NewerNoncurrentVersions>\
             </NoncurrentVersionExpiration><Status>",
            Code::MalformedXML,
        ),
        (
            "<Expiration><Days>2</Days></Expiration>",
            "",
            Code::MalformedXML,
        ),
        ("<Prefix>", "<Suffix>x</Suffix><Prefix>", Code::MalformedXML),
        ("<Prefix>", "<And/><Prefix>", Code::MalformedXML),
        ("</And>", "</And><Prefix>x</Prefix>", Code::MalformedXML),
        (
            "<Status>",
            "<Transition><Date>20220927</Date></Transition><Status>",
            Code::MalformedXML,
        ),
        (
            "<Status>",
            "<Transition><Days>1</Days></Transition><Status>",
            Code::NotImplemented,
        ),
    ] {
        let changed = document(&RULE.replace(old, new));
        let parsed = parse(changed.as_bytes()).map_err(|error| error.code);
        assert_eq!(parsed, Err(expected), "{new}");
    }
    let long = document(&RULE.replace("<ID>a", &format!("<ID>{}", "a".repeat(256))));
    for wrong in [document(&format!("{RULE}{RULE}")), long] {
        let parsed = parse(wrong.as_bytes()).map_err(|error| error.code);
        assert_eq!(parsed, Err(Code::InvalidArgument));
    }
    assert!(parse(document("").as_bytes()).is_err());
}

#[test]
fn unknown_elements_and_misplaced_text_are_refused() {
    let actions = "<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays>\
        </NoncurrentVersionExpiration><AbortIncompleteMultipartUpload>\
        <DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>";
    let good = document(&RULE.replace("</Rule>", actions));
    assert!(parse(good.as_bytes()).is_ok());
    // Insert an unknown element after each tag, including in elements that contain text.
    for (at, _) in good
        .match_indices('>')
        .filter(|(at, _)| at + 1 < good.len())
    {
        let wrong = format!("{}<Other>1</Other>{}", &good[..=at], &good[at + 1..]);
        let parsed = parse(wrong.as_bytes()).map_err(|error| error.code);
        assert_eq!(parsed, Err(Code::MalformedXML), "{wrong}");
    }
    for element in ["<Filter>", "<And>"] {
        let wrong = good.replace(element, &format!("{element}tmp/"));
        assert!(parse(wrong.as_bytes()).is_err(), "{wrong}");
    }
}

/// Times are in days of 10 ms. An `m` is a delete marker.
#[test]
fn rules_choose_versions() {
    let rule = Rule {
        is_enabled: true,
        ..Rule::default()
    };
    let expire = |expire| Rule {
        expire: Some(expire),
        ..rule.clone()
    };
    let old = |days, keep_versions| Rule {
        old_versions: Some(days),
        keep_versions,
        ..rule.clone()
    };
    let newest = |keep_versions| Rule {
        keep_versions,
        ..rule.clone()
    };
    let all = Rule {
        all_versions: true,
        ..expire(Expire::Days(2))
    };
    use Due::{AllVersions, Object, Version};
    #[rustfmt::skip]
    let table = [
        // rule, versions, now, due
        (expire(Expire::Days(2)), "5", 29, vec![]),
        (expire(Expire::Days(2)), "5", 30, vec![Object]),
        (expire(Expire::Days(2)), "m5 1", 90, vec![]),
        (expire(Expire::Days(2)), "m5", 90, vec![Version(0)]),
        (expire(Expire::Date(50)), "5", 50, vec![Object]),
        (expire(Expire::OnlyMarkers), "5", 90, vec![]),
        (expire(Expire::OnlyMarkers), "m5", 6, vec![Version(0)]),
        (expire(Expire::OnlyMarkers), "m5 1", 90, vec![]),
        (old(1, 0), "25 15 5", 39, vec![Version(2)]),
        (old(1, 0), "25 15 5", 40, vec![Version(1), Version(2)]),
        (old(1, 1), "25 15 5", 90, vec![Version(2)]),
        (newest(2), "5 4 3 2 1", 5, vec![Version(3), Version(4)]),
        (newest(2), "m5 4 3", 90, vec![]),
        (all.clone(), "5 1", 29, vec![]),
        (all.clone(), "5 m2 1", 30, vec![AllVersions]),
        (all.clone(), "m5 1", 90, vec![]),
        (all, "m5", 90, vec![Version(0)]),
        (Rule { is_enabled: false, ..old(1, 0) }, "25 5", 90, vec![]),
    ];
    for (rule, versions, now, expected) in table {
        let seen = versions.split(' ').map(|text| Seen {
            modified_ms: text.trim_start_matches('m').parse().unwrap(),
            size: (!text.starts_with('m')).then_some(1),
            tags: &[],
        });
        let seen: Vec<_> = seen.collect();
        assert_eq!(
            due(
                &[rule],
                b"k",
                &seen,
                0,
                Now {
                    ms: now,
                    date_ms: now,
                    day_ms: 10
                }
            ),
            expected,
            "{versions} at {now}"
        );
    }
}

#[test]
fn filters_apply_to_objects() {
    let rules = parse(document(RULE).as_bytes()).unwrap();
    let tags = [("k".to_string(), "v".to_string())];
    for (key, tags, expected) in [
        ("logs/1", &tags[..], Some(3 * DAY_MS)),
        ("logs/1", &[], None),
        ("log", &tags, None),
    ] {
        let seen = Seen {
            modified_ms: 1,
            size: Some(1),
            tags,
        };
        let found = expiration(&rules, key.as_bytes(), &seen, DAY_MS);
        assert_eq!(found.map(|(date, _)| date), expected, "{key}");
    }
    let uploads = Rule {
        is_enabled: true,
        uploads: Some(1),
        ..Rule::default()
    };
    assert!(!aborts(std::slice::from_ref(&uploads), b"k", 5, 19, 10));
    assert!(aborts(&[uploads], b"k", 5, 20, 10));
}
