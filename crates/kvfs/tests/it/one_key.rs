//! `kvfs login`, the permissions of keys in the admin API, and the commands that explain.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::caller::AdminPermission;
use admin_api::endpoints::{self, STATUS};
use anyhow::{Result, ensure};
use client::s3::S3Path;
use client::{Http, HttpAdmin, HttpRequest, TcpConnector};
use domain::sigv4::AccessKey;
use harness::{Machine, ROOT_PASSWORD, ROOT_USER, Servers, eventually};
use http::{HeaderMap, Method};
use serde_json::{Value, json};

/// A computer that has only what `kvfs login` has saved.
pub struct Laptop(tempfile::TempDir);

impl Laptop {
    pub fn root(server: &Machine) -> Self {
        Self::new(server, &json!({ "id": ROOT_USER, "secret": ROOT_PASSWORD }))
    }

    pub fn new(server: &Machine, key: &Value) -> Self {
        let laptop = Self(tempfile::tempdir().unwrap());
        laptop.write("file", key["secret"].as_str().unwrap());
        let id = key["id"].as_str().unwrap();
        laptop.says(
            &format!(
                "login http://{} --id {id} --secret-file file",
                server.address
            ),
            0,
            "signed in",
        );
        laptop
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.path().join(name), text).unwrap();
    }

    fn run(&self, line: &str) -> std::process::Output {
        self.command(line).output().unwrap()
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = std::process::Command::new(harness::binary().unwrap());
        command.args(line.split(' ')).current_dir(&self.0);
        command.env_clear().env("HOME", self.0.path());
        command
    }

    /// Checks the exit code and a part of the output. Returns all of it.
    #[track_caller]
    pub fn says(&self, line: &str, code: i32, part: &str) -> String {
        let output = self.run(line);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "kvfs {line}: {}\n{text}",
            output.status
        );
        text
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        let output = self.run(&format!("{line} --output json"));
        assert!(output.status.success(), "kvfs {line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    async fn until(&self, line: &str, part: &str) -> Result<()> {
        eventually(line, || async {
            let output = self.run(line);
            ensure!(
                String::from_utf8_lossy(&output.stdout).contains(part),
                "{output:?}"
            );
            Ok(())
        })
        .await
    }
}

pub fn http() -> Http {
    Http::new(
        Arc::new(TcpConnector),
        Arc::new(bootstrap::SystemClock::new()),
        None,
    )
}

fn admin(server: &Machine, key: &Value) -> HttpAdmin {
    let [id, secret] = ["id", "secret"].map(|field| key[field].as_str().unwrap());
    let key = AccessKey {
        id: id.into(),
        secret: secret.into(),
        region: "us-east-1".into(),
    };
    HttpAdmin::with_key(http(), vec![server.address.clone()], key)
}

#[tokio::test]
async fn a_confirmation_needs_the_secret() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    for output in ["", " --output json"] {
        let line = format!("cluster secret --confirm{output}");
        root.says(&line, 1, "who has the secret");
    }
    for wrong in ["the secret of another store", &"ab".repeat(32)] {
        let mut command = root.command("cluster secret --confirm");
        let output = command.env("KVFS_CLUSTER_SECRET", wrong).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains("not the secret"),
            "{error}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn only_the_admin_token_weakens_a_strict_history() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let root = Laptop::root(server);
    let operator = Laptop::new(server, &root.json("user add dana --policy operator"));
    root.says("mb vault", 0, "");
    root.says("bucket history vault --keep 7d --strict", 0, "");
    root.says("snapshot create vault first", 0, "");
    for laptop in [&root, &operator] {
        for change in [
            "--off",
            "--no-strict",
            "--keep 1h",
            "--keep 1h --now",
            "--forget k",
        ] {
            laptop.says(&format!("bucket history vault {change}"), 4, "is strict");
        }
        laptop.says("snapshot remove vault first", 4, "is strict");
        laptop.says("bucket history vault --keep 8d --max-changes 99", 0, "");
    }

    let relax = ["bucket", "history", "vault", "--no-strict"];
    ensure!(server.run(&relax).await?.status.success());
    operator.says("bucket history vault --off", 0, "has none");
    Ok(())
}

#[tokio::test]
async fn commands_on_a_server_outlive_a_remote_rotation_of_the_url_key() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let root = Laptop::root(server);
    root.says("mb photos", 0, "");
    root.says("urlkey rotate --kid v2 --secret-file v2.key", 0, "");
    root.says("urlkey remove v1", 0, "");
    eventually("the server's commands use the new key", || async {
        let file = std::fs::read_to_string(server.data_dir().join("client.toml"))?;
        ensure!(file.contains("kid = \"v2\""));
        ensure!(server.run(&["ls", "photos"]).await?.status.success());
        Ok(())
    })
    .await
}

#[tokio::test]
async fn an_operator_sees_only_the_host_of_a_webhook() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    let key = root.json("user add ops --policy KvfsOperator");
    let operator = Laptop::new(&servers[0], &key);
    let host = format!("http://{}", servers[0].address);
    for rest in ["/hooks/hidden", "?token=hidden"] {
        root.says(&format!("target add chat {host}{rest}"), 0, "");
        root.says("target list", 0, rest);
        assert!(!operator.says("target list", 0, &host).contains("hidden"));
    }
    Ok(())
}

#[tokio::test]
async fn data_directory_names_a_store_only_if_nothing_else_does() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let file = bootstrap::client_file::ClientFile::read(&server.data_dir().join("client.toml"))?;
    let own_key = file.access_secret.unwrap_or_default();
    let run = |shell: &Laptop, line: &str, variables: &[(&str, &str)]| {
        let mut command = shell.command(line);
        command.env("KVFS_DATA_DIR", server.data_dir());
        command.envs(variables.iter().copied()).output().unwrap()
    };

    let shell = Laptop(tempfile::tempdir()?);
    let url = format!("http://{}", server.address);
    let aws = |secret| {
        [
            ("AWS_ENDPOINT_URL", &*url),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]
    };
    let token = server.admin_token()?;
    let with_token = [("KVFS_ADMIN_TOKEN", &*token)];
    let with_endpoint = [("KVFS_ENDPOINT", &*url)];
    for (line, variables, works) in [
        ("ready", &[][..], true),
        ("mb docs", &[][..], true),
        ("keys list", &with_token[..], true),
        ("keys list", &aws(own_key.as_str())[..], true),
        ("keys list", &aws("the key of another store")[..], false),
        // The credentials of the file must not go to an address that something else has named.
        ("keys list", &with_endpoint[..], false),
    ] {
        let output = run(&shell, line, variables);
        assert_eq!(output.status.success(), works, "{variables:?}: {output:?}");
    }

    let caller = String::from_utf8(run(&Laptop::root(server), "whoami", &[]).stdout)?;
    assert!(caller.contains("the root key"), "{caller}");
    Ok(())
}

#[tokio::test]
async fn ending_the_own_key_names_the_way_back() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    root.says(
        "keys disable root",
        0,
        "`kvfs keys enable root` on a server",
    );
    root.says("keys list", 4, "");
    servers[0].kvfs(&["keys", "enable", "root"]).await?;
    root.says("keys remove root", 0, "signed in with this key");
    Ok(())
}

#[tokio::test]
async fn each_key_has_only_its_own_permission() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let root = Laptop::root(server);
    let profile = root.0.path().join(".config/kvfs/stores/default.toml");
    assert_eq!(profile.metadata()?.permissions().mode() & 0o777, 0o600);
    root.says("whoami", 0, "the root key");
    root.says("--store other status", 2, "kvfs login --store other");

    root.write(
        "all.json",
        r#"{"Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}"#,
    );
    let with_token = server
        .kvfs(&["user", "add", "op", "--policy", "operator"])
        .await?;
    for (key, permission) in [
        (root.json("keys create admin"), AdminPermission::None),
        (
            root.json("user add all --policy all.json"),
            AdminPermission::None,
        ),
        (
            root.json("user add mon --policy monitor"),
            AdminPermission::Monitor,
        ),
        (with_token, AdminPermission::Operate),
    ] {
        let admin = admin(server, &key);
        assert_eq!(admin.fetch(&endpoints::CALLER).await?.admin, permission);
        for route in endpoints::ALL
            .iter()
            .filter(|route| route.needs > permission || route.method == Method::GET)
        {
            let result = admin.forward(route, "", route.example.into()).await;
            let is_refused =
                matches!(&result, Err(error) if error.kind() == admin_api::AdminErrorKind::Refused);
            assert_eq!(
                is_refused,
                route.needs > permission,
                "{permission:?} {}: {result:?}",
                route.name
            );
        }
        // The rewrite plan contains the names of objects, so only an operator may read it.
        let plan = admin
            .query(&endpoints::REWRITE_PLAN, &Default::default())
            .await;
        assert_eq!(
            plan.is_ok(),
            permission == AdminPermission::Operate,
            "{plan:?}"
        );
        Laptop::new(server, &key).says("user key mon", 4, "");
        root.says(
            &format!("keys disable {}", key["id"].as_str().unwrap()),
            0,
            "disabled",
        );
        assert!(matches!(
            admin.fetch(&endpoints::CALLER).await,
            Err(AdminError::Refused(_))
        ));
    }

    // Neither a presigned URL nor an unsigned body counts, even with the root key.
    for client in [server.s3(), server.s3().signing_headers()] {
        let path = S3Path {
            bucket: "v1",
            key: b"admin/status",
            query: &[],
        };
        let error = client
            .send_request(Method::GET, path, HeaderMap::new(), "")
            .await
            .unwrap_err();
        assert!(error.to_string().contains("covers the body"), "{error}");
    }

    let token = format!(
        "Bearer {}",
        root.json("metrics config")["token"].as_str().unwrap()
    );
    for (path, status) in [("/metrics", 200), (STATUS.route.path, 401)] {
        let request = HttpRequest::new(Method::GET, path).header("authorization", &token);
        assert_eq!(http().send(&server.address, &request).await?.status, status);
    }
    root.says("logout", 0, "removed");
    for verb in ["whoami", "keys list"] {
        let line = format!("--endpoint {} {verb}", server.address);
        root.says(&line, 4, "kvfs login");
    }
    root.says("status", 2, "kvfs login");
    Ok(())
}

#[tokio::test]
async fn detach_names_the_permissions_that_remain() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    root.says("mb docs", 0, "");
    root.says("user add app --read docs", 0, "");
    let detach = "user detach app --bucket docs";
    assert!(!root.says(detach, 0, "").contains("still has"));
    root.says("bucket access docs --read app", 0, "");
    root.says(detach, 1, "app still has permissions in docs");
    root.says("user add all --read docs --policy readwrite", 0, "");
    root.says(
        "user detach all --bucket docs",
        0,
        "all still has permissions",
    );
    Ok(())
}

#[tokio::test]
async fn user_list_shows_the_permissions_from_bucket_policies() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    for line in [
        "mb docs",
        "mb logs",
        "user add app",
        "user add other --read docs",
        "bucket access docs --read app",
        "bucket access logs --write app",
    ] {
        root.says(line, 0, "");
    }
    root.says("user list", 0, "bucket policy of docs (list, read)");
    root.says("user list", 0, "bucket policy of logs (list, read, write");
    assert_eq!(
        root.json("user list")[1]["bucket_policies"]
            .as_array()
            .map(Vec::len),
        Some(0)
    );
    Ok(())
}

#[tokio::test]
async fn a_denial_on_one_server_is_explained_by_another() -> Result<()> {
    let mut servers = Servers::three().await?;
    let root = Laptop::root(&servers[0]);
    root.says("mb uploads", 0, "");
    let key = root.json("user add ann --write uploads/site/");
    let ann = Laptop::new(&servers[1], &key);
    let bob = Laptop::new(&servers[2], &root.json("user add bob"));
    let put = "put file uploads/\u{1b}[2J\n<b>/../x";
    ann.says(put, 4, "user/ann lacks s3:PutObject");

    let trace = "trace --status 403 --user ann --limit 1";
    root.until(trace, "uploads/\\u001b[2J\\u000a<b>/../x")
        .await?;
    let why = format!("why {}", &root.json(trace)["id"].as_str().unwrap()[..8]);
    root.says(&why, 0, "write, delete in site/");
    ann.says(&why, 0, "no statement allows it");
    bob.says(&why, 3, "of yours");
    bob.says("trace", 4, "KvfsOperator");
    let all = root.says("trace --output json", 0, "iam.CreateAccessKey");
    assert!(!all.contains("Signature") && !all.contains(key["secret"].as_str().unwrap()));

    let fix = root.json(&why)["fix"]["command"]
        .as_str()
        .unwrap()
        .replacen("kvfs ", "", 1);
    root.says(&fix, 0, "");
    ann.says(put, 0, "");
    root.until(
        "events",
        "PutUserPolicy ann, kvfs-buckets, by admin with the key root",
    )
    .await?;
    let keys = root.json("keys list --all");
    let of_ann = keys
        .as_array()
        .unwrap()
        .iter()
        .find(|listed| listed["id"] == key["id"]);
    assert!(of_ann.unwrap()["last_used_at"].is_string());

    servers[1].kill();
    root.until("doctor", "were not checked").await?;
    servers[2].kill();
    root.until("doctor", "can neither read nor write").await?;
    root.until("status", "unavailable").await
}

#[tokio::test]
async fn a_refused_removal_keeps_the_keys() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let root = Laptop::root(&servers[0]);
    let boss = Laptop::new(&servers[0], &root.json("user add boss --policy admin"));
    for name in ["monitor", "operator"] {
        let key = root.json(&format!("user add {name} --policy {name}"));
        boss.says(&format!("user remove {name}"), 4, "Only the root key");
        Laptop::new(&servers[0], &key).says("whoami", 0, name);
        root.says(&format!("user remove {name}"), 0, "");
    }
    Ok(())
}

#[tokio::test]
async fn access_is_shown_as_requests_find_it() -> Result<()> {
    let mut servers = Servers::new(1, 1)?;
    servers.set("KVFS_BUCKETS", "pub:public");
    servers.set("KVFS_DEFAULT_HISTORY", "7d");
    servers.set("KVFS_PUBLIC_URL", "https://s3.example.org/");
    servers.set("KVFS_MEMORI", "1GiB");
    servers.start().await?;
    let server = &servers[0];
    let root = Laptop::root(server);
    root.says("put file pub/a", 0, "");
    root.says("doctor --check", 1, "KVFS_MEMORI");
    root.says("doctor", 0, "kvfs bucket access pub --remove public");
    assert_eq!(server.probe("/pub/a").await?.0, 200);
    root.says("bucket access pub --remove public", 0, "");
    assert_eq!(server.probe("/pub/a").await?.0, 403);

    let ann = Laptop::new(server, &root.json("user add ann --write pub/x/"));
    root.says("bucket access pub", 0, "of the user ann");
    ann.says("bucket list", 0, "in x/");
    assert!(ann.json("bucket info pub")["access"].is_null());
    ann.says("get pub/a copy", 4, "");
    root.says("bucket access pub --read ann", 0, "");
    ann.says("get pub/a copy", 0, "");
    root.says("bucket access pub --remove ann", 4, "of the user ann");
    root.says("keys create ann", 0, "kvfs user key ann");

    let policy = json!({ "Statement": {
        "Sid": "Old", "Effect": "Allow", "Principal": "*", "Action": "s3:Get*",
        "Resource": "arn:aws:s3:::pub/a*",
    }});
    let path = S3Path {
        bucket: "pub",
        key: b"",
        query: &[("policy", "")],
    };
    server
        .s3()
        .send_request(Method::PUT, path, HeaderMap::new(), policy.to_string())
        .await?;
    root.says("bucket access pub --remove public", 4, "\"Old\"");

    // The native API creates this bucket with its first object.
    std::fs::write(server.dir.join("file"), "first")?;
    server.kvfs(&["put", "file", "new/a"]).await?;
    root.says("rm new/a", 0, "");
    root.says("undo new/a", 0, "");
    root.says("get new/a -", 0, "first");
    root.says("bucket history pub --off", 0, "");
    root.says("doctor", 0, "in bucket pub cannot be undone");
    root.says(
        "user key ann --format rclone --expires 1d",
        0,
        "endpoint = https://s3.example.org\n",
    );
    root.says("doctor", 0, "of ann expires at");
    root.says("ui", 0, "https://s3.example.org/ui/#link=");
    Ok(())
}

#[tokio::test]
async fn printed_commands_end_each_kind_of_public_access() -> Result<()> {
    let servers = Servers::started(1, 1).await?;
    let server = &servers[0];
    let root = Laptop::root(server);
    let put = async |key: &str, query: &[(&str, &str)], acl: Option<&str>, body: String| {
        let path = S3Path {
            bucket: "pub",
            key: key.as_bytes(),
            query,
        };
        let headers = acl.map(|acl| ("x-amz-acl".parse().unwrap(), acl.parse().unwrap()));
        server
            .s3()
            .send_request(Method::PUT, path, HeaderMap::from_iter(headers), body)
            .await
    };
    let block = "bucket access pub --block-public";
    let follow = async |adviser: &str, path: &str| {
        root.says(adviser, 0, &format!("kvfs {block}"));
        assert_eq!(server.probe(path).await?.0, 200);
        root.says(block, 0, "--unblock-public");
        assert_eq!(server.probe(path).await?.0, 403);
        anyhow::Ok(root.says("bucket access pub --unblock-public", 0, ""))
    };

    root.says("put file pub/plain", 0, "");
    root.says("bucket access pub --unblock-public", 0, "");
    put("open", &[], Some("public-read"), String::new()).await?;
    follow("bucket access pub --remove public", "/pub/open").await?;
    root.says(&format!("{block} --read public"), 2, "contradicts");

    put("", &[("acl", "")], Some("public-read"), String::new()).await?;
    follow("doctor", "/pub").await?;
    put("", &[("acl", "")], Some("private"), String::new()).await?;

    let mut policy = json!({ "Statement": {
        "Effect": "Allow", "Principal": "*", "Action": "s3:Get*", "Resource": "arn:aws:s3:::pub/*",
    }});
    put("", &[("policy", "")], None, policy.to_string()).await?;
    follow("doctor", "/pub/plain").await?;

    // The public access block would not end the access that this statement grants.
    policy["Statement"]["Condition"] = json!({ "IpAddress": { "aws:SourceIp": "127.0.0.1/32" } });
    put("", &[("policy", "")], None, policy.to_string()).await?;
    root.says("doctor", 0, "edit the bucket policy");
    Ok(())
}

#[tokio::test]
async fn doctor_warns_of_a_certificate_that_has_expired() -> Result<()> {
    let mut servers = Servers::new(1, 1)?;
    let server = &mut servers[0];
    server.kvfs(&["certs", "dev", "tls"]).await?;
    server.set("KVFS_TLS_DIR", "tls").spawn()?;
    server
        .eventually("it is ready", || server.kvfs(&["ready"]))
        .await?;
    let url = format!("https://{}", server.address);
    assert_eq!(
        server.kvfs(&["keys", "env"]).await?["AWS_ENDPOINT_URL"],
        url
    );

    let laptop = Laptop(tempfile::tempdir()?);
    laptop.write("file", ROOT_PASSWORD);
    let login = format!("login {url} --id root --secret-file file");
    laptop.says(&login, 5, "");
    laptop.says(
        &format!("{login} --ca {}/tls/ca.pem", server.dir.display()),
        0,
        "",
    );
    assert!(!laptop.says("doctor", 0, "").contains("certificate"));

    let key = rcgen::KeyPair::generate()?;
    let mut old = rcgen::CertificateParams::new(["localhost".to_string()])?;
    old.not_after = rcgen::date_time_ymd(2020, 1, 2);
    std::fs::write(
        server.dir.join("tls/public.crt"),
        old.self_signed(&key)?.pem(),
    )?;
    std::fs::write(server.dir.join("tls/private.key"), key.serialize_pem())?;
    let found = server.kvfs(&["doctor"]).await?.to_string();
    assert!(found.contains("expired at 2020-01-02"), "{found}");
    Ok(())
}
