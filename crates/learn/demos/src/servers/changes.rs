//! The verbs (commands of a demo script) about the bucket's change feed, which is the ordered list
//! of changes to its objects. They run the same `kvfs` commands as an operator.

use std::process::Output;

use serde_json::Value;

use super::{Servers, json_values};
use crate::cluster::DemoError;
use crate::requests::BUCKET;
use crate::webhook::Webhook;

impl Servers {
    /// `snapshot NAME`: names the current state of the bucket.
    pub(super) async fn snapshot(&mut self, on: &str, name: &str) -> Result<String, DemoError> {
        let output = self.run(on, &["snapshot", "create", BUCKET, name]).await?;
        self.saved_objects.insert(name.into(), self.objects.clone());
        Ok(self.response(&output, "is created"))
    }

    /// `rewind NAME`: restores the bucket to a snapshot.
    pub(super) async fn rewind(&mut self, on: &str, name: &str) -> Result<String, DemoError> {
        let line = format!("restore {BUCKET} --snapshot {name} --delete-new --output json");
        let output = self.run(on, &Vec::from_iter(line.split(' '))).await?;
        if !output.status.success() {
            return Ok(self.failure(&output));
        }
        self.expect_saved_objects(name);

        let report = json_values(&output).pop().unwrap_or_default();
        let counts =
            ["undeleted", "reverted", "deleted"].map(|field| format!("{} {field}", report[field]));
        Ok(counts.join(", "))
    }

    /// `fork SOURCE TARGET`: creates the bucket TARGET with the objects of SOURCE, without copying
    /// their data.
    pub(super) async fn fork(
        &mut self,
        on: &str,
        source: &str,
        target: &str,
    ) -> Result<String, DemoError> {
        let output = self.run(on, &["bucket", "fork", source, target]).await?;
        if source == BUCKET {
            self.saved_objects
                .insert(target.into(), self.objects.clone());
        } else if target == BUCKET {
            self.expect_saved_objects(source);
        }
        Ok(self.response(&output, "is created"))
    }

    /// `watch`: shows the changes since the last `watch`.
    pub(super) async fn watch(&mut self, on: &str) -> Result<String, DemoError> {
        let mut arguments = vec!["watch", BUCKET, "--no-follow", "--output", "json"];
        if let Some(cursor) = &self.cursor {
            arguments.extend(["--after", cursor.as_str()]);
        }
        let output = self.run(on, &arguments).await?;
        if !output.status.success() {
            return Ok(self.failure(&output));
        }

        // Without a change, only the heading on standard error names the cursor, as its last word.
        let changes = json_values(&output);
        let heading = String::from_utf8_lossy(&output.stderr);
        let cursor = match changes.last() {
            Some(change) => text(&change["cursor"]),
            None => heading.split_whitespace().last().unwrap_or_default(),
        };
        self.notes.push(format!("the cursor is {cursor}"));
        self.cursor = Some(cursor.into());

        if changes.is_empty() {
            return Ok("nothing".into());
        }
        let shown = changes
            .iter()
            .map(|change| format!("{} {}", text(&change["kind"]), text(&change["key"])));
        Ok(shown.collect::<Vec<_>>().join(", "))
    }

    /// `mirror`: copies the bucket to another bucket, until the copy has caught up.
    pub(super) async fn mirror(&mut self, on: &str) -> Result<String, DemoError> {
        let target = format!("{}/copy", self.placeholders["URL"]);
        let line = format!("mirror --from {BUCKET} --to {target} --delete --once --output json");

        // A mirror takes the access key for its target from the variables of AWS.
        let exports = self.run(on, &["keys", "env"]).await?;
        let mut command = self.prepare(on, &Vec::from_iter(line.split(' ')))?;
        command.envs(exported_variables(&exports));
        let output = command.output().await;
        let output = output.map_err(DemoError::io("running kvfs"))?;
        if !output.status.success() {
            return Ok(self.failure(&output));
        }

        let rounds = json_values(&output);
        let [copied, deleted] = ["copied", "deleted"].map(|field| {
            let counts = rounds.iter().filter_map(|round| round[field].as_u64());
            counts.sum::<u64>()
        });
        let how = if rounds.iter().any(|round| round["is_comparison"] == true) {
            "compared the buckets"
        } else {
            "followed the feed"
        };
        Ok(format!("{how}: {copied} copied, {deleted} deleted"))
    }

    /// `webhook ACTION`: starts a receiver of events, or lets it fail or work.
    pub(super) async fn control_webhook(&mut self, action: &str) -> Result<String, DemoError> {
        match action {
            "start" => {
                let webhook = Webhook::start().await;
                let webhook = webhook.map_err(DemoError::io("starting a webhook"))?;
                let url = format!("http://{}/", webhook.address);
                self.placeholders.insert("WEBHOOK".into(), url);
                self.webhook = Some(webhook);
                Ok("listens".into())
            }
            "up" | "down" => {
                self.webhook()?.set_down(action == "down");
                Ok(format!("is {action}"))
            }
            other => Err(format!("found `{other}`, expected start, down or up").into()),
        }
    }

    /// Returns the receiver of events. Fails if the script has not started one.
    pub(super) fn webhook(&self) -> Result<&Webhook, DemoError> {
        let missing = || DemoError::usage("there is no webhook: `webhook start` comes first");
        self.webhook.as_ref().ok_or_else(missing)
    }

    /// `waiting`: counts the changes that wait for webhooks and mirrors.
    pub(super) async fn waiting(&self, on: &str) -> Result<u64, DemoError> {
        let status = self.query(on, &["status"]).await?;
        let Some(readers) = status["readers"].as_array() else {
            return Err(DemoError::deviation("the status lists no readers"));
        };
        let counts = readers
            .iter()
            .filter_map(|reader| reader["waiting"].as_u64());
        Ok(counts.sum())
    }

    /// Makes later reads expect the objects of the snapshot or fork `name`.
    fn expect_saved_objects(&mut self, name: &str) {
        if let Some(objects) = self.saved_objects.get(name) {
            self.objects.clone_from(objects);
        }
    }
}

/// Returns the names and values in lines such as `export AWS_REGION=us-east-1`.
fn exported_variables(output: &Output) -> Vec<(String, String)> {
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| line.strip_prefix("export ")?.split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
