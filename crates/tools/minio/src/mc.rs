//! The commands of `mc` that health checks and start scripts use in MinIO's own container.

mod admin;
mod aliases;
mod anonymous;
mod objects;
mod settings;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bootstrap::{SystemClock, text};
use client::s3::S3Path;
use client::{ErrorCode, Http, HttpRequest, NativeError, S3};
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use self::aliases::{Alias, Aliases};

/// The name under which the binary is `mc`.
pub const NAME: &str = "mc";

const HELP: &str = "\
This is kvfs, with some commands of MinIO's client. It is not made by MinIO.

  mc ready ALIAS
  mc alias set ALIAS URL ACCESS_KEY SECRET_KEY
  mc mb [--ignore-existing] [--with-lock] [--with-versioning] ALIAS/BUCKET...
  mc anonymous set private|download|upload|public ALIAS/BUCKET[/PREFIX]
  mc ls ALIAS[/BUCKET[/PREFIX]]
  mc cp [--recursive] SOURCE... TARGET
  mc version enable|suspend|info ALIAS/BUCKET
  mc ilm [rule] add|ls|rm|import ALIAS/BUCKET [--id ID] [--prefix TEXT] [--expire-days N]
      [--noncurrent-expire-days N] [--noncurrent-expire-newer N] [--expire-delete-marker]
  mc event add|ls|rm ALIAS/BUCKET [ARN] [--event put,delete] [--prefix TEXT] [--suffix TEXT]
  mc admin user add|info|ls|enable|disable|rm ALIAS [NAME [SECRET_KEY]]
  mc admin group add|info|ls|enable|rm ALIAS [NAME [MEMBER...]]
  mc admin policy create|info|ls|rm ALIAS [NAME [FILE]]
  mc admin policy attach|detach ALIAS POLICY... --user NAME|--group NAME
  mc admin accesskey|user svcacct add|info|rm ALIAS [USER|ID]
      [--access-key ID] [--secret-key KEY] [--policy FILE] [--name TEXT] [--description TEXT]
  mc admin config set ALIAS notify_webhook:ID endpoint=URL
  mc admin config set ALIAS notify_kafka:ID brokers=HOST:PORT topic=NAME
  mc admin config set ALIAS notify_amqp:ID url=URL exchange=NAME routing_key=KEY
  mc admin config set ALIAS compression enable=on|off [allow_encryption=on|off]
  mc admin info|service restart ALIAS

The alias `local` is the server in this container.
For all other commands, use the real mc, or `kvfs`.";

/// The flags that take a value.
#[rustfmt::skip]
const WITH_VALUE: [&str; 20] = [
    "api", "path", "region", "config-dir", "C", "user", "group", "access-key", "secret-key",
    "policy", "name", "description", "id", "prefix", "suffix", "event", "expire-days",
    "expiry-days", "noncurrent-expire-days", "noncurrent-expire-newer",
];

#[rustfmt::skip]
const SWITCHES: [&str; 16] = [
    "p", "ignore-existing", "l", "with-lock", "with-versioning", "q", "quiet", "no-color", "insecure",
    "disable-pager", "r", "recursive", "all", "force", "wait", "expire-delete-marker",
];

/// Interval between checks of `mc ready`.
const CHECK_EVERY: Duration = Duration::from_millis(250);

struct Mc {
    aliases: Aliases,
    flags: BTreeMap<String, String>,
}

/// Runs the command in these words, and returns its output. `own_server` returns the path of the
/// file with the address and credentials of the server in this container.
pub async fn run(words: &[String], own_server: fn() -> Option<PathBuf>) -> Result<String> {
    let mut flags = BTreeMap::new();
    let mut plain: Vec<&str> = Vec::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let flag = word.trim_start_matches('-');
        let (name, value) = flag
            .split_once('=')
            .map_or((flag, None), |parts| (parts.0, Some(parts.1)));
        if !word.starts_with('-') {
            plain.push(word);
        } else if ["help", "h", "version", "v"].contains(&name) {
            return Ok(HELP.into());
        } else if word == "--" {
            plain.extend(words.by_ref());
        } else {
            let value = value.or_else(|| WITH_VALUE.contains(&name).then(|| words.next())?);
            flags.insert(name.to_string(), value.unwrap_or_default().to_string());
        }
    }
    let named = flags
        .get("config-dir")
        .or(flags.get("C"))
        .cloned()
        .or(text::variable("MC_CONFIG_DIR"));
    let directory =
        named.unwrap_or_else(|| format!("{}/.mc", text::variable("HOME").unwrap_or_default()));
    let file = PathBuf::from(directory).join("config.json");
    if matches!(plain[..], ["admin", "info" | "service", ..]) {
        // These always print JSON.
        flags.remove("json");
    }
    // Do not name an unknown flag in the error, because it could be a secret that begins with a
    // dash.
    let are_known = flags.keys().all(|flag| {
        WITH_VALUE
            .iter()
            .chain(&SWITCHES)
            .any(|known| flag == known)
    });
    let verb = plain.first().copied().unwrap_or_default();
    ensure!(
        are_known,
        "`mc {verb}` does not exist here with these flags.\n{HELP}"
    );
    let mc = Mc {
        aliases: Aliases { file, own_server },
        flags,
    };

    match plain[..] {
        ["ready", name] => mc.ready(name.trim_end_matches('/')).await,
        ["alias", "set" | "s", name, url, id, secret]
        | ["config", "host", "add", name, url, id, secret]
        | ["config", "host", "add", name, url, id, secret, _] => {
            let alias = Alias {
                url: url.into(),
                id: id.into(),
                secret: secret.into(),
            };
            mc.set_alias(name, &alias).await
        }
        ["mb", _, ..] => {
            let mut lines = Vec::new();
            for target in &plain[1..] {
                mc.make_bucket(target)
                    .await
                    .with_context(|| format!("making {target}"))?;
                lines.push(format!("Bucket created successfully `{target}`."));
            }
            Ok(lines.join("\n"))
        }
        ["anonymous" | "policy", "set", permission, target] => {
            mc.set_anonymous(permission, target).await
        }
        ["admin", ref rest @ ..] => mc.admin(rest).await,
        ["ls", target] => mc.list(target).await,
        ["cp", ref sources @ .., target] if !sources.is_empty() => mc.copy(sources, target).await,
        ["version", verb @ ("enable" | "suspend" | "info"), target] => {
            mc.version(verb, target).await
        }
        ["ilm", "rule", verb, target] | ["ilm", verb, target] => mc.ilm(verb, target).await,
        ["event", verb, target, ref arns @ ..] => mc.event(verb, target, arns).await,
        _ => Err(unknown(verb)),
    }
}

fn unknown(command: &str) -> anyhow::Error {
    anyhow!("`mc {command}` does not exist here in this form.\n{HELP}")
}

impl Mc {
    /// Returns the value of a flag, which is empty if it is missing.
    fn flag(&self, name: &str) -> &str {
        self.flags.get(name).map_or("", String::as_str)
    }

    fn has(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.flags.contains_key(*name))
    }

    /// Waits until a store can write, without a deadline.
    async fn ready(&self, name: &str) -> Result<String> {
        let mut said = String::new();
        loop {
            // The address of `local` is only known once the server has started.
            let alias = self
                .aliases
                .find(name)?
                .with_context(|| format!("there is no alias {name:?}"))?;
            let (address, connector) = self.aliases.reach(&alias)?;
            let http = Http::new(connector, Arc::new(SystemClock::new()), None);
            let problem = match http
                .send(
                    &address,
                    &HttpRequest::new(Method::GET, "/minio/health/cluster"),
                )
                .await
            {
                Ok(reply) if reply.status == StatusCode::OK => {
                    return Ok(format!("The cluster '{name}' is ready"));
                }
                Ok(reply) => format!("it responds with {}", reply.status),
                Err(error) => error.to_string(),
            };
            if std::mem::replace(&mut said, problem.clone()) != problem {
                eprintln!("The cluster '{name}' is not ready: {problem}");
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Saves an alias after checking it. Scripts repeat this command until the store is up, so it
    /// must fail until then.
    async fn set_alias(&self, name: &str, alias: &Alias) -> Result<String> {
        let s3 = self.aliases.client(alias)?;
        match s3
            .send_request(Method::GET, S3Path::default(), HeaderMap::new(), "")
            .await
        {
            Err(error) if error.code() != Some(&ErrorCode::AccessDenied) => {
                return Err(error.into());
            }
            _ => self.aliases.save(name, alias)?,
        }
        Ok(format!("Added `{name}` successfully."))
    }

    async fn make_bucket(&self, target: &str) -> Result<()> {
        let Some((s3, bucket, folder)) = self.open(target)? else {
            return Ok(std::fs::create_dir_all(target)?);
        };
        let mut headers = HeaderMap::new();
        if self.has(&["l", "with-lock"]) {
            headers.insert(
                "x-amz-bucket-object-lock-enabled",
                HeaderValue::from_static("true"),
            );
        }
        let path = S3Path {
            bucket,
            ..S3Path::default()
        };
        match s3
            .send_request(Method::HEAD, path, HeaderMap::new(), "")
            .await
        {
            Ok(_) => ensure!(
                self.has(&["p", "ignore-existing"]) || !folder.is_empty(),
                "you already own it; pass --ignore-existing to treat that as a success"
            ),
            Err(NativeError::Refused { .. }) => {
                drop(s3.send_request(Method::PUT, path, headers, "").await?)
            }
            Err(error) => return Err(error.into()),
        }

        if self.has(&["with-versioning"]) {
            self.version("enable", target.strip_suffix(folder).unwrap_or(target))
                .await?;
        }
        if !folder.is_empty() {
            let key = format!("{}/", folder.trim_end_matches('/'));
            s3.send_request(
                Method::PUT,
                S3Path {
                    key: key.as_bytes(),
                    ..path
                },
                HeaderMap::new(),
                "",
            )
            .await?;
        }
        Ok(())
    }

    async fn set_anonymous(&self, permission: &str, target: &str) -> Result<String> {
        let (s3, bucket, prefix) = self
            .open(target)?
            .with_context(|| format!("{target}: expected ALIAS/BUCKET"))?;
        let path = S3Path {
            bucket,
            key: b"",
            query: &[("policy", "")],
        };
        let old = match s3
            .send_request(Method::GET, path, HeaderMap::new(), "")
            .await
        {
            Err(error) if error.code() == Some(&ErrorCode::NoSuchBucketPolicy) => {
                serde_json::Value::Null
            }
            found => serde_json::from_slice(&found?.1)?,
        };
        let (method, text) =
            match anonymous::set(&old, permission, bucket, prefix.trim_end_matches('*'))? {
                Some(new) => (Method::PUT, new.to_string()),
                None => (Method::DELETE, String::new()),
            };
        s3.send_request(method, path, HeaderMap::new(), text)
            .await?;
        Ok(format!(
            "Access permission for `{target}` is set to `{permission}`"
        ))
    }

    /// Splits `ALIAS/BUCKET/REST`. Returns `None` for a path that begins with no alias.
    fn open<'t>(&self, target: &'t str) -> Result<Option<(S3, &'t str, &'t str)>> {
        let (name, path) = target.split_once('/').unwrap_or((target, ""));
        let Some(alias) = self.aliases.find(name)? else {
            return Ok(None);
        };
        let (bucket, rest) = path.split_once('/').unwrap_or((path, ""));
        ensure!(!bucket.is_empty(), "{target}: expected ALIAS/BUCKET");
        Ok(Some((self.aliases.client(&alias)?, bucket, rest)))
    }
}
