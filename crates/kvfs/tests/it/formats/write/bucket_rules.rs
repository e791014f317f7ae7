//! Writes a bucket that blocks SSE-C, and uses MinIO's lifecycle action and event names.

use harness::RoleCluster;

use super::{Request, User, run};

pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "tagger");
    let target = "target add tags http://127.0.0.1:1/ --account tagger";
    run(&store.dir, &target.split(' ').collect::<Vec<_>>());
    owner.send("PUT tagged", &[], "");

    let settings = [
        (
            "encryption",
            "<ServerSideEncryptionConfiguration><Rule><BlockedEncryptionTypes>\
             <EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></Rule>\
             </ServerSideEncryptionConfiguration>",
        ),
        (
            "lifecycle",
            "<LifecycleConfiguration><Rule><Status>Enabled</Status><DelMarkerExpiration>\
             <Days>7</Days></DelMarkerExpiration></Rule></LifecycleConfiguration>",
        ),
        (
            "notification",
            "<NotificationConfiguration><QueueConfiguration><Queue>arn:kvfs:sqs:::tags</Queue>\
             <Event>s3:ObjectCreated:PutTagging</Event></QueueConfiguration>\
             </NotificationConfiguration>",
        ),
    ];
    let mut requests = Vec::new();
    for (name, document) in settings {
        owner.send(&format!("PUT tagged?{name}"), &[], document);
        requests.push(owner.later(&format!("GET tagged?{name}")));
    }
    requests
}
