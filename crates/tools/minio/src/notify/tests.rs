//! Tests of the translation of settings into targets, and back.

use super::*;

/// The password in all cases, which no error and no printed line may contain.
const SECRET: &str = "s3cr3t";

/// Returns `NAME URL TOKEN`, or the status and the message of the refusal.
fn outcome(line: &str, stored: Option<&Broker>) -> String {
    let declare = |Line { kind, id, settings }| match stored {
        Some(stored) => Declared::new(kind, &id, merged(stored, settings)),
        None => Declared::new(kind, &id, settings),
    };
    match Line::parse(line).and_then(|line| line.map(declare).transpose()) {
        Ok(None) => "nothing".into(),
        Ok(Some(declared)) => match &declared.destination {
            Some(Destination { url, token }) => {
                let token = token.as_deref().unwrap_or("-");
                format!("{} {url} {token}", declared.name())
            }
            None => format!("{} off", declared.name()),
        },
        Err(refusal) => {
            assert!(!refusal.message.contains(SECRET), "{}", refusal.message);
            format!("{} {}", refusal.status.as_str(), refusal.message)
        }
    }
}

#[test]
fn settings_become_targets() {
    #[rustfmt::skip]
    let cases = [
        ("notify_webhook:a endpoint=http://h/?x=1 auth_token=Bearer b==", "a http://h/?x=1 Bearer b=="),
        ("notify_webhook endpoint=\"http://h\"  queue_limit=\"0\"",       "_ http://h -"),
        ("notify_webhook:a enable=off",                                   "a off"),
        ("notify_kafka brokers=k1:9092, k2,[::1]:1 topic=t",              "kafka-_ kafka://k1:9092,k2:9092,[::1]:1/t -"),
        ("notify_kafka:1 brokers=k topic=t tls=on tls_skip_verify=off",   "kafka-1 kafka+tls://k:9092/t -"),
        ("notify_kafka:1 brokers=k topic=t tls_skip_verify=true sasl_username=u client_tls_cert=c",
            "kafka-1 kafka://k:9092/t -"),
        ("notify_kafka:1 brokers=k sasl=on sasl_username=u sasl_password=a  b:c' topic=t",
            "kafka-1 kafka://k:9092/t?sasl=plain u:a  b:c'"),
        ("notify_kafka:1 brokers=k topic=t sasl=on sasl_username=u sasl_password=\"a tls=on\" sasl_mechanism=SHA512",
            "kafka-1 kafka://k:9092/t?sasl=scram-sha-512 u:a tls=on"),
        // MinIO stores these defaults with each target.
        ("notify_kafka:1 topic=t brokers=k sasl_username= sasl_password= sasl_mechanism=plain client_tls_cert= \
          client_tls_key= tls_client_auth=0 sasl=off tls=off tls_skip_verify=off queue_limit=0 queue_dir= version= \
          batch_size=0 batch_commit_timeout=0s compression_codec= compression_level=",
            "kafka-1 kafka://k:9092/t -"),
        ("notify_amqp:1 url=amqp://mq exchange=e exchange_type= routing_key= mandatory=off durable=off no_wait=off \
          internal=off auto_deleted=off delivery_mode=0 publisher_confirms=off queue_limit=0 queue_dir=",
            "amqp-1 amqp://mq:5672?exchange=e&mandatory=off -"),
        ("notify_kafka:1 enable=off tls=on tls_skip_verify=on",           "kafka-1 off"),
        ("notify_amqp:1 url=amqp://mq/ routing_key=a b newer=off other=", "amqp-1 amqp://mq:5672?routing-key=a%20b -"),
        ("notify_amqp:1 url=amqp://u@mq/%2f exchange=e",                  "amqp-1 amqp://mq:5672?exchange=e u:guest"),
        ("notify_amqp:1 url=amqps://u%40x:p@%2F:@mq/v?heartbeat=5 exchange=e exchange_type=fanout durable=on \
          auto_deleted=on internal=on",
            "amqp-1 amqps://mq:5671/v?exchange=e&exchange-type=fanout&durable=on&auto-delete=on&internal=on u@x:p@/:"),
        ("notify_nats:1 enable=off address=",                             "nothing"),
    ];
    for (line, expected) in cases {
        assert_eq!(outcome(line, None), expected, "{line}");
    }
}

#[test]
fn a_refusal_names_its_cause_and_no_password() {
    let kafka = "notify_kafka brokers=k topic=t sasl=on sasl_username=u sasl_password=s3cr3t";
    let amqp = "notify_amqp url=amqp://u:s3cr3t@mq exchange=e";
    #[rustfmt::skip]
    let cases = [
        // a valid line, and a change                        status, part of the message
        ("notify_webhook:a", "auth_token=b",                 "400", "needs an endpoint"),
        ("notify_webhook:a", "endpoint=http://h other=1",    "400", "NAME=VALUE"),
        ("notify_webhook:a", "endpoint=http://h client_cert=c", "501", "client_cert"),
        ("notify_redis:a",   "address=h",                    "501", "kvfs target add redis-a"),
        ("logger_webhook",   "endpoint=h",                   "501", "no setting logger_webhook"),
        (kafka, "tls=on tls_skip_verify=on",                 "501", "tls_skip_verify"),
        (kafka, "tls=on client_tls_cert=c",                  "501", "client certificate"),
        (kafka, "tls=onn",                                   "400", "tls must be on or off"),
        (kafka, "enable=maybe",                              "400", "enable must be on or off"),
        (kafka, "tls=on topci=t",                            "501", "topci"),
        (kafka, "topic=",                                    "400", "topic is missing"),
        (kafka, "topic=a/b",                                 "400", "topic"),
        (kafka, "brokers=",                                  "400", "brokers is missing"),
        (kafka, "brokers=k/other?sasl=plain&",               "400", "brokers must be"),
        (kafka, "brokers=u:s3cr3t@k",                        "400", "brokers must be"),
        (kafka, "sasl_password=",                            "400", "sasl_password is missing"),
        (kafka, "sasl_password=\"s3cr3t",                    "400", "closing quote"),
        (kafka, "rest_of=s3cr3t",                            "400", "NAME=VALUE"),
        (kafka, "sasl_username=a:b",                         "501", "colon"),
        (kafka, "sasl_mechanism=gssapi",                     "400", "plain, sha256 or sha512"),
        (amqp,  "exchange=",                                 "400", "both missing"),
        (amqp,  "exchange_type=x-other",                     "400", "direct, fanout"),
        (amqp,  "url=u:s3cr3t@mq",                           "400", "url must have"),
        (amqp,  "url=http://u:s3cr3t@mq",                    "400", "url must have"),
        (amqp,  "url=amqp://u:1/s3cr3t@mq",                  "400", "percent-encoded"),
        (amqp,  "url=amqp://u:s3cr3t",                       "400", "url must have"),
        (amqp,  "url=amqp://u:s3cr3t%0A@mq",                 "400", "control characters"),
        (amqp,  "url=amqps://u:s3cr3t@mq?certfile=c",        "501", "client certificate"),
    ];
    for (line, change, status, part) in cases {
        let found = outcome(&format!("{line} {change}"), None);
        assert!(
            found.starts_with(status) && found.contains(part),
            "{change}: {found}"
        );
    }
}

#[test]
fn a_printed_line_has_no_password_and_keeps_it_when_it_is_set_again() {
    #[rustfmt::skip]
    let cases = [
        (&kafka::KIND, "kafka://k:1,[::1]:2/t",                       None),
        (&kafka::KIND, "kafka+tls://k:1/t?sasl=scram-sha-256",        Some("a b:s3cr3t \"@")),
        (&amqp::KIND,  "amqp://mq:1?routing-key=a%20b%3Dc",           None),
        (&amqp::KIND,  "amqps://mq:1/a%2Fb?exchange=e&mandatory=off", Some("a@b:s3cr3t/%40")),
    ];
    for (kind, url, token) in cases {
        let stored = Broker::parse(url, token).unwrap();
        let settings = settings_of(&stored, false);
        let id = "1".into();
        let printed = Line { kind, id, settings }.to_string();
        assert!(!printed.contains(SECRET), "{printed}");
        let expected = format!("{}-1 {url} {}", kind.name, token.unwrap_or("-"));
        assert_eq!(outcome(&printed, Some(&stored)), expected, "{printed}");
    }
}

#[test]
fn a_line_changes_only_the_settings_that_it_names() {
    let kafka = Broker::parse("kafka://k/t", Some("u:p")).unwrap();
    let amqp = Broker::parse("amqp://mq?exchange=e", Some("u:p")).unwrap();
    #[rustfmt::skip]
    let cases = [
        (&kafka, "notify_kafka topic=new",          "kafka-_ kafka://k:9092/new?sasl=plain u:p"),
        (&kafka, "notify_kafka sasl=off",           "kafka-_ kafka://k:9092/t -"),
        (&amqp,  "notify_amqp durable=on",          "amqp-_ amqp://mq:5672?exchange=e&durable=on u:p"),
        (&amqp,  "notify_amqp url=amqp://u:new@mq", "amqp-_ amqp://mq:5672?exchange=e u:new"),
        (&amqp,  "notify_amqp url=amqp://other@mq", "amqp-_ amqp://mq:5672?exchange=e other:guest"),
        (&amqp,  "notify_amqp url=amqp://mq",       "amqp-_ amqp://mq:5672?exchange=e -"),
    ];
    for (stored, line, expected) in cases {
        assert_eq!(outcome(line, Some(stored)), expected, "{line}");
    }
}

#[test]
fn the_arn_of_a_target_names_that_target() {
    for (name, url, expected) in [
        ("a", "http://h", Some("arn:minio:sqs:eu:a:webhook")),
        ("kafka-_", "kafka://k/t", Some("arn:minio:sqs:eu:_:kafka")),
        ("amqp-A", "amqp://mq", Some("arn:minio:sqs:eu:A:amqp")),
        ("orders", "kafka://k/t", Some("arn:kvfs:sqs:::orders")),
        ("site", "s3+http://h", None),
    ] {
        let target = Target {
            name: name.into(),
            url: url.into(),
            accounts: Vec::new(),
            bandwidth: None,
        };
        let arn = arn_of(&target, "eu");
        assert_eq!(arn.as_deref(), expected);
        let named = arn.and_then(|arn| s3_wire::settings::notification::target_of(&arn));
        assert_eq!(named.as_deref(), expected.map(|_| name));
    }
}
