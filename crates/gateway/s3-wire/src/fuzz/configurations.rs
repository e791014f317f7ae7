//! Fuzz tests for the documents that configure a bucket, and for CORS preflights.
//!
//! Tools read a configuration, change one rule, and send it back. So each accepted document must
//! have the same meaning after it was written and parsed again.

use testkit::fuzz::{XML_TEXTS, edit};
use testkit::fuzz_target;

use crate::settings::website::Website;
use crate::settings::{cors, lifecycle, notification};
use crate::xml::XmlWriter;

const CORS: &str = "<CORSConfiguration>|<CORSRule>|<ID>|a|</ID>\
    |<AllowedMethod>|GET|</AllowedMethod>\
    |<AllowedOrigin>|https://*.a.test|</AllowedOrigin>|<AllowedHeader>|x-amz-*|</AllowedHeader>\
    |<ExposeHeader>|ETag|</ExposeHeader>|<MaxAgeSeconds>|60|</MaxAgeSeconds>|</CORSRule>\
    |</CORSConfiguration>";

const LIFECYCLE: &str = "<LifecycleConfiguration>|<Rule>|<ID>|a|</ID>|<Status>|Enabled|</Status>\
    |<Filter>|<And>|<Prefix>|p|</Prefix>|<Tag><Key>|k|</Key><Value>|v|</Value></Tag>\
    |<ObjectSizeLessThan>|9|</ObjectSizeLessThan>|</And>|</Filter>\
    |<Expiration>|<Days>|1|</Days>|</Expiration>|<NoncurrentVersionExpiration>\
    |<NoncurrentDays>|2|</NoncurrentDays>|<NewerNoncurrentVersions>|3|</NewerNoncurrentVersions>\
    |</NoncurrentVersionExpiration>|</Rule>\
    |<Rule><Status>Enabled</Status>|<Expiration>|<Date>|2030|-01-01|T|00|:00:00|Z|</Date>\
    |</Expiration>|</Rule>|</LifecycleConfiguration>";

const NOTIFICATION: &str = "<NotificationConfiguration>|<QueueConfiguration>|<Id>|a|</Id>\
    |<Queue>|arn:|kvfs|:sqs:|:|:|hook|</Queue>|<Event>|s3:|ObjectCreated|:|*|</Event>\
    |<Filter>|<S3Key>|<FilterRule><Name>|prefix|</Name>|<Value>|p|</Value>|</FilterRule>\
    |</S3Key>|</Filter>|</QueueConfiguration>|</NotificationConfiguration>";

/// Checks the round trip of CORS rules, and that a pattern has at most one `*`.
#[test]
fn cors_rules_survive_writing() {
    let words = [XML_TEXTS, &["PUT", "get", "<AllowedOrigin/>", "<ID/>"]].concat();
    cors::parse(&edit(CORS, &[], &[])).unwrap();
    fuzz_target!(|input: &[u8]| {
        let Ok(rules) = cors::parse(&edit(CORS, input, &words)) else {
            return;
        };
        for pattern in rules
            .iter()
            .flat_map(|rule| rule.origins.iter().chain(&rule.headers))
        {
            assert!(pattern.matches('*').count() <= 1, "{pattern}");
        }
        let written = XmlWriter::document("CORSConfiguration", "", |xml| cors::write(&rules, xml));
        assert_eq!(cors::parse(written.as_bytes()), Ok(rules));
    });
}

#[test]
fn preflights_allow_only_what_a_rule_names() {
    let words = [
        "http://", ".a.test", "PUT", "X-AMZ-", "cookie", "*", ",", " ", "é",
    ];
    let sample = "https://|b|.|a.test|\n|GET|\n|x-amz-|date|,| |X-Amz-|acl";
    let rules = cors::parse(&edit(CORS, &[], &[])).unwrap();
    fuzz_target!(|input: &[u8]| {
        let text = String::from_utf8_lossy(&edit(sample, input, &words)).into_owned();
        let [origin, method, headers] = text.splitn(3, '\n').collect::<Vec<_>>()[..] else {
            return;
        };
        let names = headers
            .split(',')
            .map(|name| name.trim().to_ascii_lowercase());
        let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
        let is_named = origin.starts_with("https://")
            && origin.ends_with(".a.test")
            && method == "GET"
            && names.len() <= 100
            && names.iter().all(|name| name.starts_with("x-amz-"));
        let allowed = cors::allow(&rules, origin, method, headers);
        assert_eq!(allowed.is_some(), is_named, "{text}");
    });
}

/// Checks the round trip of lifecycle rules, and that a rule with an age never deletes a new object
/// at once.
#[test]
fn lifecycle_rules_survive_writing() {
    #[rustfmt::skip]
    let own = [
        "Disabled", "rule-2", "9999", "1969", "-12-31", "23", "-01:00", "<Prefix>q</Prefix>", "<Filter/>",
        "<Transition/>", "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>",
        "<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan>",
        "<ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>",
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
         </AbortIncompleteMultipartUpload>",
    ];
    let words = [XML_TEXTS, &own].concat();
    lifecycle::parse(&edit(LIFECYCLE, &[], &[])).unwrap();
    fuzz_target!(|input: &[u8]| {
        let Ok(rules) = lifecycle::parse(&edit(LIFECYCLE, input, &words)) else {
            return;
        };
        for rule in &rules {
            assert_ne!(rule.expire, Some(lifecycle::Expire::Days(0)));
            assert_ne!(rule.old_versions, Some(0));
        }
        let written = XmlWriter::document("LifecycleConfiguration", "", |xml| {
            lifecycle::write(&rules, xml)
        });
        assert_eq!(lifecycle::parse(written.as_bytes()), Ok(rules));
    });
}

#[test]
fn notification_rules_survive_writing() {
    let own = [
        "minio",
        "aws",
        "webhook",
        ":",
        "ObjectRemoved",
        "Put",
        "Suffix",
        "hook-2",
    ];
    let words = [XML_TEXTS, &own].concat();
    notification::parse(&edit(NOTIFICATION, &[], &[])).unwrap();
    fuzz_target!(|input: &[u8]| {
        let Ok(rules) = notification::parse(&edit(NOTIFICATION, input, &words)) else {
            return;
        };
        let written = notification::document(&rules);
        assert_eq!(notification::parse(written.as_bytes()), Ok(rules));
    });
}

const WEBSITE: &str = "<WebsiteConfiguration>|<IndexDocument>|<Suffix>|i|</Suffix>|</IndexDocument>\
    |<ErrorDocument>|<Key>|e|</Key>|</ErrorDocument>|<RoutingRules>|<RoutingRule>|<Condition>\
    |<KeyPrefixEquals>|a/|</KeyPrefixEquals>|</Condition>|<Redirect>|<HostName>|h|</HostName>\
    |<HttpRedirectCode>|302|</HttpRedirectCode>|</Redirect>|</RoutingRule>|</RoutingRules>\
    |</WebsiteConfiguration>";

#[test]
fn websites_survive_writing() {
    let words = [
        XML_TEXTS,
        &["<ReplaceKeyWith/>", "<Protocol>https</Protocol>", "/"],
    ]
    .concat();
    Website::parse(&edit(WEBSITE, &[], &[])).unwrap();
    fuzz_target!(|input: &[u8]| {
        if let Ok(site) = Website::parse(&edit(WEBSITE, input, &words)) {
            assert_eq!(Website::parse(site.document().as_bytes()), Ok(site));
        }
    });
}
