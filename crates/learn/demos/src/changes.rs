//! The verbs (commands of a demo script) about the bucket's change feed, which is the ordered list
//! of changes to its objects. They run the same `kvfs` commands as an operator.

use std::sync::Arc;

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::{NewAccessKey, access_key_id};
use client::s3::S3Path;
use client::{S3, TcpConnector};
use domain::sigv4::AccessKey;
use domain::usage::NATIVE_OWNER;
use http::{HeaderMap, Method};
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{CommandOutput, DemoError, ProcessId};
use crate::disks::{CONDITION_TIMEOUT, POLL_INTERVAL};
use crate::environment::ACCESS_SECRET;
use crate::requests::BUCKET;
use crate::stage::Stage;
use crate::webhook::Webhook;
use crate::words::Words;

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:kvfs:sqs:::hook\
    </Queue><Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>\
    </QueueConfiguration></NotificationConfiguration>";

impl Stage {
    /// `history TIME`: keeps the changes of the bucket for this time. `off` ends the history.
    pub(crate) async fn history(&mut self, words: &Words) -> Result<String, DemoError> {
        let (line, done) = match (words.word(1)?, words.get("max")) {
            ("off", _) => ("--off".into(), "has ended"),
            (time, None) => (format!("--keep {time}"), "is kept"),
            (time, Some(max)) => (format!("--keep {time} --max-changes {max}"), "is kept"),
        };
        let ran = self
            .operate(&format!("bucket history {BUCKET} {line}"))
            .await?;
        self.command_response(ran, done)
    }

    /// `snapshot NAME`: names the current state of the bucket.
    pub(crate) async fn snapshot(&mut self, words: &Words) -> Result<String, DemoError> {
        let name = words.word(1)?;
        let ran = self
            .operate(&format!("snapshot create {BUCKET} {name}"))
            .await?;
        self.backed_up.insert(name.into(), self.objects.clone());
        self.command_response(ran, "is created")
    }

    /// `rewind NAME`: restores the bucket to a snapshot.
    pub(crate) async fn rewind(&mut self, words: &Words) -> Result<String, DemoError> {
        let name = words.word(1)?;
        let line = format!("restore {BUCKET} --snapshot {name} --delete-new --output json");
        let ran = self.operate(&line).await?;
        let (Some(0), [report]) = (ran.code, &values(&ran)[..]) else {
            return self.command_response(ran, "no report");
        };
        self.restored_from(name)?;
        let counts =
            ["undeleted", "reverted", "deleted"].map(|field| format!("{} {field}", report[field]));
        Ok(counts.join(", "))
    }

    /// `fork SOURCE TARGET`: creates the bucket TARGET with the objects of SOURCE, without copying
    /// their data.
    pub(crate) async fn fork(&mut self, words: &Words) -> Result<String, DemoError> {
        let source = words.word(1)?;
        let target = words.word(2)?;
        let ran = self
            .operate(&format!("bucket fork {source} {target}"))
            .await?;
        if source == BUCKET {
            self.backed_up.insert(target.into(), self.objects.clone());
        } else if target == BUCKET {
            self.restored_from(source)?;
        }
        self.command_response(ran, "is created")
    }

    /// `remove-bucket NAME`: removes an empty bucket.
    pub(crate) async fn remove_bucket(&mut self, words: &Words) -> Result<String, DemoError> {
        let line = format!("rb {}", words.word(1)?);
        let ran = self.operate(&line).await?;
        self.command_response(ran, "is removed")
    }

    /// `watch`: shows the changes since the last `watch`.
    pub(crate) async fn watch(&mut self) -> Result<String, DemoError> {
        let after = self
            .cursor
            .as_ref()
            .map_or(String::new(), |cursor| format!("--after {cursor}"));
        let ran = self
            .operate(&format!("watch {BUCKET} --no-follow --output json {after}"))
            .await?;
        if ran.code != Some(0) {
            return self.command_response(ran, "");
        }
        let changes = values(&ran);
        let last = changes.last().map(|change| text(&change["cursor"]));
        self.cursor = last
            .or(ran.stderr.split_whitespace().last())
            .map(Into::into);
        self.note(format!(
            "the cursor is {}",
            self.cursor.as_deref().unwrap_or_default()
        ));
        let shown = changes
            .iter()
            .map(|change| format!("{} {}", text(&change["kind"]), text(&change["key"])));
        let shown = shown.collect::<Vec<_>>().join(", ");
        Ok(if shown.is_empty() {
            "nothing".into()
        } else {
            shown
        })
    }

    /// `mirror`: copies the bucket to another bucket, until the copy has caught up.
    pub(crate) async fn mirror(&mut self) -> Result<String, DemoError> {
        let to = format!("http://{}/copy", self.cluster.address(ProcessId::GATEWAY)?);
        let line = format!("mirror --from {BUCKET} --to {to} --delete --once --output json");
        let ran = self.operate(&line).await?;
        let rounds = values(&ran);
        let sum = |name: &str| {
            rounds
                .iter()
                .filter_map(|round| round[name].as_u64())
                .sum::<u64>()
        };
        let has_compared = rounds.iter().any(|round| round["is_comparison"] == true);
        let how = if has_compared {
            "compared the buckets"
        } else {
            "followed the feed"
        };
        let response = format!(
            "{how}: {} copied, {} deleted",
            sum("copied"),
            sum("deleted")
        );
        if ran.code == Some(0) {
            Ok(response)
        } else {
            self.command_response(ran, "")
        }
    }

    /// `webhook ACTION`: adds a receiver of events, lets it fail or work, or skips its events.
    pub(crate) async fn webhook(&mut self, words: &Words) -> Result<String, DemoError> {
        match words.word(1)? {
            "add" => self.add_webhook().await,
            "skip" => {
                let ran = self
                    .operate(&format!("target skip hook {BUCKET} --all"))
                    .await?;
                self.command_response(ran, "skipped")
            }
            action @ ("up" | "down") => {
                self.webhook
                    .as_ref()
                    .ok_or_else(no_webhook)?
                    .set_down(action == "down");
                Ok(format!("is {action}"))
            }
            other => Err(format!("found `{other}`, expected add, down, up or skip").into()),
        }
    }

    /// Returns the events that the webhook has received.
    pub(crate) fn received(&self) -> Result<Vec<String>, DemoError> {
        Ok(self.webhook.as_ref().ok_or_else(no_webhook)?.events())
    }

    async fn add_webhook(&mut self) -> Result<String, DemoError> {
        self.until_keyed().await?;
        let webhook = Webhook::start()
            .await
            .map_err(DemoError::io("starting a webhook"))?;
        let ran = self
            .operate(&format!("target add hook http://{}/", webhook.address))
            .await?;
        self.webhook = Some(webhook);
        if ran.code == Some(0) {
            let place = S3Path {
                bucket: BUCKET,
                key: b"",
                query: &[("notification", "")],
            };
            self.s3()?
                .send_request(Method::PUT, place, HeaderMap::new(), RULES)
                .await?;
        }
        self.command_response(ran, "gets events")
    }

    /// Runs a command of `kvfs` against the gateway, as soon as the gateway accepts the command's
    /// access key.
    async fn operate(&self, line: &str) -> Result<CommandOutput, DemoError> {
        self.until_keyed().await?;
        self.run_command(line).await
    }

    async fn until_keyed(&self) -> Result<(), DemoError> {
        let key = NewAccessKey {
            id: access_key_id(ACCESS_SECRET),
            secret: ACCESS_SECRET.into(),
            user: NATIVE_OWNER.into(),
        };
        self.cluster.admin()?.send(&PUT_ACCESS_KEY, &key).await?;
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let ran = self.run_command("user list").await?;
            if ran.code == Some(0) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(DemoError::deviation(ran.stderr));
            }
            // waits: until the gateway has the new key, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn run_command(&self, line: &str) -> Result<CommandOutput, DemoError> {
        let (gateway, coordinators) = (
            self.cluster.address(ProcessId::GATEWAY)?,
            self.coordinators()?,
        );
        let store = ["--endpoint", &gateway, "--coord", &coordinators];
        self.cluster
            .kvfs(&line.split_whitespace().chain(store).collect::<Vec<_>>())
            .await
    }

    fn s3(&self) -> Result<S3, DemoError> {
        let key = AccessKey {
            id: access_key_id(ACCESS_SECRET),
            secret: ACCESS_SECRET.into(),
            region: "us-east-1".into(),
        };
        let address = self.cluster.address(ProcessId::GATEWAY)?;
        Ok(S3::new(
            Arc::new(TcpConnector),
            self.clock.clone(),
            address,
            key,
        ))
    }
}

/// Returns the JSON values that a command has printed.
fn values(ran: &CommandOutput) -> Vec<Value> {
    let all = serde_json::Deserializer::from_str(&ran.stdout).into_iter();
    all.map_while(Result::ok).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn no_webhook() -> DemoError {
    DemoError::usage("there is no webhook: `webhook add` comes first")
}
