//! Writes a golden store, which is saved so that all later releases must open it. A feature that
//! stores something new adds its example here. A level is a numbered set of such features.

mod authors;
mod brokers;
mod bucket_rules;
mod compression;
mod imports;
mod moves;
mod policy_claim;
mod replicas;
mod replication_rules;
mod sites;
mod target_ca;

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::responses::{self, Request, S3Request};
use super::{FIRST, NESTED, OBJECTS, copy, run, start};
use harness::RoleCluster;

use crate::support::{self, exchange, noise, stop};

const CHANGE_LOG: &str = "kvfs-data/audit.jsonl";

/// A hundred years.
const URL_TTL: &str = "876000h";

/// Writes a store to the new directory `to`, and records its responses.
pub fn store(to: &Path) {
    assert!(!to.exists(), "{to:?} exists, and must never change");
    let is_first = to.ends_with(FIRST);
    let variables = [
        ("UP_WAL_PATH", CHANGE_LOG),
        ("UP_GC_DELAY", "1h"),
        ("UP_PLACEMENT_PREFER", "ssd"),
    ];
    let store = start(tempfile::tempdir().unwrap(), &variables);
    let mut requests = write_native(&store);
    if !is_first {
        requests.extend(write_s3(&store));
        requests.extend(write_encrypted(&store));
        requests.extend(compression::write(&store));
        requests.extend(write_identities(&store));
        requests.extend(write_name_tombstones(&store));
        requests.push(policy_claim::write(&store));
        requests.extend(write_further_rules(&store));
        requests.extend(imports::write(&store));
        requests.extend(replicas::write(&store));
        requests.extend(write_website_and_operator(&store));
        write_sign_out(&store);
        requests.extend(write_rewritten(&store));
        requests.extend(compression::write_rewritten(&store));
        requests.extend(write_feeds(&store));
        requests.extend(bucket_rules::write(&store));
        requests.extend(replication_rules::write(&store));
        requests.extend(sites::write(&store));
        requests.push(target_ca::write(&store));
        requests.extend(brokers::write(&store));
        requests.extend(write_safeguards(&store));
        requests.extend(write_forks(&store));
        requests.extend(write_deleted_uploads(&store));
        requests.extend(write_copy_onto_itself(&store));
        requests.extend(authors::write(&store));
        requests.extend(moves::write(&store));
        requests.extend(write_fallback(&store));
        requests.extend(write_quota(&store));
        requests.push(write_class(&store));
        requests.push(command(&format!("meta replay {CHANGE_LOG}")));
        requests.push(command("meta hash kvfs-data/backup"));
    }
    support::back_up(&store, "kvfs-data/backup");

    let (dir, up) = support::take_apart(store);
    stop(up);
    copy(&dir.path().join("kvfs-data"), to);

    // Some requests change the store, so they go to the original.
    let mut store = start(dir, &[]);
    fs::write(
        to.join(responses::FILE),
        responses::record(&store, requests),
    )
    .unwrap();
    if is_first {
        // The tables get this change with the next checkpoint, which the kill prevents.
        run(&store.dir, &["mb", "only-in-the-log"]);
        support::wait(store.kill_edge(0));
        copy(&store.dir.join("kvfs-data/meta"), &to.join("killed"));
    }
    remove_prepared_space(to);
}

/// Deletes a bucket together with an unfinished upload, and creates it again.
fn write_deleted_uploads(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "quitter");
    owner.send("PUT abandoned", &[], "");
    owner.upload("abandoned/open", &["a part".into()]);
    owner.send("DELETE abandoned", &[], "");
    owner.send("PUT abandoned", &[], "");
    vec![owner.later("GET abandoned?uploads")]
}

/// Replaces the metadata of an object with a copy onto itself, which keeps the tags.
fn write_copy_onto_itself(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "copier");
    owner.send("PUT copies", &[], "");
    owner.send("PUT copies/a", &[("x-amz-tagging", "kept=yes")], "content");
    let copy = [
        ("x-amz-copy-source", "/copies/a"),
        ("x-amz-metadata-directive", "REPLACE"),
        ("x-amz-meta-state", "new"),
    ];
    owner.send("PUT copies/a", &copy, "");
    vec![
        owner.later("GET copies/a"),
        owner.later("GET copies/a?tagging"),
    ]
}

fn command(line: &str) -> Request {
    Request::Command(line.split(' ').map(Into::into).collect())
}

/// Writes what the first release knows: objects, policies, labels of nodes, and the keys that sign
/// URLs.
fn write_native(store: &RoleCluster) -> Vec<Request> {
    let kvfs = |line: &str| {
        let output = run(&store.dir, &line.split(' ').collect::<Vec<_>>());
        String::from_utf8(output.stdout).unwrap()
    };
    let put = |name: &str, content: Vec<u8>, more: &[&str]| {
        fs::write(store.dir.join("file"), content).unwrap();
        run(&store.dir, &[&["put", "file", name], more].concat());
    };
    let url = |name: &str| {
        let signed = kvfs(&format!("sign GET {name} --ttl {URL_TTL}"));
        Request::Url(signed.trim().into())
    };

    put("b/deleted", noise(100, 100), &[]);
    put("b/chunks", noise(100, 101), &[]);
    for (nth, (name, size, more)) in OBJECTS.iter().enumerate() {
        put(name, noise(*size, nth as u64), more);
    }
    kvfs("rm b/deleted");
    put(
        "b/same chunks/ü",
        noise(10_000, 1),
        &["--content-type", "a/b"],
    );
    for line in [
        "mb empty",
        "mb striped",
        "bucket redundancy striped --ec 2+1",
        "mb pairs",
        "bucket redundancy pairs --copies 2 -W 2 -R 1",
        "node relabel node-1 --domain rack-1 --weight 2",
    ] {
        kvfs(line);
    }
    put("striped/k", noise(20_000, 102), &[]);
    put("pairs/k", noise(5000, 103), &[]);

    // URLs of three keys: a former primary, one that is removed, and the primary.
    let mut requests = vec![url("b/chunks")];
    kvfs("urlkey rotate --kid removed");
    requests.push(url("b/chunks"));
    kvfs("urlkey rotate --kid primary");
    kvfs("urlkey remove --kid removed");
    requests.extend(["b/shards", "striped/k", "pairs/k", "b/deleted"].map(url));
    #[rustfmt::skip]
    let commands = [
        "ls", "ls b", "stat b/chunks", "bucket redundancy striped", "bucket redundancy pairs",
        "bucket redundancy b", "node list", "urlkey list",
    ];
    requests.extend(commands.map(command));
    requests
}

/// Sends S3 requests with one access key.
struct User<'a> {
    store: &'a RoleCluster,
    key: (String, String),
}

impl<'a> User<'a> {
    fn create(store: &'a RoleCluster, name: &str) -> Self {
        let output = run(&store.dir, &["keys", "create", name, "--output", "json"]);
        let key: Value = serde_json::from_slice(&output.stdout).unwrap();
        let field = |name: &str| key[name].as_str().unwrap().to_string();
        let user = Self {
            store,
            key: (field("id"), field("secret")),
        };
        // A gateway learns of a key within a second.
        while user.request("GET ", &[], "").send(store)["status"] == 403 {}
        user
    }

    fn request(&self, line: &str, headers: &[(&str, &str)], body: &str) -> S3Request {
        let headers = headers
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        S3Request {
            key: self.key.clone(),
            line: line.into(),
            headers: headers.collect(),
            body: body.into(),
        }
    }

    /// Sends a request that must succeed.
    fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Value {
        let response = self.request(line, headers, body).send(self.store);
        assert!(response["status"].is_null(), "{line}: {response}");
        response
    }

    fn later(&self, line: &str) -> Request {
        Request::S3(self.request(line, &[], ""))
    }

    /// Begins a multipart upload. Returns the line and the document that complete it.
    fn upload(&self, name: &str, parts: &[String]) -> (String, String) {
        let begun = self.send(&format!("POST {name}?uploads"), &[], "");
        let id = begun["xml"]["UploadId"][0].as_str().unwrap();
        let part = |(number, body): (u32, &String)| {
            let line = format!("PUT {name}?partNumber={number}&uploadId={id}");
            let etag = self.send(&line, &[], body)["etag"].clone();
            let etag = etag.as_str().unwrap();
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        };
        let parts: String = (1..).zip(parts).map(part).collect();
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        (format!("{name}?uploadId={id}"), document)
    }
}

/// Writes a website with a redirect, an operator, and a key that expires.
fn write_website_and_operator(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "publisher");
    let site = "<WebsiteConfiguration><IndexDocument><Suffix>i.html</Suffix></IndexDocument>\
        <RoutingRules><RoutingRule><Condition><KeyPrefixEquals>a</KeyPrefixEquals></Condition>\
        <Redirect><HostName>b</HostName></Redirect></RoutingRule></RoutingRules>\
        </WebsiteConfiguration>";
    owner.send("PUT site", &[], "");
    owner.send("PUT site?website", &[], site);
    owner.send(
        "PUT site/old",
        &[("x-amz-website-redirect-location", "/new")],
        "",
    );
    run(
        &store.dir,
        &[
            "user",
            "add",
            "op",
            "--policy",
            "operator",
            "--expires",
            "36000d",
        ],
    );
    vec![
        owner.later("GET site?website"),
        owner.later("GET site/old"),
        command("user list"),
    ]
}

/// Writes a revoked session. Sessions expire, so no later request can use it.
fn write_sign_out(store: &RoleCluster) {
    let address = &store.edge().address;
    let login = serde_json::json!({ "token": &*store.admin_token }).to_string();
    let issued = exchange(address, "POST", web::SESSION, &[], login.as_bytes()).json();
    let bearer = format!("Bearer {}", issued["session"].as_str().unwrap());
    let headers = [("Authorization", &*bearer)];
    for status in [200, 401] {
        let response = exchange(address, "DELETE", web::SESSION, &headers, b"");
        assert_eq!(response.status, status);
    }
}

/// Writes each kind of encryption, a rotated key, a default of a bucket, and parts.
fn write_encrypted(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "secretive");
    const SSE: &str = "x-amz-server-side-encryption";
    let named = [
        (SSE, "aws:kms"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "finance"),
    ];
    let of_client = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        (
            "x-amz-server-side-encryption-customer-key",
            "YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE=",
        ),
        (
            "x-amz-server-side-encryption-customer-key-md5",
            "Xsqb0+sHwAbNQ65I395/0w==",
        ),
    ];
    owner.send("PUT encrypted", &[], "");
    owner.send(
        "PUT encrypted/managed",
        &[(SSE, "AES256")],
        &"two packets ".repeat(6000),
    );
    owner.send("PUT encrypted/client", &of_client, "under a client's key");
    run(&store.dir, &["kms", "create", "finance"]);
    owner.send("PUT encrypted/first", &named, "under the first version");
    run(&store.dir, &["kms", "rotate", "finance"]);
    owner.send("PUT encrypted/second", &named, "under the second version");
    owner.send(
        "PUT encrypted?encryption",
        &[],
        &s3_wire::encryption::document(&Default::default()),
    );
    let (upload, document) = owner.upload("encrypted/parts", &["a part".into()]);
    owner.send(&format!("POST {upload}"), &[], &document);
    let (open, completion) = owner.upload("encrypted/open", &["an open part".into()]);

    let mut requests = vec![
        Request::S3(owner.request("GET encrypted/client", &of_client, "")),
        Request::S3(owner.request(
            "GET encrypted/managed",
            &[("range", "bytes=65530-65545")],
            "",
        )),
        Request::S3(owner.request(&format!("POST {open}"), &[], &completion)),
        owner.later("GET encrypted?encryption"),
        command("kms list"),
    ];
    let keys = ["first", "second", "parts", "client"];
    requests.extend(keys.map(|key| owner.later(&format!("GET encrypted/{key}"))));
    requests
}

/// Writes a user with each kind of policy, a role, a provider, and a bucket that names the user.
fn write_identities(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "team");
    let iam = |form: &str| owner.send("POST ", &[], &format!("Action={form}"));
    let policy = |effect: &str, more: &str, key: &str| {
        let rest = format!(r#""Action":"s3:GetObject","Resource":"arn:aws:s3:::team/{key}""#);
        format!(r#"{{"Statement":{{"Effect":"{effect}",{more}{rest}}}}}"#)
    };
    let keys = ["ann", "denied", "named", "other"];
    owner.send("PUT team", &[], "");
    for key in keys {
        owner.send(&format!("PUT team/{key}"), &[], key);
    }

    let trust = r#"{"Statement":{"Effect":"Allow","Action":"sts:AssumeRole","Principal":"*"}}"#;
    for form in [
        "CreateUser&UserName=ann&Tags.member.1.Key=a&Tags.member.1.Value=b".into(),
        "CreateAccessKey&UserName=ann&KvfsAccessKeyId=ann&KvfsSecretAccessKey=of-a-user".into(),
        format!(
            "PutUserPolicy&UserName=ann&PolicyName=own&PolicyDocument={}",
            policy("Allow", "", "${aws:username}")
        ),
        format!(
            "CreatePolicy&PolicyName=deny&PolicyDocument={}",
            policy("Deny", "", "d?nied")
        ),
        "CreateGroup&GroupName=staff".into(),
        "AttachGroupPolicy&GroupName=staff&PolicyArn=arn:aws:iam::team:policy/deny".into(),
        "AddUserToGroup&GroupName=staff&UserName=ann".into(),
        format!("CreateRole&RoleName=reader&AssumeRolePolicyDocument={trust}"),
        "CreateOpenIDConnectProvider&Url=https://id.invalid&ClientIDList.member.1=kvfs".into(),
        "GetSessionToken".into(),
    ] {
        iam(&form);
    }
    let names_ann = r#""Principal":{"AWS":"arn:aws:iam::team:user/ann"},"#;
    owner.send("PUT team?policy", &[], &policy("Allow", names_ann, "*ed"));

    let key = ("ann".into(), "of-a-user".into());
    let ann = User { store, key };
    let mut requests = Vec::from(keys.map(|key| ann.later(&format!("GET team/{key}"))));
    requests.push(owner.later("GET team?policy"));
    for form in ["ListUsers", "ListRoles", "ListOpenIDConnectProviders"] {
        requests.push(Request::S3(owner.request(
            "POST ",
            &[],
            &format!("Action={form}"),
        )));
    }
    requests
}

/// Writes a bucket whose quota allows one more byte, and an account that may have no more buckets.
fn write_quota(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "limited");
    owner.send("PUT limited", &[], "");
    owner.send("PUT limited/object", &[], "12345");
    owner.upload("limited/open", &["6789".into()]);
    run(
        &store.dir,
        &[
            "bucket",
            "quota",
            "limited",
            "--size",
            "10",
            "--objects",
            "5",
        ],
    );
    run(&store.dir, &["bucket", "limit", "1"]);
    vec![
        command("usage"),
        command("bucket limit"),
        Request::S3(owner.request("PUT limited/more", &[], "12")),
        owner.later("PUT another"),
    ]
}

/// Gives an object, and one of parts, another redundancy.
fn write_rewritten(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "thrifty");
    owner.send("PUT rewritten", &[], "");
    run(
        &store.dir,
        &["bucket", "redundancy", "rewritten", "--copies", "1"],
    );
    owner.send("PUT rewritten/whole", &[], "whole");
    let (line, document) = owner.upload("rewritten/parts", &["part".into()]);
    owner.send(&format!("POST {line}"), &[], &document);
    run(
        &store.dir,
        &["bucket", "redundancy", "rewritten", "--copies", "3"],
    );
    run(&store.dir, &["bucket", "rewrite", "rewritten", "--wait"]);
    vec![
        command("bucket rewrite rewritten --status"),
        owner.later("GET rewritten/whole"),
        owner.later("GET rewritten/parts"),
    ]
}

/// Writes objects that fall back to copies in place of stripes: one whose list of chunks takes one
/// metadata row, and one whose list takes two. The store has too few nodes to convert them.
fn write_fallback(store: &RoleCluster) -> Vec<Request> {
    run(&store.dir, &["mb", "fallback"]);
    run(
        &store.dir,
        &["bucket", "redundancy", "fallback", "--ec", "4+2"],
    );
    let admin = User::create(store, "admin");
    admin.send("PUT fallback/short", &[], &"s".repeat(70_000));
    admin.send("PUT fallback/long", &[], &"l".repeat(540_000));
    let range = [("range", "bytes=524280-524300")];
    vec![
        admin.later("GET fallback/short"),
        Request::S3(admin.request("GET fallback/long", &range, "")),
    ]
}

/// Writes two copies of an object whose storage class has both of its nodes in one failure domain.
fn write_class(store: &RoleCluster) -> Request {
    let kvfs = |line: &str| run(&store.dir, &line.split(' ').collect::<Vec<_>>()).stdout;
    for node in ["node-1", "node-2"] {
        kvfs(&format!("node relabel {node} --domain rack-1 --class ssd"));
    }
    fs::write(store.dir.join("file"), "in two racks").unwrap();

    // The gateway learns of the class a moment later.
    let mut deadline = harness::Deadline::default();
    loop {
        kvfs("put file pairs/fast");
        let record: Value =
            serde_json::from_slice(&kvfs("inspect pairs/fast --output json")).unwrap();
        if record["class"] == "ssd" {
            let signed = kvfs(&format!("sign GET pairs/fast --ttl {URL_TTL}"));
            return Request::Url(String::from_utf8(signed).unwrap().trim().into());
        }
        assert!(deadline.pause(), "{record}");
    }
}

/// Writes a bucket's change history with a snapshot, a webhook that no event matches, and the
/// position of a `kvfs mirror` in that history.
fn write_feeds(store: &RoleCluster) -> Vec<Request> {
    fs::write(store.dir.join("file"), "as-it-was").unwrap();
    for line in [
        "put file past/deleted",
        "bucket history past --keep 5000w --strict",
        "snapshot create past before",
        "rm past/deleted",
        "put file past/new",
        "target add hook http://127.0.0.1:1/ --account teller --token-file file",
    ] {
        run(&store.dir, &line.split(' ').collect::<Vec<_>>());
    }
    let owner = User::create(store, "teller");
    let rules = "<NotificationConfiguration><QueueConfiguration><Id>a</Id>\
        <Queue>arn:kvfs:sqs:::hook</Queue><Event>s3:ObjectRemoved:*</Event>\
        </QueueConfiguration></NotificationConfiguration>";
    let resume = "PUT told?changes&mirror=copy&step=resume";
    for (line, body) in [
        ("PUT told", ""),
        ("PUT told?notification", rules),
        (resume, ""),
        ("PUT told/k", ""),
    ] {
        owner.send(line, &[], body);
    }
    vec![
        command("target list"),
        owner.later("GET told?notification"),
        owner.later(resume),
        command("restore past --snapshot before --delete-new"),
        command("get past/deleted restored"),
    ]
}

/// Writes policies that name users who were renamed since, a removed account, and a delete marker
/// in a bucket with a quota.
fn write_name_tombstones(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "former");
    let iam = |form: &str| owner.send("POST ", &[], &format!("Action={form}"));
    let add = |name: &str, id: &str| {
        iam(&format!("CreateUser&UserName={name}"));
        iam(&format!(
            "CreateAccessKey&UserName={name}&KvfsAccessKeyId={id}&KvfsSecretAccessKey=of-a-user"
        ));
        let key = (id.into(), "of-a-user".into());
        User { store, key }
    };
    let names_ann = r#""Effect":"Allow","Principal":{"AWS":"arn:aws:iam::former:user/ann"}"#;
    let first = add("ann", "first-ann");
    iam("UpdateUser&UserName=ann&NewUserName=bea");
    let second = add("ann", "second-ann");
    owner.send("PUT former", &[], "");
    owner.send("PUT former/k", &[], "for the second");
    let policy = format!(r#"{{"Statement":{{{names_ann},"Action":"*","Resource":"*"}}}}"#);
    owner.send("PUT former?policy", &[], &policy);
    let trust = format!(r#"{{"Statement":{{{names_ann},"Action":"sts:AssumeRole"}}}}"#);
    iam(&format!(
        "CreateRole&RoleName=r&AssumeRolePolicyDocument={trust}"
    ));
    iam("UpdateUser&UserName=ann&NewUserName=cem");
    let third = add("ann", "third-ann");

    User::create(store, "removed");
    run(&store.dir, &["account", "remove", "removed"]);
    run(&store.dir, &["bucket", "quota", "former", "--objects", "5"]);
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    owner.send("PUT former?versioning", &[], enabled);
    owner.send("DELETE former/missing", &[], "");

    let mut requests = Vec::from([first, second, third].map(|user| user.later("GET former/k")));
    requests.extend([owner.later("GET former?policy"), command("account list")]);
    requests
}

/// Writes the checksums and the lifecycle rules of level 12.
fn write_further_rules(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "further");
    owner.send("PUT further", &[], "");
    owner.send("PUT further/source", &[], "content");
    let mut requests = Vec::new();
    for name in ["SHA512", "MD5", "XXHASH64", "XXHASH3", "XXHASH128"] {
        let algorithm = ("x-amz-checksum-algorithm", name);
        let copy = [("x-amz-copy-source", "/further/source"), algorithm];
        owner.send(&format!("PUT further/{name}"), &copy, "");
        owner.send(&format!("POST further/{name}?uploads"), &[algorithm], "");
        let mode = [("x-amz-checksum-mode", "ENABLED")];
        requests.push(Request::S3(owner.request(
            &format!("GET further/{name}"),
            &mode,
            "",
        )));
    }

    let rules = [
        "<NoncurrentVersionExpiration><NewerNoncurrentVersions>2</NewerNoncurrentVersions>\
         </NoncurrentVersionExpiration>",
        "<Expiration><Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>\
         </Expiration>",
    ];
    let rule = |(action, id)| {
        let filter = "<Filter><Prefix>none/</Prefix></Filter>";
        format!("<Rule><ID>{id}</ID><Status>Enabled</Status>{filter}{action}</Rule>")
    };
    let rules: String = rules.into_iter().zip(1..).map(rule).collect();
    let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
    owner.send("PUT further?lifecycle", &[], &document);
    requests.extend(
        ["GET further?lifecycle", "GET further?uploads"].map(|request| owner.later(request)),
    );
    requests
}

/// Writes a history with a limit in bytes, a restore that has encrypted, and a forgotten key.
fn write_safeguards(store: &RoleCluster) -> Vec<Request> {
    fs::write(store.dir.join("file"), "ten bytes!").unwrap();
    for line in [
        "put file guarded/old",
        "bucket history guarded --keep 5000w --max-bytes 19",
        "snapshot create guarded before",
        "rm guarded/old",
        "bucket encrypt guarded",
        "put file guarded/new",
        "restore guarded --snapshot before --delete-new",
        "bucket history guarded --forget new",
    ] {
        run(&store.dir, &line.split(' ').collect::<Vec<_>>());
    }
    let admin = User::create(store, "admin");
    vec![
        admin.later("DELETE guarded/old"),
        admin.later("GET guarded/old"),
    ]
}

/// Writes forks, which are buckets that share the data of another one: a fork whose source is gone,
/// and a fork of a snapshot.
fn write_forks(store: &RoleCluster) -> Vec<Request> {
    let owner = User::create(store, "forker");
    for form in [
        "CreateUser",
        "AttachUserPolicy&PolicyArn=arn:aws:iam::aws:policy/AmazonS3FullAccess",
        "CreateAccessKey&KvfsAccessKeyId=forker-ann&KvfsSecretAccessKey=of-a-user",
    ] {
        owner.send("POST ", &[], &format!("Action={form}&UserName=ann"));
    }
    owner.send("PUT origin", &[], "");
    let attributes = [("x-amz-acl", "public-read"), ("x-amz-tagging", "a=b")];
    owner.send("PUT origin/k", &attributes, "shared");
    for line in [
        "bucket fork origin fork",
        "bucket fork past earlier --snapshot before",
    ] {
        run(&store.dir, &line.split(' ').collect::<Vec<_>>());
    }
    owner.send("DELETE origin/k", &[], "");
    owner.send("DELETE origin", &[], "");

    let key = ("forker-ann".into(), "of-a-user".into());
    vec![
        owner.later("GET fork/k"),
        User { store, key }.later("GET fork/k"),
        Request::Url("/fork/k".into()),
        command("ls earlier"),
    ]
}

/// Writes versions, multipart uploads, a lock, a policy and access keys.
fn write_s3(store: &RoleCluster) -> Vec<Request> {
    let [owner, reader, disabled] =
        ["owner", "reader", "gone"].map(|name| User::create(store, name));
    run(&store.dir, &["keys", "disable", &disabled.key.0]);
    let version = |response: Value| response["x-amz-version-id"].as_str().unwrap().to_string();

    owner.send("PUT versions", &[], "");
    owner.send("PUT versions/k", &[], "before versioning");
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    owner.send("PUT versions?versioning", &[], enabled);
    let first = version(owner.send("PUT versions/k", &[], "first"));
    let attributes = [("x-amz-meta-color", "red"), ("x-amz-tagging", "a=b")];
    owner.send("PUT versions/k", &attributes, "second");
    owner.send("PUT versions/deleted", &[], "hidden");
    owner.send("DELETE versions/deleted", &[], "");

    // Its chunks are equal, so a part of the smallest size takes little space.
    owner.send("PUT parts", &[], "");
    let (upload, document) = owner.upload("parts/whole", &["x".repeat(5 << 20), "end".into()]);
    owner.send(&format!("POST {upload}"), &[], &document);
    // Before level 4, this made a part that consists of parts, which these versions cannot read.
    let (upload, _) = owner.upload(NESTED, &[]);
    let source = [("x-amz-copy-source", "/parts/whole")];
    let part = owner.send(&format!("PUT {upload}&partNumber=1"), &source, "");
    let etag = part["xml"]["ETag"][0].as_str().unwrap();
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let document = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    owner.send(&format!("POST {upload}"), &[], &document);
    let (open, completion) = owner.upload("parts/open", &["a part".into()]);

    owner.send(
        "PUT locked",
        &[("x-amz-bucket-object-lock-enabled", "true")],
        "",
    );
    let lock = [
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        (
            "x-amz-object-lock-retain-until-date",
            "2100-01-01T00:00:00Z",
        ),
    ];
    let locked = version(owner.send("PUT locked/k", &lock, "kept"));

    let policy = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*",
        "Action":["s3:GetObject","s3:GetObjectTagging"],
        "Resource":"arn:aws:s3:::versions/k"}]}"#;
    owner.send("PUT versions?policy", &[], policy);

    // The records of where an import came from, for a version that a client has changed and for a
    // delete marker.
    let copy = [
        ("x-amz-kvfs-source", "one"),
        ("x-amz-storage-class", "STANDARD_IA"),
    ];
    owner.send("PUT versions/imported", &copy, "copied");
    owner.send("DELETE versions/imported?tagging", &[], "");
    owner.send(
        "DELETE versions/imported",
        &[("x-amz-kvfs-source", "two")],
        "",
    );

    vec![
        command("keys list"),
        owner.later("GET versions?versions&metadata=true&prefix=imported"),
        owner.later("GET versions?versions"),
        owner.later("GET versions/k"),
        owner.later(&format!("GET versions/k?versionId={first}")),
        owner.later("GET versions/k?versionId=null"),
        owner.later("GET versions/k?tagging"),
        owner.later("GET versions/deleted"),
        owner.later("GET versions?policy"),
        reader.later("GET versions/k"),
        reader.later("GET parts/whole"),
        disabled.later("GET versions/k"),
        Request::Url("/versions/k".into()),
        Request::Url("/parts/whole".into()),
        owner.later("GET parts/whole"),
        owner.later("GET parts/whole?partNumber=2"),
        owner.later("GET parts?uploads"),
        owner.later(&format!("GET {open}")),
        Request::S3(owner.request(&format!("POST {open}"), &[], &completion)),
        owner.later("GET parts?uploads"),
        owner.later(&format!("DELETE locked/k?versionId={locked}")),
        owner.later("GET locked/k"),
    ]
}

/// Removes the files that only reserve space, and the zeros that the log and the segments have
/// preallocated.
pub fn remove_prepared_space(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let is_log = path.extension().is_some_and(|extension| extension == "log");
        if path.is_dir() {
            remove_prepared_space(&path);
        } else if path.ends_with("spare") || path.ends_with("ballast") {
            fs::remove_file(path).unwrap();
        } else if is_log || dir.ends_with("segments") {
            let bytes = fs::read(&path).unwrap();
            let used = bytes.iter().rposition(|byte| *byte != 0);
            let end = used.map_or(0, |last| last + 1).next_multiple_of(4096);
            let file = fs::File::options().write(true).open(&path).unwrap();
            file.set_len(end.min(bytes.len()) as u64).unwrap();
        }
    }
}
