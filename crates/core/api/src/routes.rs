//! Paths and headers of all requests, apart from those of the admin API.

/// The name of an operation in metrics, such as `s3.GetObject`. A handler adds it to the extensions
/// of its response if the path does not show it.
#[derive(Clone, Copy, Debug)]
pub struct OperationName(pub &'static str);

/// The verified sender of a request, for the log. A handler adds it to the extensions of its
/// response.
#[derive(Clone, Debug)]
pub struct CallerName(pub String);

impl CallerName {
    /// Returns the name that is logged for callers with the admin token. It contains a space, so no
    /// user can have the same name.
    pub fn admin_token() -> Self {
        Self("admin token".into())
    }
}

/// Objects: `/v1/o/{bucket}/{key}`.
pub const OBJECT_PREFIX: &str = "/v1/o/";
/// Lists: `/v1/list/{bucket}`.
pub const LIST_PREFIX: &str = "/v1/list/";
/// Buckets: `/v1/b/{bucket}`; all of them: `/v1/b`.
pub const BUCKET_PREFIX: &str = "/v1/b/";
/// The list of buckets.
pub const BUCKETS: &str = "/v1/b";

/// Requests of gateways to coordinators.
pub const COORD_RPC: &str = "/v1/coord/rpc";
/// Messages between coordinators.
pub const COORD_RAFT: &str = "/v1/coord/raft";
/// Prefix of the admin API. `admin_api::endpoints` has its paths.
pub const ADMIN_PREFIX: &str = "/v1/admin/";
/// Prefix of the coordinator's admin API in the older Go implementation of kvfs.
pub const COORD_ADMIN_PREFIX: &str = "/v1/coord/admin/";

/// Write quorum of one request.
pub const HEADER_W: &str = "x-kvfs-w";

/// Chunking of a put: `fixed` or `cdc`.
pub const HEADER_CHUNK_MODE: &str = "x-kvfs-chunk-mode";
/// Read quorum of one request.
pub const HEADER_R: &str = "x-kvfs-r";
/// Erasure coding of one request.
pub const HEADER_EC: &str = "x-kvfs-ec";
/// With the value `true`, a put accepts the erasure code that the store has chosen, as S3 puts do.
pub const HEADER_STORE_EC: &str = "x-kvfs-store-ec";
/// The object's version.
pub const HEADER_VERSION: &str = "x-kvfs-version";
/// Number of chunks of the object.
pub const HEADER_CHUNKS: &str = "x-kvfs-chunks";
/// Number of stripes of the object, if it has any.
pub const HEADER_STRIPES: &str = "x-kvfs-stripes";
/// The request's id, in requests, replies and logs.
pub const HEADER_REQUEST_ID: &str = "x-request-id";

/// CRC-32C of a chunk or of the part of it that follows.
pub const HEADER_CRC: &str = "x-kvfs-crc32c";
/// CRC-32C of a chunk's bytes before and after the part that follows, such as `9a71bb4c-00000000`.
pub const HEADER_CRC_AROUND: &str = "x-kvfs-crc32c-around";
/// URL of the gateway that accepts writes. Sent by a read-only gateway.
pub const HEADER_PRIMARY: &str = "x-kvfs-primary";
/// URL of the leader. Sent by a coordinator that does not lead.
pub const HEADER_LEADER: &str = "x-coord-leader";
/// In a query: the generation of the metadata that the caller uses for a put, touch or delete. Each
/// restore raises it, so a node can refuse processes that predate the restore. As part of the
/// query, it is covered by the request's signature.
pub const QUERY_GENERATION: &str = "generation";
/// In a query: the incarnation of the disk that the request is for, which is the random id that the
/// disk got when it was formatted. Other disks refuse the request.
pub const QUERY_INCARNATION: &str = "incarnation";
/// In a query: the minimum number of starts that the node must have counted on its disk. An older
/// copy of the disk has counted fewer, and refuses the request.
pub const QUERY_BOOT: &str = "boot";
/// In a query: `1` if the request should not delay those of clients.
pub const QUERY_BACKGROUND: &str = "background";
/// In a query: `1` for a put of a metadata backup, which may use the space that the disk keeps in
/// reserve.
pub const QUERY_BACKUP: &str = "backup";
/// A chunk's token, which changes with each put and which a delete must present.
pub const HEADER_TOKEN: &str = "x-kvfs-token";
/// The incarnation of the node's disk.
pub const HEADER_INCARNATION: &str = "x-kvfs-incarnation";
/// The kind and the progress of a node's pass over its files, as a JSON array.
pub const HEADER_PASS: &str = "x-kvfs-pass";
/// The failure domain in the settings of a node.
pub const HEADER_DOMAIN: &str = "x-kvfs-domain";
/// Sender's Unix milliseconds, on requests between processes.
pub const HEADER_TIME: &str = "x-kvfs-time";
/// Signature under the cluster secret.
pub const HEADER_AUTH: &str = "x-kvfs-auth";
/// The name of the [`ChunkError`](crate::ChunkError), for people. Programs instead send `Accept`
/// with [`MEDIA_RECORD`], and get the encoded error in the body.
pub const HEADER_ERROR: &str = "x-kvfs-error";

/// Media type of replies and errors as records of `domain::codec`. Used between kvfs processes.
pub const MEDIA_RECORD: &str = "application/x-kvfs-record";

/// The health check of `kvfs server` for rolling updates. It succeeds if the server can serve reads
/// and is ready.
pub const SERVING: &str = "/v1/health/serving";

/// An extension of an S3 request which says that the console has signed its URL for the holder of a
/// session. Without it, a signed URL is a link, which anybody may hold.
#[derive(Clone, Copy, Debug)]
pub struct FromSession;
