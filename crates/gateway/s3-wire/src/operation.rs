//! Decides which operation a request asks for.
//!
//! S3 has few paths and many parameters: `PUT /bucket` creates a bucket, and `PUT /bucket?acl`
//! changes who can read it. Unknown parameters that select nothing, such as the `?v=3` behind the
//! name of a style sheet, are ignored. But ignoring every unknown parameter would make `DELETE
//! /bucket?logging` delete the bucket. So these parameters get `501 NotImplemented`:
//!
//! - a *subresource*, which is a parameter that selects an operation, unless [`ROUTES`] has it;
//! - in a request that changes something, a parameter without a value, because the subresources
//!   that S3 gets in future will have that form.

use api::headers::Named;
use http::{HeaderMap, Method};

use super::address::Address;
use super::error::{Code, Result, S3Error};
use super::query;

/// Declares the operations, so that each name is written once.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The operations, with the names that S3 gives them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[expect(missing_docs, reason = "the reference of the S3 API describes each")]
        pub enum Operation {
            $($(#[$doc])* $name,)*
        }

        impl Operation {
            /// Returns the name in metrics and logs, such as `s3.GetObject`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => concat!("s3.", stringify!($name)),)*
                }
            }
        }
    };
}

operations! {
    AbortMultipartUpload,
    /// Records that versions in the source of a move have copies here. Only kvfs has this
    /// operation.
    AdoptOriginals,
    /// Begins the move of a bucket from another store. Only kvfs has this operation.
    BeginMove,
    /// Checks replication rules without storing them. Only kvfs has this operation.
    CheckBucketReplication,
    CompleteMultipartUpload,
    CopyObject,
    CreateBucket,
    CreateMultipartUpload,
    DeleteBucket,
    DeleteBucketCors,
    DeleteBucketEncryption,
    DeleteBucketLifecycle,
    DeleteBucketOwnershipControls,
    DeleteBucketPolicy,
    DeleteBucketReplication,
    DeleteBucketTagging,
    DeleteBucketWebsite,
    DeleteObject,
    DeleteObjects,
    DeleteObjectTagging,
    DeletePublicAccessBlock,
    GetBucketAcl,
    GetBucketCors,
    GetBucketEncryption,
    GetBucketLifecycleConfiguration,
    GetBucketLocation,
    GetBucketNotificationConfiguration,
    GetBucketOwnershipControls,
    GetBucketPolicy,
    GetBucketPolicyStatus,
    GetBucketReplication,
    /// Reads the counts for `mc replicate status`. This operation is MinIO's.
    GetBucketReplicationMetrics,
    /// Reads whether the full comparisons of the bucket with its replication targets have ended.
    /// This operation is MinIO's.
    GetBucketReplicationResetStatus,
    /// Reads the progress and the failures of the replication rules. Only kvfs has this operation.
    GetBucketReplicationStatus,
    GetBucketTagging,
    GetBucketVersioning,
    GetBucketWebsite,
    GetObject,
    GetObjectAcl,
    GetObjectAttributes,
    GetObjectLegalHold,
    GetObjectLockConfiguration,
    GetObjectRetention,
    GetObjectTagging,
    GetPublicAccessBlock,
    /// Describes a bucket to another store that replicates into it. Only kvfs has this operation.
    GetReplicaTarget,
    /// Says what this store has of some versions in the source of a move. Only kvfs has this
    /// operation.
    GetVerdicts,
    HeadBucket,
    HeadObject,
    ListBuckets,
    /// Reads the feed, the ordered list of a bucket's changes. Only kvfs has this operation.
    ListChanges,
    /// Streams events. This operation is MinIO's.
    ListenBucketNotification,
    ListMultipartUploads,
    ListObjects,
    ListObjectsV2,
    ListObjectVersions,
    ListParts,
    /// Moves or removes the position that `kvfs mirror` has in the feed. Only kvfs has this
    /// operation.
    MoveMirror,
    /// Records that a bucket may receive the replication of a bucket in another store. Only kvfs
    /// has this operation.
    PairBucket,
    PostObject,
    /// A CORS preflight, in which a browser asks whether a page of another origin may send a
    /// request.
    Preflight,
    PutBucketAcl,
    PutBucketCors,
    PutBucketEncryption,
    PutBucketLifecycleConfiguration,
    PutBucketNotificationConfiguration,
    PutBucketOwnershipControls,
    PutBucketPolicy,
    PutBucketReplication,
    PutBucketTagging,
    PutBucketVersioning,
    PutBucketWebsite,
    PutObject,
    PutObjectAcl,
    PutObjectLegalHold,
    PutObjectLockConfiguration,
    PutObjectRetention,
    /// Records from which version in another store an object was imported. Only kvfs has this
    /// operation.
    PutObjectSource,
    PutObjectTagging,
    PutPublicAccessBlock,
    /// Creates a version whose bytes are still in the source of a move. Only kvfs has this
    /// operation.
    PutRemoteObject,
    /// Stores the versions that another store replicates to this one. Only kvfs has this operation.
    PutReplicas,
    /// Compares a bucket with a replication target again. This operation is MinIO's.
    ResetBucketReplication,
    /// Gives keys an earlier state. Only kvfs has this operation.
    RevertChanges,
    /// Works out or applies a [plan](crate::plans). Only kvfs has this operation.
    RunPlan,
    UploadPart,
    UploadPartCopy,
}

/// The kind of an [`Address`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum On {
    Service,
    Bucket,
    Object,
}

/// A method, a kind of address, the parameter that selects the operation or "", the operation, and
/// the other parameters that it takes.
type Route = (Method, On, &'static str, Operation, &'static [&'static str]);

/// Subresources of buckets that this store lacks. The last one is MinIO's.
#[rustfmt::skip]
const LACKING_ON_BUCKETS: &[&str] = &[
    "abac", "accelerate", "analytics", "default-storage-class", "intelligent-tiering", "inventory",
    "logging", "metadataAnnotationTable", "metadataConfiguration", "metadataInventoryTable",
    "metadataJournalTable", "metadataTable", "metrics", "requestPayment", "session",
    "replication-check",
];

/// Subresources of objects that this store lacks.
#[rustfmt::skip]
const LACKING_ON_OBJECTS: &[&str] = &[
    "annotation", "append", "encryption", "part", "renameObject", "restore", "select", "torrent",
];

/// Subresources that select a part or a version of an object, and not an operation.
const NARROWING: &[&str] = &["partNumber", "versionId"];

const PAGE: &[&str] = &["prefix", "delimiter", "marker", "max-keys", "encoding-type"];
#[rustfmt::skip]
const PAGE_V2: &[&str] = &[
    "prefix", "delimiter", "continuation-token", "start-after", "max-keys", "encoding-type",
    "fetch-owner", "metadata",
];
#[rustfmt::skip]
const PAGE_VERSIONS: &[&str] = &[
    "prefix", "delimiter", "key-marker", "version-id-marker", "max-keys", "encoding-type",
    "metadata",
];
#[rustfmt::skip]
const PAGE_UPLOADS: &[&str] = &[
    "prefix", "delimiter", "key-marker", "upload-id-marker", "max-uploads", "encoding-type",
];
const PAGE_PARTS: &[&str] = &["max-parts", "part-number-marker", "encoding-type"];
const PAGE_BUCKETS: &[&str] = &[
    "max-buckets",
    "continuation-token",
    "prefix",
    "bucket-region",
];
const CHANGES: &[&str] = &[
    "prefix", "after", "since", "snapshot", "last", "history", "wait",
];
const MIRROR: &[&str] = &["mirror", "step", "prefix", "to", "missed", "problem"];
const TARGET: &[&str] = &["prefix", "copy-of", "sample"];
const REPLICAS: &[&str] = &["prefix", "copy-of", "digest", "length"];
const PAIRING: &[&str] = &["prefix", "copy-of", "user"];
const VERSION: &[&str] = &["versionId"];
/// A reader can choose the headers of the response, for example the name of the downloaded file.
#[rustfmt::skip]
const READ: &[&str] = &[
    "versionId", "partNumber", "response-cache-control", "response-content-disposition",
    "response-content-encoding", "response-content-language", "response-content-type",
    "response-expires",
];

/// All routes. Those without a selecting parameter match if no other does.
#[rustfmt::skip]
const ROUTES: &[Route] = &[
    (Method::GET, On::Service, "", Operation::ListBuckets, PAGE_BUCKETS),
    (Method::PUT, On::Service, "kvfs-plan", Operation::RunPlan, &["name"]),

    (Method::PUT, On::Bucket, "", Operation::CreateBucket, &[]),
    (Method::DELETE, On::Bucket, "", Operation::DeleteBucket, &[]),
    (Method::HEAD, On::Bucket, "", Operation::HeadBucket, &[]),
    (Method::GET, On::Bucket, "", Operation::ListObjects, PAGE),
    (Method::GET, On::Bucket, "list-type", Operation::ListObjectsV2, PAGE_V2),
    (Method::GET, On::Bucket, "versions", Operation::ListObjectVersions, PAGE_VERSIONS),
    (Method::GET, On::Bucket, "uploads", Operation::ListMultipartUploads, PAGE_UPLOADS),
    (Method::GET, On::Bucket, "location", Operation::GetBucketLocation, &[]),
    (Method::POST, On::Bucket, "", Operation::PostObject, &[]),
    (Method::POST, On::Bucket, "delete", Operation::DeleteObjects, &[]),
    (Method::GET, On::Bucket, "acl", Operation::GetBucketAcl, &[]),
    (Method::PUT, On::Bucket, "acl", Operation::PutBucketAcl, &[]),
    (Method::GET, On::Bucket, "changes", Operation::ListChanges, CHANGES),
    (Method::PUT, On::Bucket, "changes", Operation::MoveMirror, MIRROR),
    (Method::POST, On::Bucket, "revert", Operation::RevertChanges, &["prefix"]),
    (Method::PUT, On::Bucket, "kvfs-plan", Operation::RunPlan, &["name"]),
    (Method::GET, On::Bucket, "kvfs-replicas", Operation::GetReplicaTarget, TARGET),
    (Method::POST, On::Bucket, "kvfs-replicas", Operation::PutReplicas, REPLICAS),
    (Method::POST, On::Bucket, "kvfs-pairing", Operation::PairBucket, PAIRING),
    (Method::PUT, On::Bucket, "kvfs-move", Operation::BeginMove, &[]),
    (Method::POST, On::Bucket, "kvfs-verdicts", Operation::GetVerdicts, &[]),
    (Method::POST, On::Bucket, "kvfs-adopt", Operation::AdoptOriginals, &[]),
    (Method::GET, On::Bucket, "events", Operation::ListenBucketNotification, &[]),
    (Method::GET, On::Bucket, "notification", Operation::GetBucketNotificationConfiguration, &[]),
    (Method::PUT, On::Bucket, "notification", Operation::PutBucketNotificationConfiguration, &[]),
    (Method::GET, On::Bucket, "cors", Operation::GetBucketCors, &[]),
    (Method::PUT, On::Bucket, "cors", Operation::PutBucketCors, &[]),
    (Method::DELETE, On::Bucket, "cors", Operation::DeleteBucketCors, &[]),
    (Method::GET, On::Bucket, "website", Operation::GetBucketWebsite, &[]),
    (Method::PUT, On::Bucket, "website", Operation::PutBucketWebsite, &[]),
    (Method::DELETE, On::Bucket, "website", Operation::DeleteBucketWebsite, &[]),
    (Method::GET, On::Bucket, "encryption", Operation::GetBucketEncryption, &[]),
    (Method::PUT, On::Bucket, "encryption", Operation::PutBucketEncryption, &[]),
    (Method::DELETE, On::Bucket, "encryption", Operation::DeleteBucketEncryption, &[]),
    (Method::GET, On::Bucket, "lifecycle", Operation::GetBucketLifecycleConfiguration, &[]),
    (Method::PUT, On::Bucket, "lifecycle", Operation::PutBucketLifecycleConfiguration, &[]),
    (Method::DELETE, On::Bucket, "lifecycle", Operation::DeleteBucketLifecycle, &[]),
    (Method::GET, On::Bucket, "object-lock", Operation::GetObjectLockConfiguration, &[]),
    (Method::PUT, On::Bucket, "object-lock", Operation::PutObjectLockConfiguration, &[]),
    (Method::GET, On::Bucket, "ownershipControls", Operation::GetBucketOwnershipControls, &[]),
    (Method::PUT, On::Bucket, "ownershipControls", Operation::PutBucketOwnershipControls, &[]),
    (Method::DELETE, On::Bucket, "ownershipControls", Operation::DeleteBucketOwnershipControls, &[]),
    (Method::GET, On::Bucket, "policy", Operation::GetBucketPolicy, &[]),
    (Method::PUT, On::Bucket, "policy", Operation::PutBucketPolicy, &[]),
    (Method::DELETE, On::Bucket, "policy", Operation::DeleteBucketPolicy, &[]),
    (Method::GET, On::Bucket, "policyStatus", Operation::GetBucketPolicyStatus, &[]),
    (Method::GET, On::Bucket, "publicAccessBlock", Operation::GetPublicAccessBlock, &[]),
    (Method::PUT, On::Bucket, "publicAccessBlock", Operation::PutPublicAccessBlock, &[]),
    (Method::DELETE, On::Bucket, "publicAccessBlock", Operation::DeletePublicAccessBlock, &[]),
    (Method::GET, On::Bucket, "replication", Operation::GetBucketReplication, &[]),
    (Method::PUT, On::Bucket, "replication", Operation::PutBucketReplication, &[]),
    (Method::DELETE, On::Bucket, "replication", Operation::DeleteBucketReplication, &[]),
    (Method::GET, On::Bucket, "replication-metrics", Operation::GetBucketReplicationMetrics, &[]),
    (Method::GET, On::Bucket, "replication-reset-status", Operation::GetBucketReplicationResetStatus, &["arn"]),
    (Method::PUT, On::Bucket, "replication-reset", Operation::ResetBucketReplication, &["arn", "reset-id"]),
    (Method::GET, On::Bucket, "replication-status", Operation::GetBucketReplicationStatus, &["contact"]),
    (Method::POST, On::Bucket, "replication-check", Operation::CheckBucketReplication, &[]),
    (Method::GET, On::Bucket, "tagging", Operation::GetBucketTagging, &[]),
    (Method::PUT, On::Bucket, "tagging", Operation::PutBucketTagging, &[]),
    (Method::DELETE, On::Bucket, "tagging", Operation::DeleteBucketTagging, &[]),
    (Method::GET, On::Bucket, "versioning", Operation::GetBucketVersioning, &[]),
    (Method::PUT, On::Bucket, "versioning", Operation::PutBucketVersioning, &[]),

    (Method::PUT, On::Object, "", Operation::PutObject, &[]),
    (Method::GET, On::Object, "", Operation::GetObject, READ),
    (Method::HEAD, On::Object, "", Operation::HeadObject, READ),
    (Method::DELETE, On::Object, "", Operation::DeleteObject, VERSION),
    (Method::POST, On::Object, "uploads", Operation::CreateMultipartUpload, &[]),
    (Method::PUT, On::Object, "uploadId", Operation::UploadPart, &["partNumber"]),
    (Method::GET, On::Object, "uploadId", Operation::ListParts, PAGE_PARTS),
    (Method::POST, On::Object, "uploadId", Operation::CompleteMultipartUpload, &[]),
    (Method::DELETE, On::Object, "uploadId", Operation::AbortMultipartUpload, &[]),
    (Method::GET, On::Object, "acl", Operation::GetObjectAcl, VERSION),
    (Method::PUT, On::Object, "acl", Operation::PutObjectAcl, VERSION),
    (Method::GET, On::Object, "attributes", Operation::GetObjectAttributes, VERSION),
    (Method::PUT, On::Object, "kvfs-source", Operation::PutObjectSource, VERSION),
    (Method::PUT, On::Object, "kvfs-remote", Operation::PutRemoteObject, &[]),
    (Method::GET, On::Object, "legal-hold", Operation::GetObjectLegalHold, VERSION),
    (Method::PUT, On::Object, "legal-hold", Operation::PutObjectLegalHold, VERSION),
    (Method::GET, On::Object, "retention", Operation::GetObjectRetention, VERSION),
    (Method::PUT, On::Object, "retention", Operation::PutObjectRetention, VERSION),
    (Method::GET, On::Object, "tagging", Operation::GetObjectTagging, VERSION),
    (Method::PUT, On::Object, "tagging", Operation::PutObjectTagging, VERSION),
    (Method::DELETE, On::Object, "tagging", Operation::DeleteObjectTagging, VERSION),
];

/// Returns the operation that a request asks for. `query` was not decoded.
pub fn identify(
    method: &Method,
    address: &Address,
    query: &str,
    headers: &HeaderMap,
) -> Result<Operation> {
    if method == Method::OPTIONS {
        return Ok(Operation::Preflight);
    }
    let on = match address {
        Address::Service => On::Service,
        Address::Bucket(_) => On::Bucket,
        Address::Object(..) => On::Object,
    };
    let pairs: Vec<(String, bool)> = query::pairs(query)
        .map(|(name, value)| (String::from_utf8_lossy(&name).into(), value.is_empty()))
        .filter(|(name, _): &(String, bool)| !is_header(name))
        .collect();

    let routes = || {
        ROUTES
            .iter()
            .filter(|route| route.1 == on && route.0 == *method)
    };
    let is_selected = |selecting: &str| pairs.iter().any(|(name, _)| name == selecting);
    let selected = pairs
        .first()
        .and_then(|_| routes().find(|route| is_selected(route.2)));
    let Some(route) = selected.or_else(|| routes().find(|route| route.2.is_empty())) else {
        return Err(match pairs.first() {
            Some((name, _)) => unknown(method, name),
            None => Code::MethodNotAllowed.into(),
        });
    };
    let (_, _, selecting, operation, parameters) = route;
    let could_select = |name: &str, is_empty: bool| {
        if method.is_safe() {
            subresources(on).any(|known| known == name)
        } else {
            is_empty || all_subresources().any(|known| known.eq_ignore_ascii_case(name))
        }
    };
    for (name, is_empty) in &pairs {
        let is_taken = name == selecting || parameters.contains(&name.as_str());
        if !is_taken && could_select(name, *is_empty) {
            refuse_minio_replication(headers)?;
            return Err(unknown(method, name));
        }
    }
    if *operation == Operation::GetBucketVersioning {
        refuse_minio_replication(headers)?;
    }

    let copies = headers.named("x-amz-copy-source").is_some();
    Ok(match operation {
        Operation::PutObject if copies => Operation::CopyObject,
        Operation::UploadPart if copies => Operation::UploadPartCopy,
        operation => *operation,
    })
}

/// Returns each operation with the method and the target of a request for it.
pub fn examples(bucket: &str, key: &str) -> Vec<(Operation, Method, String)> {
    let example = |(method, on, selecting, operation, _): &Route| {
        let target = match on {
            On::Service => format!("/?{selecting}"),
            On::Bucket => format!("/{bucket}?{selecting}"),
            On::Object => format!("/{bucket}/{key}?{selecting}"),
        };
        (*operation, method.clone(), target)
    };
    ROUTES.iter().map(example).collect()
}

/// Returns whether a parameter selects an operation, or what it applies to.
pub(super) fn is_subresource(name: &str) -> bool {
    all_subresources().any(|known| known == name)
}

fn all_subresources() -> impl Iterator<Item = &'static str> {
    subresources(On::Bucket).chain(subresources(On::Object))
}

fn subresources(on: On) -> impl Iterator<Item = &'static str> {
    let others = match on {
        On::Service => [&["events"], &[][..]],
        On::Bucket => [LACKING_ON_BUCKETS, &[]],
        On::Object => [LACKING_ON_OBJECTS, NARROWING],
    };
    let routes = ROUTES.iter().filter(move |route| route.1 == on);
    let selecting = routes.map(|route| route.2).filter(|name| !name.is_empty());
    selecting.chain(others.into_iter().flatten().copied())
}

/// Returns whether a parameter stands for a header, or belongs to the signature.
pub(super) fn is_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.starts_with("x-amz-") || name.starts_with("content-")
}

/// Fails if a request comes from the replication of a MinIO server, whose writes name version ids
/// that kvfs cannot keep. When a target is added, MinIO sends `GetBucketVersioning`, and shows any
/// error to its operator. So refusing that request makes the setup fail early and visibly.
fn refuse_minio_replication(headers: &HeaderMap) -> Result<()> {
    let agent = headers.get(http::header::USER_AGENT);
    let agent = agent.and_then(|agent| agent.to_str().ok());
    if agent.is_some_and(|agent| agent.contains("minio-replication-target")) {
        let message = "This store is kvfs, which cannot be a target of MinIO's replication. To \
            copy MinIO's buckets with their versions, run `kvfs import --from URL s3://`.";
        return Err(S3Error::new(Code::NotImplemented, message));
    }
    Ok(())
}

fn unknown(method: &Method, parameter: &str) -> S3Error {
    let message = format!("This store does not support the parameter {parameter} with {method}.");
    S3Error::new(Code::NotImplemented, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_name_operations() {
        #[rustfmt::skip]
        let table = [
            ("GET / ", Ok(Operation::ListBuckets)),
            ("GET /b ", Ok(Operation::ListObjects)),
            ("GET /b list-type=2&prefix=a", Ok(Operation::ListObjectsV2)),
            ("GET /b prefix=a&list-type=2", Ok(Operation::ListObjectsV2)),
            ("GET /b uploads", Ok(Operation::ListMultipartUploads)),
            ("PUT /b ", Ok(Operation::CreateBucket)),
            ("PUT /b acl=", Ok(Operation::PutBucketAcl)),
            ("PUT /b new-feature", Err(Code::NotImplemented)),
            ("PUT /b logging", Err(Code::NotImplemented)),
            ("DELETE /b logging=1", Err(Code::NotImplemented)),
            ("DELETE /b/k versionid=1", Err(Code::NotImplemented)),
            ("PUT /b/k append=true&position=4", Err(Code::NotImplemented)),
            ("PUT /b/k policy=1", Err(Code::NotImplemented)),
            ("GET /b logging", Err(Code::NotImplemented)),
            ("GET /b acl&tagging", Err(Code::NotImplemented)),
            ("GET /b lifecycle&withUpdatedAt=true", Ok(Operation::GetBucketLifecycleConfiguration)),
            ("GET /b/k v=3&1700000000&location=top", Ok(Operation::GetObject)),
            ("PUT /b/k trace=7", Ok(Operation::PutObject)),
            ("PUT /b/k ", Ok(Operation::PutObject)),
            ("PUT /b/k x-id=PutObject&X-Amz-Signature=1&x-amz-acl=private", Ok(Operation::PutObject)),
            ("PUT /b/k partNumber=1&uploadId=2", Ok(Operation::UploadPart)),
            ("PUT /b/k partNumber=1", Err(Code::NotImplemented)),
            ("GET /b/k partNumber=1", Ok(Operation::GetObject)),
            ("GET /b/k torrent", Err(Code::NotImplemented)),
            ("GET /b/k %61cl", Ok(Operation::GetObjectAcl)),
            ("POST /b/k uploads", Ok(Operation::CreateMultipartUpload)),
            ("POST /b/k restore", Err(Code::NotImplemented)),
            ("POST /b/k ", Err(Code::MethodNotAllowed)),
            ("POST / ", Err(Code::MethodNotAllowed)),
            ("PATCH /b/k ", Err(Code::MethodNotAllowed)),
            ("OPTIONS /b/k ", Ok(Operation::Preflight)),
        ];
        for (request, expected) in table {
            let mut words = request.split(' ');
            let method = words.next().unwrap().parse().unwrap();
            let address = Address::parse(words.next().unwrap(), "x", None).unwrap();
            let query = words.next().unwrap();
            let found = identify(&method, &address, query, &HeaderMap::new());
            assert_eq!(found.map_err(|error| error.code), expected, "{request}");
        }

        let headers = crate::signature::sigv4::tests::headers(&[("x-amz-copy-source", "/a/b")]);
        let address = Address::parse("/b/k", "x", None).unwrap();
        let found = identify(&Method::PUT, &address, "", &headers);
        assert_eq!(found, Ok(Operation::CopyObject));
    }

    /// Compares the table in the documentation with the routes. With `KVFS_UPDATE=1`, writes it.
    #[test]
    fn operations_are_documented() {
        const PAGE: &str = "../../../docs/s3.md";
        let mut table = String::from("| Request | Operation | Parameters |\n|---|---|---|\n");
        for (method, on, selecting, operation, parameters) in ROUTES {
            let path = match on {
                On::Service => "/",
                On::Bucket => "/BUCKET",
                On::Object => "/BUCKET/KEY",
            };
            let query = if selecting.is_empty() {
                String::new()
            } else {
                format!("?{selecting}")
            };
            let parameters: Vec<String> =
                parameters.iter().map(|name| format!("`{name}`")).collect();
            let parameters = parameters.join(", ");
            table += &format!("| `{method} {path}{query}` | {operation:?} | {parameters} |\n");
        }
        let before = std::fs::read_to_string(PAGE).unwrap();
        let begin = "<!-- operations -->\n";
        let start = before.find(begin).unwrap() + begin.len();
        let end = start + before[start..].find("<!-- end -->").unwrap();
        let mut page = before.clone();
        page.replace_range(start..end, &format!("\n{table}\n"));
        if std::env::var_os("KVFS_UPDATE").is_some() {
            std::fs::write(PAGE, &page).unwrap();
        }
        assert!(
            page == before,
            "{PAGE} is outdated: run this test with KVFS_UPDATE=1"
        );
    }

    #[test]
    fn each_route_is_reachable() {
        for (method, on, selecting, operation, parameters) in ROUTES {
            let path = match on {
                On::Service => "/",
                On::Bucket => "/b",
                On::Object => "/b/k",
            };
            let address = Address::parse(path, "x", None).unwrap();
            let query = [&[*selecting], *parameters].concat().join("&");
            let found = identify(method, &address, &query, &HeaderMap::new());
            assert_eq!(found, Ok(*operation), "{method} {path}?{query}");
        }
    }
}
