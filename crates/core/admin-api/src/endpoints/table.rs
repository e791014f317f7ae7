//! All endpoints of the admin API.
//!
//! A line reads `NAME: METHOD "path" (query, body) -> response`. Fields of [`Route`] that differ
//! from their default follow it.
//!
//! - A *history* is the list of a bucket's changes, which keeps the replaced objects. A *cursor* is
//!   a position in it, and a *snapshot* is a named cursor.
//! - A *fork* is a new bucket that shares the objects of another one. A *mirror* is a client that
//!   keeps a copy of a bucket elsewhere.
//! - A *hold* stops all deletes on the disks. An *inventory check* compares the files on the disks
//!   with the metadata.
//! - A *URL key* signs the URLs of the native API.
//! - In a *move*, a bucket takes over the objects of another store, which is its *source*.
//! - The *Go version* is an older implementation of kvfs.

use std::marker::PhantomData;
use std::time::Duration;

use api::key_change::KeyChange;
use domain::moving::MoveState;
use domain::registry::NodeLabels;
use http::Method;

use super::ServedBy::{AnyCoordinator, Gateway, Leader};
use super::requests::*;
use super::responses::*;
use super::{Endpoint, Route};
use crate::buckets::compression::{CompressionReport, NewCompression, WhichCompression};
use crate::buckets::forks::{ForkList, ForkReport, NewFork};
use crate::buckets::history::{
    HistoryChange, HistoryReport, NewTarget, SiteRule, Target, TargetCheck, TargetCheckOptions,
    WhichTarget,
};
use crate::buckets::moving::{FreeingPlan, FreeingRequest};
use crate::buckets::storage_policy::{PolicyJson, RewriteReport};
use crate::buckets::summary::{BucketList, BucketPage, BucketSummary, WhichSummary};
use crate::buckets::usage::{BucketLimit, QuotaJson, UsageQuery, UsageReport};
use crate::caller::AdminPermission::{self, Monitor, Operate};
use crate::caller::CallerInfo;
use crate::diagnostics::{Authorship, Events, Heartbeat, ObjectRecord, RoleInfo};
use crate::keys::kms::{KeyUsage, NamedKeys, WhichKeyVersion};
use crate::keys::sign_on::{IssuerInfo, NewIssuer, WhichIssuer};
use crate::keys::{AccessKeyInfo, AccountInfo, AllKeys, NewAccessKey, Rotation, UrlKeyInfo};
use crate::recovery::meta_admin::{BackupHistory, InventoryReport, StateHash};
use crate::recovery::{RecoveryRequest, RecoveryState};
use crate::removal::{DrainPlan, RemovalPlan, RemovalProgress, RemovalStep, RemovalTarget};
use crate::repair::{
    DataReport, DrainForecast, GcReport, Leaving, RepairChange, RepairPlan, RepairRun, WhatIf,
};
use crate::status::doctor::Findings;
use crate::status::servers::{Check, LocalStatus, NewRedundancy, RedundancyReport, Without};
use crate::status::space::{Footprint, RewritePlan, WhichRewrite};
use crate::status::{ClusterStatus, CoordChange, CoordInfo, NodeInfo};
use crate::trace::{Explanation, Trace, TraceQuery, WhichRequest};
use crate::traffic::{Scrape, TrafficReport};

/// Returns the default timeout of an HTTP method. It is generous, because the coordinator contacts
/// nodes, perhaps on busy machines. A change may also have to wait for disks that spin up.
const fn usual_timeout(method: &str) -> Duration {
    match method.as_bytes() {
        b"GET" => Duration::from_secs(10),
        _ => api::metadata::RESPONSE_WITHIN,
    }
}

/// The timeout for requests that read all metadata or copy data.
const LONG: Duration = Duration::from_secs(600);

const ADDRESS: &str = r#"{"addr": "host:port"}"#;
const REMOVAL_STEP: &str = concat!(
    r#"{"target": {"server": "c"}, "disks": [3], "rewritten": 0, "#,
    r#""stage": {"name": "begin", "warnings": []}}"#
);
const ROTATION: &str = r#"{"kid": "v2", "secret_hex": "..."}"#;

macro_rules! endpoints {
    ($(
        #[doc = $summary:literal]
        $name:ident: $method:ident $path:literal ($query:ty, $body:ty) -> $response:ty
        $(, $field:ident: $value:expr)*;
    )*) => {
        $(
            #[doc = $summary]
            pub static $name: Endpoint<$query, $body, $response> = Endpoint {
                route: {
                    #[allow(unused_mut, reason = "only some lines change a default")]
                    let mut route = Route {
                        name: stringify!($name),
                        summary: $summary,
                        method: Method::$method,
                        path: $path,
                        by: Leader,
                        needs: AdminPermission::Root,
                        example: "",
                        timeout: usual_timeout(stringify!($method)),
                    };
                    $(route.$field = $value;)*
                    route
                },
                types: PhantomData,
            };
        )*

        /// All endpoints, without their types.
        pub static ALL: &[&Route] = &[$(&$name.route),*];

        /// Returns the description of the admin API in OpenAPI 3.1.
        #[cfg(feature = "openapi")]
        pub fn openapi() -> serde_json::Value {
            let mut document = super::openapi::Document::default();
            $(document.add(&$name);)*
            document.finish()
        }
    };
}

endpoints! {
    /// Returns the state of the data, the nodes and the log.
    STATUS: GET "/v1/admin/status" (Nothing, Nothing) -> ClusterStatus, needs: Monitor;
    /// Returns the caller of this request.
    CALLER: GET "/v1/admin/caller" (Nothing, Nothing) -> CallerInfo,
        by: Gateway, needs: AdminPermission::None;
    /// Lists the buckets that the caller may see or use.
    BUCKETS: GET "/v1/admin/buckets" (BucketPage, Nothing) -> BucketList,
        by: Gateway, needs: AdminPermission::None;
    /// Returns who has access to a bucket, and what protects its objects.
    SUMMARY: GET "/v1/admin/bucket/summary" (WhichSummary, Nothing) -> BucketSummary,
        by: Gateway, needs: AdminPermission::None;
    /// Returns recent requests of all servers.
    TRACE: GET "/v1/admin/trace" (TraceQuery, Nothing) -> Trace,
        by: Gateway, needs: Operate;
    /// Explains the response to a recent request. Only operators may name another caller's request.
    WHY: GET "/v1/admin/why" (WhichRequest, Nothing) -> Explanation,
        by: Gateway, needs: AdminPermission::None;
    /// Returns problems of the settings, each with its fix.
    DOCTOR: GET "/v1/admin/doctor" (Nothing, Nothing) -> Findings,
        by: Gateway, timeout: Duration::from_secs(60), needs: Monitor;
    /// Returns the role of the process that responds.
    ROLE: GET "/v1/admin/role" (Nothing, Nothing) -> RoleInfo,
        by: AnyCoordinator, needs: Monitor;
    /// Returns the results of the probes of all nodes.
    HEARTBEAT: GET "/v1/admin/heartbeat" (Nothing, Nothing) -> Heartbeat, needs: Monitor;
    /// Returns what has happened to the cluster.
    EVENTS: GET "/v1/admin/events" (EventPage, Nothing) -> Events, needs: Monitor;
    /// Adds events that say who has made changes. Gateways call it.
    RECORD_AUTHORS: POST "/v1/admin/events" (Nothing, Vec<Authorship>) -> Nothing,
        example: r#"[{"who": "ann", "action": "PutBucketPolicy", "subject": "photos"}]"#;
    /// Returns an object's record, with the disks that hold its chunks.
    OBJECT: GET "/v1/admin/object" (WhichObject, Nothing) -> ObjectRecord, needs: Operate;
    /// Lists the servers with their disks. Only `kvfs server` has this endpoint.
    SERVERS: GET "/v1/admin/servers" (Nothing, Nothing) -> Listing,
        by: Gateway, needs: Monitor;
    /// Returns what this server knows, also without a leader. Only `kvfs server` has this endpoint.
    LOCAL_STATUS: GET "/v1/admin/servers/local" (Nothing, Nothing) -> LocalStatus, by: Gateway,
        needs: Monitor;
    /// Returns this server's settings in encrypted form. Only `kvfs server` has this endpoint.
    SERVER_SETTINGS: GET "/v1/admin/servers/settings" (Nothing, Nothing) -> SealedSettings,
        by: Gateway;
    /// Checks whether the store keeps working if the given servers stop. Only in `kvfs server`.
    CHECK_SERVERS: GET "/v1/admin/servers/check" (Without, Nothing) -> Check, by: Gateway,
        timeout: Duration::from_secs(120), needs: Monitor;
    /// Plans or applies a recovery of the metadata. Only `kvfs server` has this endpoint.
    RECOVER: POST "/v1/admin/servers/recovery" (Nothing, RecoveryRequest) -> RecoveryState,
        by: Gateway, timeout: LONG, example: r#"{"action": "plan", "dry_run": true}"#;
    /// Records that the cluster secret has a copy elsewhere. Only `kvfs server` has this endpoint.
    CONFIRM_SECRET: POST "/v1/admin/servers/secret" (WhichSecret, Nothing) -> Confirmed,
        by: Gateway;
    /// Takes a disk out of service, so that it can be unmounted. Only in `kvfs server`.
    DETACH_DISK: POST "/v1/admin/servers/detach" (Nothing, WhichDisk) -> DiskChange, by: Gateway,
        timeout: LONG, example: ADDRESS, needs: Operate;
    /// Checks a disk that waits for a command, and uses it again. Only in `kvfs server`.
    ATTACH_DISK: POST "/v1/admin/servers/attach" (Nothing, WhichDisk) -> DiskChange, by: Gateway,
        timeout: LONG, example: ADDRESS, needs: Operate;
    /// Returns the redundancy of the store. Only `kvfs server` has this endpoint.
    STORE_REDUNDANCY: GET "/v1/admin/servers/redundancy" (Nothing, Nothing) -> RedundancyReport,
        by: Gateway, needs: Monitor;
    /// Sets the redundancy of the store's new objects. Only `kvfs server` has this endpoint.
    SET_STORE_REDUNDANCY: PUT "/v1/admin/servers/redundancy" (Nothing, NewRedundancy)
        -> RedundancyReport, by: Gateway, example: r#"{"setting": "auto"}"#, needs: Operate;
    /// Lists the coordinators.
    MEMBERS: GET "/v1/admin/members" (Here, Nothing) -> Vec<CoordInfo>, needs: Monitor;
    /// Adds, promotes, removes or replaces a coordinator.
    CHANGE_MEMBERS: POST "/v1/admin/members" (Nothing, CoordChange) -> Vec<CoordInfo>,
        example: r#"{"action": "add", "addr": "host:port"}"#, needs: Operate;
    /// Lists the data nodes.
    NODES: GET "/v1/admin/dns" (Nothing, Nothing) -> NodeList, needs: Monitor;
    /// Registers a data node.
    ADD_NODE: POST "/v1/admin/dns" (Nothing, WhichNode) -> NodeAdded,
        example: ADDRESS;
    /// Removes a node that holds no data.
    REMOVE_NODE: DELETE "/v1/admin/dns" (WhichNode, Nothing) -> NodeRemoved, needs: Operate;
    /// Sets a node's storage class.
    SET_CLASS: PUT "/v1/admin/dns/class" (NodeClass, Nothing) -> NodeClass, needs: Operate;
    /// Changes a node's class, failure domain or weight.
    LABEL_NODE: PUT "/v1/admin/dns/labels" (WhichNode, NodeLabels) -> NodeInfo,
        example: r#"{"class": "ssd", "domain": "rack-1", "weight": 2}"#, needs: Operate;
    /// Starts to use the new or empty disk that a node has in place of its recorded one.
    REPLACE_NODE: POST "/v1/admin/dns/replace" (Nothing, WhichNode) -> NodeInfo,
        example: ADDRESS, needs: Operate;
    /// Changes the address of a node.
    MOVE_NODE: POST "/v1/admin/dns/move" (Nothing, NodeMove) -> NodeInfo,
        example: r#"{"addr": "host:port", "to": "host:port"}"#;
    /// Moves everything away from a node, or stops that.
    DRAIN_NODE: POST "/v1/admin/dns/drain" (Nothing, NodeDrain) -> NodeInfo,
        example: r#"{"addr": "host:port", "drain": true}"#, needs: Operate;
    /// Declares an unresponsive node lost, so that its copies are created again elsewhere.
    LOSE_NODE: POST "/v1/admin/dns/lose" (Nothing, NodeLoss) -> Lost,
        example: ADDRESS, needs: Operate;
    /// Returns what the drain of a disk would cost, or the reason why it must not begin.
    PLAN_DRAIN: GET "/v1/admin/drain" (WhichNode, Nothing) -> DrainPlan,
        by: Gateway, timeout: LONG, needs: Operate;
    /// Begins a drain, unless it would cost more than its plan says.
    START_DRAIN: POST "/v1/admin/drain" (Nothing, DrainPlan) -> NodeInfo,
        by: Gateway, timeout: LONG, example: r#"{"addr": "host:port", "warnings": []}"#,
        needs: Operate;
    /// Returns what the removal of a disk or a server would cost, and its first step.
    PLAN_REMOVAL: GET "/v1/admin/removal" (RemovalTarget, Nothing) -> RemovalPlan,
        by: Gateway, timeout: LONG, needs: Operate;
    /// Executes one step of a removal, and returns the next one.
    ADVANCE_REMOVAL: POST "/v1/admin/removal" (Nothing, RemovalStep) -> RemovalProgress,
        by: Gateway, timeout: LONG, example: REMOVAL_STEP, needs: Operate;
    /// Returns whether the data is safe, and the progress of repairs.
    REPAIRS: GET "/v1/admin/repair" (Nothing, Nothing) -> DataReport, needs: Monitor;
    /// Pauses repairs, or changes their speed.
    CHANGE_REPAIRS: POST "/v1/admin/repair" (Nothing, RepairChange) -> DataReport,
        example: r#"{"paused": "most", "rate": 1048576}"#, needs: Operate;
    /// Returns what repairs would do, also after a change of the nodes.
    PLAN_REPAIRS: POST "/v1/admin/repair/plan" (Nothing, Option<WhatIf>) -> RepairPlan,
        example: r#"{"drain": ["host:port"], "lose": [], "add": []}"#, timeout: LONG,
        needs: Operate;
    /// Estimates whether the other nodes have enough free space for a drain.
    FORECAST_DRAIN: GET "/v1/admin/repair/forecast" (Leaving, Nothing) -> DrainForecast,
        timeout: LONG, needs: Operate;
    /// Repairs chunks and stripes now.
    RUN_REPAIRS: POST "/v1/admin/repair/run" (Most, Nothing) -> RepairRun,
        timeout: LONG, needs: Operate;
    /// Starts a check of all files.
    CHECK_DATA: POST "/v1/admin/repair/check" (Nothing, Nothing) -> DataReport, needs: Operate;
    /// Deletes everything that nothing refers to.
    COLLECT_GARBAGE: POST "/v1/admin/gc/run" (Nothing, Nothing) -> GcReport,
        timeout: LONG, needs: Operate;
    /// Returns row counts of the metadata.
    META_INFO: GET "/v1/admin/meta/info" (Nothing, Nothing) -> Counts, needs: Monitor;
    /// Returns a backup of all metadata. An interrupted one lacks its trailer, so restores fail.
    BACKUP: GET "/v1/admin/meta/snapshot" (Nothing, Nothing) -> Stream,
        by: AnyCoordinator, timeout: Duration::from_secs(60);
    /// Returns the hash of the metadata of the coordinator that responds.
    STATE_HASH: GET "/v1/admin/meta/hash" (Nothing, Nothing) -> StateHash,
        by: AnyCoordinator, timeout: LONG, needs: Operate;
    /// Lists the scheduled backups.
    BACKUP_HISTORY: GET "/v1/admin/snapshot/history" (Nothing, Nothing) -> BackupHistory,
        by: AnyCoordinator, needs: Monitor;
    /// Returns the hold on deletes after a restore, and the result of its inventory check.
    HOLD: GET "/v1/admin/meta/hold" (Nothing, Nothing) -> InventoryReport, needs: Monitor;
    /// Starts the inventory check that must precede the end of the hold.
    AUDIT_HOLD: POST "/v1/admin/meta/hold/audit" (Nothing, Nothing) -> InventoryReport;
    /// Ends the hold on deletes.
    RELEASE_HOLD: POST "/v1/admin/meta/hold/release" (Force, Nothing) -> InventoryReport;
    /// Returns a bucket's redundancy.
    BUCKET_POLICY: GET "/v1/admin/bucket/policy" (WhichBucket, Nothing) -> PolicyJson,
        needs: Monitor;
    /// Sets the redundancy of a bucket's new objects.
    SET_BUCKET_POLICY: PUT "/v1/admin/bucket/policy" (WhichBucket, PolicyJson) -> PolicyJson,
        example: r#"{"ec": "4+2", "write_quorum": 2}"#, needs: Operate;
    /// Returns the progress of giving a bucket's existing objects the redundancy of its policy.
    REWRITE: GET "/v1/admin/bucket/rewrite" (WhichBucket, Nothing) -> RewriteReport,
        needs: Monitor;
    /// Estimates what a rewrite would free, and whether it fits on the disks.
    REWRITE_PLAN: GET "/v1/admin/rewrite-plan" (WhichRewrite, Nothing) -> RewritePlan,
        by: Gateway, timeout: Duration::from_secs(60), needs: Operate;
    /// Begins to give a bucket's existing objects the redundancy of its policy.
    START_REWRITE: POST "/v1/admin/bucket/rewrite" (WhichBucket, Nothing) -> RewriteReport,
        needs: Operate;
    /// Begins a rewrite that also compresses unencrypted objects, if the bucket's setting is on.
    START_COMPRESSING_REWRITE: POST "/v1/admin/bucket/compress" (WhichBucket, Nothing)
        -> RewriteReport, needs: Operate;
    /// Stops the rewrite of a bucket. Objects keep the redundancy that they have by then.
    STOP_REWRITE: DELETE "/v1/admin/bucket/rewrite" (WhichBucket, Nothing) -> RewriteReport,
        needs: Operate;
    /// Returns a bucket's history, with its snapshots, targets and mirrors.
    HISTORY: GET "/v1/admin/bucket/history" (WhichBucket, Nothing) -> HistoryReport,
        needs: Monitor;
    /// Lists the buckets that have a history.
    HISTORIES: GET "/v1/admin/histories" (Nothing, Nothing) -> Vec<String>, needs: Monitor;
    /// Changes a bucket's history, a snapshot, or the cursor of a target or mirror.
    CHANGE_HISTORY: POST "/v1/admin/bucket/history" (WhichHistory, HistoryChange) -> HistoryReport,
        example: r#"{"action": "keep", "seconds": 604800}"#, timeout: LONG, needs: Operate;
    /// Lists the forks that are running, and the results of recent ones.
    FORKS: GET "/v1/admin/forks" (Nothing, Nothing) -> ForkList, needs: Monitor;
    /// Begins to create a bucket as a fork of another one.
    START_FORK: POST "/v1/admin/forks" (WhichBucket, NewFork) -> ForkReport,
        example: r#"{"source": "photos", "at": "2026-12-24T13:00:00Z"}"#;
    /// Cancels the running fork that would create a bucket.
    CANCEL_FORK: DELETE "/v1/admin/forks" (WhichBucket, Nothing) -> ForkReport, needs: Operate;
    /// Returns the compression setting of the store or of a bucket, and what compression saves.
    COMPRESSION: GET "/v1/admin/compression" (WhichCompression, Nothing) -> CompressionReport,
        needs: Monitor;
    /// Sets the compression of new objects, for the store or for a bucket.
    SET_COMPRESSION: PUT "/v1/admin/compression" (WhichCompression, NewCompression)
        -> CompressionReport, example: r#"{"setting": "on"}"#, needs: Operate;
    /// Returns the usage and the quotas of buckets.
    USAGE: GET "/v1/admin/usage" (UsageQuery, Nothing) -> UsageReport, needs: Monitor;
    /// Estimates what small and large objects take on the disks.
    FOOTPRINT: GET "/v1/admin/footprint" (Nothing, Nothing) -> Footprint, needs: Monitor;
    /// Replaces a bucket's quota. An empty object removes it.
    SET_QUOTA: PUT "/v1/admin/bucket/quota" (WhichBucket, QuotaJson) -> QuotaJson,
        example: r#"{"bytes": 1073741824, "objects": 100000}"#, needs: Operate;
    /// Sets the maximum number of buckets per account.
    SET_BUCKET_LIMIT: PUT "/v1/admin/bucket/limit" (Nothing, BucketLimit) -> BucketLimit,
        example: r#"{"bucket_limit": 10000}"#, needs: Operate;
    /// Lists the access keys for S3, without their secrets.
    ACCESS_KEYS: GET "/v1/admin/keys" (Nothing, Nothing) -> Vec<AccessKeyInfo>, needs: Operate;
    /// Lists the access keys of accounts and of users, with their last use.
    ALL_KEYS: GET "/v1/admin/keys/all" (Nothing, Nothing) -> AllKeys,
        by: Gateway, needs: Operate;
    /// Enables or disables the access key of a user, in any account.
    SWITCH_USER_KEY: PUT "/v1/admin/keys/all" (AccessKeySwitch, Nothing) -> Nothing,
        by: Gateway;
    /// Adds an access key.
    PUT_ACCESS_KEY: POST "/v1/admin/keys" (SecretOrigin, NewAccessKey) -> Vec<AccessKeyInfo>,
        example: r#"{"id": "...", "secret": "...", "user": "alice"}"#;
    /// Adds an access key for a former account, and inherits its remaining users and permissions.
    INHERIT_ACCOUNT: POST "/v1/admin/keys/inherit" (SecretOrigin, NewAccessKey)
        -> Vec<AccessKeyInfo>,
        example: r#"{"id": "...", "secret": "...", "user": "alice"}"#;
    /// Enables or disables an access key.
    SWITCH_ACCESS_KEY: PUT "/v1/admin/keys" (AccessKeySwitch, Nothing) -> Vec<AccessKeyInfo>;
    /// Removes an access key.
    REMOVE_ACCESS_KEY: DELETE "/v1/admin/keys" (WhichAccessKey, Nothing) -> Vec<AccessKeyInfo>;
    /// Returns the buckets in which a user has permissions.
    RIGHTS: GET "/v1/admin/rights" (WhichUser, Nothing) -> Permissions,
        by: Gateway, needs: Operate;
    /// Lists the accounts that have an enabled key or identities.
    ACCOUNTS: GET "/v1/admin/accounts" (Nothing, Nothing) -> Vec<AccountInfo>,
        by: Gateway, needs: Operate;
    /// Removes the identities of an account without an enabled key. Returns what it has removed.
    REMOVE_ACCOUNT: DELETE "/v1/admin/accounts" (WhichUser, Nothing) -> AccountInfo,
        by: Gateway;
    /// Returns the traffic of this gateway and the capacity of the cluster, for the last hour.
    TRAFFIC: GET "/v1/admin/traffic" (Nothing, Nothing) -> TrafficReport,
        by: Gateway, needs: Monitor;
    /// Returns the sum of the traffic of all servers, with the percentiles of all their requests.
    CLUSTER_TRAFFIC: GET "/v1/admin/traffic/cluster" (Nothing, Nothing) -> TrafficReport,
        by: Gateway, needs: Monitor;
    /// Returns the token that reads `/metrics`, and the addresses of the servers.
    SCRAPE: GET "/v1/admin/scrape" (Nothing, Nothing) -> Scrape,
        by: Gateway, needs: Monitor;
    /// Lists the KMS keys of server-side encryption, and whether this gateway can open them.
    NAMED_KEYS: GET "/v1/admin/kms" (Nothing, Nothing) -> NamedKeys,
        by: Gateway, needs: Monitor;
    /// Creates, rotates, enables or disables a KMS key, or changes their master key.
    CHANGE_NAMED_KEYS: POST "/v1/admin/kms" (Nothing, KeyChange) -> NamedKeys,
        by: Gateway, example: r#"{"action": "create", "name": "finance"}"#;
    /// Counts or lists the objects that need each version of a KMS key. Reads all objects.
    KEY_USAGE: GET "/v1/admin/key-usage" (WhichKeyVersion, Nothing) -> KeyUsage,
        timeout: LONG, needs: Operate;
    /// Lists the OIDC issuers that gateways may contact.
    ISSUERS: GET "/v1/admin/oidc" (Nothing, Nothing) -> Vec<IssuerInfo>,
        by: Gateway, needs: Operate;
    /// Adds or changes an OIDC issuer, if its signing keys can be fetched.
    PUT_ISSUER: POST "/v1/admin/oidc" (Nothing, NewIssuer) -> Vec<IssuerInfo>,
        by: Gateway, timeout: Duration::from_secs(30),
        example: r#"{"issuer": {"url": "https://id.example.org", "client_id": "kvfs"}}"#;
    /// Removes an OIDC issuer. Credentials that were obtained with its tokens stop working.
    REMOVE_ISSUER: DELETE "/v1/admin/oidc" (WhichIssuer, Nothing) -> Vec<IssuerInfo>,
        by: Gateway;
    /// Lists the targets, which are webhooks, brokers and buckets at other sites.
    TARGETS: GET "/v1/admin/targets" (Nothing, Nothing) -> Vec<Target>,
        by: Gateway, needs: Operate;
    /// Adds or changes a target.
    PUT_TARGET: POST "/v1/admin/targets" (SecretOrigin, NewTarget) -> Vec<Target>,
        by: Gateway,
        example: r#"{"target": {"name": "thumbs", "url": "https://…", "accounts": ["admin"]}}"#;
    /// Compares a target with the stored one, and can test it. Changes nothing.
    CHECK_TARGET: POST "/v1/admin/targets/check" (TargetCheckOptions, NewTarget) -> TargetCheck,
        by: Gateway,
        example: r#"{"target": {"name": "thumbs", "url": "https://…", "accounts": ["admin"]}}"#;
    /// Removes a target, unless a replication rule names it. Waiting events stay queued.
    REMOVE_TARGET: DELETE "/v1/admin/targets" (WhichTarget, Nothing) -> Vec<Target>,
        by: Gateway;
    /// Lists the rules that replicate all buckets to a whole site.
    SITE_RULES: GET "/v1/admin/site-rules" (Nothing, Nothing) -> Vec<SiteRule>,
        by: Gateway, needs: Operate;
    /// Adds or changes a rule for a whole site, and applies it to each bucket with versioning.
    PUT_SITE_RULE: POST "/v1/admin/site-rules" (ExistingRules, SiteRule) -> Vec<SiteRule>,
        by: Gateway,
        example: r#"{"target": "site-b"}"#;
    /// Removes the rule for all buckets of a target, and the rules that it has added.
    REMOVE_SITE_RULE: DELETE "/v1/admin/site-rules" (WhichTarget, Nothing) -> Vec<SiteRule>,
        by: Gateway;
    /// Lists the buckets that move in from other stores.
    MOVES: GET "/v1/admin/moves" (Nothing, Nothing) -> Vec<MoveState>, by: Gateway, needs: Monitor;
    /// Plans or allows the deletes of those versions at the source that are safely here.
    FREE_SOURCE: POST "/v1/admin/moves/freeing" (Nothing, FreeingRequest) -> FreeingPlan,
        by: Gateway, timeout: LONG, example: r#"{"buckets": ["photos"], "generation": 1}"#;

    /// Lists the URL keys.
    URL_KEYS: GET "/v1/admin/urlkey" (Nothing, Nothing) -> UrlKeyList;
    /// Adds a URL key, and makes it primary.
    ROTATE_URL_KEY: POST "/v1/admin/urlkey/rotate" (Nothing, Rotation) -> UrlKeysChanged,
        example: ROTATION;
    /// Removes a URL key.
    REMOVE_URL_KEY: DELETE "/v1/admin/urlkey" (WhichUrlKey, Nothing) -> UrlKeysChanged;
    /// Lists the data nodes, as the Go version does.
    GO_NODES: GET "/v1/coord/admin/dns" (Detail, Nothing) -> Vec<ListedNode>;
    /// Registers a data node, as the Go version does.
    GO_ADD_NODE: POST "/v1/coord/admin/dns" (WhichNode, Nothing) -> Added;
    /// Removes a node, as the Go version does. Succeeds if there is none.
    GO_REMOVE_NODE: DELETE "/v1/coord/admin/dns" (WhichNode, Nothing) -> Removed;
    /// Sets a node's storage class, as the Go version does.
    GO_SET_CLASS: PUT "/v1/coord/admin/dns/class" (NodeClass, Nothing) -> NodeClass;
    /// Sets a node's failure domain, as the Go version does.
    GO_SET_DOMAIN: PUT "/v1/coord/admin/dns/domain" (NodeDomain, Nothing) -> NodeDomain;
    /// Lists the URL keys, as the Go version does.
    GO_URL_KEYS: GET "/v1/coord/admin/urlkey" (Nothing, Nothing) -> Vec<UrlKeyInfo>;
    /// Adds a URL key, which becomes primary only if the body says so.
    GO_ROTATE_URL_KEY: POST "/v1/coord/admin/urlkey/rotate" (Nothing, Rotation) -> UrlKeyAdded,
        example: ROTATION;
    /// Removes a URL key, as the Go version does.
    GO_REMOVE_URL_KEY: DELETE "/v1/coord/admin/urlkey" (WhichUrlKey, Nothing) -> Removed;
}
