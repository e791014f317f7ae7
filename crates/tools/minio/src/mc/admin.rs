//! The commands of `mc admin` that provisioning scripts use. They make the same calls as the real
//! client, so both have the same effect.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use bootstrap::text;
use bytes::Bytes;
use client::s3::S3Path;
use client::{Payload, S3};
use domain::ChunkId;
use http::{HeaderMap, Method};
use serde_json::{Value, json};

use super::{Mc, unknown};
use crate::admin::Cipher;
use crate::policy::texts;

/// The longest response. All identities of a store fit into it.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

type Query<'a> = &'a [(&'a str, &'a str)];

/// A client for the admin API.
struct Admin {
    s3: S3,
    secret: String,
    cipher: Cipher,
}

impl Mc {
    /// Runs the words after `admin`.
    pub(super) async fn admin(&self, words: &[&str]) -> Result<String> {
        match *words {
            ["user", "svcacct", verb, alias, ref rest @ ..]
            | ["accesskey", verb, alias, ref rest @ ..] => {
                self.service_account(&self.connect(alias)?, verb, rest)
                    .await
            }
            ["user", verb, alias, ref rest @ ..] => user(&self.connect(alias)?, verb, rest).await,
            ["group", verb, alias, ref rest @ ..] => group(&self.connect(alias)?, verb, rest).await,
            ["policy", verb, alias, ref rest @ ..] => {
                self.policy(&self.connect(alias)?, verb, rest).await
            }
            ["info", alias] => Ok(format!(
                "{:#}",
                self.connect(alias)?.get("info", &[]).await?
            )),
            ["service", "restart", alias] => {
                self.connect(alias)?
                    .send(Method::POST, "service", &[("action", "restart")], b"")
                    .await?;
                Ok(json!({"status": "success"}).to_string())
            }
            ["config", "set", alias, ref rest @ ..] => {
                self.connect(alias)?
                    .send_encrypted(Method::PUT, "set-config-kv", &[], rest.join(" "))
                    .await?;
                Ok("Successfully applied new settings.".into())
            }
            _ => Err(unknown(&format!("admin {}", words.first().unwrap_or(&"")))),
        }
    }

    fn connect(&self, name: &str) -> Result<Admin> {
        let alias = self.aliases.find(name.trim_end_matches('/'))?;
        let alias = alias.with_context(|| format!("there is no alias {name:?}"))?;
        Ok(Admin {
            s3: self.aliases.client(&alias)?,
            secret: alias.secret,
            cipher: Cipher::default(),
        })
    }

    async fn policy(&self, admin: &Admin, verb: &str, words: &[&str]) -> Result<String> {
        match (verb, words) {
            ("create" | "add", &[name, file]) => {
                let document = read_json(file)?.to_string();
                admin
                    .send(
                        Method::PUT,
                        "add-canned-policy",
                        &[("name", name)],
                        document.as_bytes(),
                    )
                    .await?;
            }
            ("remove" | "rm", &[name]) => {
                admin
                    .send(
                        Method::DELETE,
                        "remove-canned-policy",
                        &[("name", name)],
                        b"",
                    )
                    .await?;
            }
            ("attach" | "detach", &[_, ..]) => {
                let body = json!({
                    "policies": words, "user": self.flag("user"), "group": self.flag("group"),
                });
                admin
                    .send_encrypted(
                        Method::POST,
                        &format!("idp/builtin/policy/{verb}"),
                        &[],
                        body.to_string(),
                    )
                    .await?;
            }
            ("info", &[name]) => {
                return Ok(admin
                    .get("info-canned-policy", &[("name", name), ("v", "2")])
                    .await?
                    .to_string());
            }
            ("list" | "ls", &[]) => {
                let all = admin.get("list-canned-policies", &[]).await?;
                return Ok(lines(&all, |name, _| name.into()));
            }
            _ => return Err(unknown(&format!("admin policy {verb}"))),
        }
        Ok(format!("Done: policy {verb} `{}`.", words[0]))
    }

    async fn service_account(&self, admin: &Admin, verb: &str, words: &[&str]) -> Result<String> {
        match (verb, words) {
            ("add" | "create", &[] | &[_]) => {
                let policy = self
                    .flags
                    .get("policy")
                    .map(|file| read_json(file))
                    .transpose()?;
                let body = json!({
                    "targetUser": words.first(), "policy": policy,
                    "accessKey": self.flag("access-key"), "secretKey": self.flag("secret-key"),
                    "name": self.flag("name"), "description": self.flag("description"),
                });
                let reply = admin
                    .send_encrypted(Method::PUT, "add-service-account", &[], body.to_string())
                    .await?;
                let created = admin.decrypt(&reply).await?;
                Ok(fields(
                    &created["credentials"],
                    &[("Access Key", "accessKey"), ("Secret Key", "secretKey")],
                ))
            }
            ("info", &[id]) => {
                let reply = admin
                    .send(
                        Method::GET,
                        "info-service-account",
                        &[("accessKey", id)],
                        b"",
                    )
                    .await?;
                Ok(fields(
                    &admin.decrypt(&reply).await?,
                    &[
                        ("AccessKey", "accessKey"),
                        ("ParentUser", "parentUser"),
                        ("Status", "accountStatus"),
                    ],
                ))
            }
            ("remove" | "rm", &[id]) => {
                admin
                    .send(
                        Method::DELETE,
                        "delete-service-account",
                        &[("accessKey", id)],
                        b"",
                    )
                    .await?;
                Ok(format!("Done: service account {verb} `{id}`."))
            }
            _ => Err(unknown(&format!("admin accesskey {verb}"))),
        }
    }
}

async fn user(admin: &Admin, verb: &str, words: &[&str]) -> Result<String> {
    let name = words.first().copied().unwrap_or_default();
    let named = ("accessKey", name);
    match (verb, words) {
        ("add", &[_, secret]) => {
            let body = json!({"secretKey": secret, "status": "enabled"});
            admin
                .send_encrypted(Method::PUT, "add-user", &[named], body.to_string())
                .await?;
        }
        ("enable" | "disable", &[_]) => {
            let status = format!("{verb}d");
            admin
                .send(
                    Method::PUT,
                    "set-user-status",
                    &[named, ("status", status.as_str())],
                    b"",
                )
                .await?;
        }
        ("remove" | "rm", &[_]) => {
            admin
                .send(Method::DELETE, "remove-user", &[named], b"")
                .await?;
        }
        ("info", &[_]) => {
            let found = admin.get("user-info", &[named]).await?;
            let shown = fields(
                &found,
                &[
                    ("Status", "status"),
                    ("PolicyName", "policyName"),
                    ("MemberOf", "memberOf"),
                ],
            );
            return Ok(format!("AccessKey: {name}\n{shown}"));
        }
        ("list" | "ls", &[]) => {
            let reply = admin.send(Method::GET, "list-users", &[], b"").await?;
            return Ok(lines(&admin.decrypt(&reply).await?, |name, user| {
                let name = console::pad_str(name, 21, console::Alignment::Left, None);
                format!(
                    "{:10} {name} {}",
                    plain(&user["status"]),
                    plain(&user["policyName"])
                )
            }));
        }
        _ => return Err(unknown(&format!("admin user {verb}"))),
    }
    Ok(format!("Done: user {verb} `{name}`."))
}

async fn group(admin: &Admin, verb: &str, words: &[&str]) -> Result<String> {
    match (verb, words) {
        ("add" | "remove" | "rm", &[name, ref members @ ..]) => {
            let body =
                json!({"group": name, "members": members, "isRemove": verb != "add"}).to_string();
            admin
                .send(Method::PUT, "update-group-members", &[], body.as_bytes())
                .await?;
        }
        ("enable", &[name]) => {
            admin
                .send(
                    Method::PUT,
                    "set-group-status",
                    &[("group", name), ("status", "enabled")],
                    b"",
                )
                .await?;
        }
        ("info", &[name]) => {
            let found = admin.get("group", &[("group", name)]).await?;
            return Ok(fields(
                &found,
                &[
                    ("Group", "name"),
                    ("Status", "status"),
                    ("Policy", "policy"),
                    ("Members", "members"),
                ],
            ));
        }
        ("list" | "ls", &[]) => return Ok(texts(&admin.get("groups", &[]).await?).join("\n")),
        _ => return Err(unknown(&format!("admin group {verb}"))),
    }
    Ok(format!("Done: group {verb} `{}`.", words[0]))
}

impl Admin {
    async fn get(&self, call: &str, query: Query<'_>) -> Result<Value> {
        Ok(serde_json::from_slice(
            &self.send(Method::GET, call, query, b"").await?,
        )?)
    }

    async fn send_encrypted(
        &self,
        method: Method,
        call: &str,
        query: Query<'_>,
        body: String,
    ) -> Result<Bytes> {
        let body = self
            .cipher
            .encrypt(self.secret.as_bytes(), body.as_bytes())
            .await?;
        self.send(method, call, query, &body).await
    }

    async fn decrypt(&self, reply: &[u8]) -> Result<Value> {
        Ok(serde_json::from_slice(
            &self.cipher.decrypt(self.secret.as_bytes(), reply).await?,
        )?)
    }

    async fn send(
        &self,
        method: Method,
        call: &str,
        query: Query<'_>,
        body: &[u8],
    ) -> Result<Bytes> {
        let key = format!("admin/v3/{call}");
        let path = S3Path {
            bucket: "minio",
            key: key.as_bytes(),
            query,
        };
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-content-sha256", ChunkId::of(body).to_hex().parse()?);
        let payload = Payload::Bytes(Bytes::copy_from_slice(body));
        let mut response = self.s3.send(method, path, headers, payload).await?;
        let reply = response.bytes(MAX_RESPONSE_BYTES).await?;
        if !response.status.is_success() {
            let Ok(error) = serde_json::from_slice::<Value>(&reply) else {
                bail!("{call}: the store responds with {}", response.status);
            };
            // Scripts run again at each start, and the real client accepts this too.
            let is_repeat = error["Code"] == "XMinioAdminPolicyChangeAlreadyApplied";
            ensure!(is_repeat, "{}", plain(&error["Message"]));
        }
        Ok(reply)
    }
}

fn read_json(file: &str) -> Result<Value> {
    let about = || format!("reading {file}");
    serde_json::from_str(&text::read(Path::new(file)).with_context(about)?).with_context(about)
}

/// Returns a line `LABEL: VALUE` for each pair of a label and a field.
fn fields(object: &Value, labels: &[(&str, &str)]) -> String {
    let shown = labels
        .iter()
        .map(|(label, field)| format!("{label}: {}", plain(&object[*field])));
    Vec::from_iter(shown).join("\n")
}

fn lines(object: &Value, line: impl Fn(&str, &Value) -> String) -> String {
    let entries = object.as_object().into_iter().flatten();
    Vec::from_iter(entries.map(|(name, value)| line(name, value))).join("\n")
}

fn plain(value: &Value) -> String {
    texts(value).join(",")
}
