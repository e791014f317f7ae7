//! The verbs (commands of a demo script) about metadata backups, restores and the metadata change
//! log, which has a line for each applied Raft entry.
//!
//! They run `kvfs meta …`, as an operator would, and show its output.

use admin_api::AdminError;
use admin_api::endpoints::{BACKUP_HISTORY, STATE_HASH};
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{CommandOutput, DemoError, ProcessId};
use crate::disks::{CONDITION_TIMEOUT, POLL_INTERVAL};
use crate::environment::{backups_of, change_log_of};
use crate::requests::object_name;
use crate::stage::Stage;
use crate::words::Words;

impl Stage {
    /// `backup NAME`: writes a backup of all metadata to the file NAME.
    pub(crate) async fn backup(&mut self, words: &Words) -> Result<String, DemoError> {
        let file = file(words)?;
        let coords = self.coordinators()?;
        let ran = self
            .cluster
            .kvfs(&["meta", "backup", "--out", &file, "--coord", &coords])
            .await?;
        self.backed_up
            .insert(words.word(1)?.to_string(), self.objects.clone());
        self.command_response(ran, "written")
    }

    /// `inspect OBJECT`: shows the coordinators' record of an object, and compares it with the
    /// response to the put.
    pub(crate) async fn inspect(&mut self, words: &Words) -> Result<String, DemoError> {
        let key = words.word(1)?;
        let name = object_name(key)?;
        let record = match self.cluster.admin()?.inspect(&name).await {
            Err(AdminError::NotFound(why)) => {
                self.notes.push(why);
                return Ok("not found".into());
            }
            record => record?,
        };

        let known: Vec<_> = record
            .chunks
            .iter()
            .map(|chunk| (chunk.chunk_id.as_str(), chunk.size))
            .collect();

        let stored = self.object(key)?;
        let told: Vec<_> = stored
            .chunks
            .iter()
            .map(|chunk| (chunk.chunk_id.as_str(), u64::from(chunk.size)))
            .collect();
        let equal = known == told && record.size == stored.content.size();
        let equal = if equal {
            "as acknowledged"
        } else {
            "NOT as acknowledged"
        };

        Ok(format!(
            "version {}, {} bytes, {} chunks, {equal}",
            record.version,
            record.size,
            known.len()
        ))
    }

    /// `verify NAME`: checks whether a backup is valid.
    pub(crate) async fn verify(&mut self, words: &Words) -> Result<String, DemoError> {
        let file = file(words)?;
        let ran = self.cluster.kvfs(&["meta", "verify", &file]).await?;
        self.command_response(ran, "is valid")
    }

    /// `spoil NAME`: flips the byte in the middle of a backup.
    pub(crate) fn spoil(&mut self, words: &Words) -> Result<String, DemoError> {
        self.cluster.spoil(&file(words)?)?;
        Ok("1 byte changed".into())
    }

    /// `restore NAME PROCESS`: restores a backup into the directory of a dead process. `newest` is
    /// the last scheduled backup of that process.
    pub(crate) async fn restore(&mut self, words: &Words) -> Result<String, DemoError> {
        let who: ProcessId = words.word(2)?.parse()?;
        let newest = || {
            let dir = backups_of(who);
            let names = self.cluster.listing(&dir);
            let newest = names.into_iter().rfind(|name| name.ends_with(".kvfs"));
            newest
                .map(|name| format!("{dir}/{name}"))
                .ok_or_else(|| DemoError::deviation("found no scheduled backup to restore"))
        };

        let file = if words.word(1)? == "newest" {
            newest()?
        } else {
            file(words)?
        };

        let who = who.to_string();
        let ran = self
            .cluster
            .kvfs(&[
                "meta",
                "restore",
                "--from",
                &file,
                "--data-dir",
                &who,
                "--force",
            ])
            .await?;

        if ran.code == Some(0) {
            self.restored_from(words.word(1)?)?;
        }
        self.command_response(ran, "is restored")
    }

    /// `release-hold`: compares the restored metadata with the nodes' files, and ends the pause of
    /// deletions that every restore begins.
    pub(crate) async fn release_hold(&mut self, words: &Words) -> Result<String, DemoError> {
        let coords = self.coordinators()?;
        let mut arguments = vec!["meta", "release-hold", "--coord", &coords];
        if words.get("force") == Some("yes") {
            arguments.push("--force");
        }
        let ran = self.cluster.kvfs(&arguments).await?;
        self.command_response(ran, "is released")
    }

    /// `replay PROCESS`: checks whether replaying the change log on empty tables produces the
    /// process's current state.
    pub(crate) async fn replay(&mut self, words: &Words) -> Result<String, DemoError> {
        let who: ProcessId = words.word(1)?.parse()?;
        let log = change_log_of(who);
        let deadline = Instant::now() + CONDITION_TIMEOUT;
        loop {
            let live = self.cluster.admin_of(who)?.fetch(&STATE_HASH).await;
            let ran = self
                .cluster
                .kvfs(&["meta", "replay", &log, "--output", "json"])
                .await?;
            let replayed: Value = serde_json::from_str(&ran.stdout).unwrap_or_default();

            let late = Instant::now() > deadline;
            match live {
                Ok(live) if ran.code == Some(0) && replayed["index"] == live.index => {
                    self.note(format!("state {} at log index {}", live.hash, live.index));
                    return Ok(if replayed["hash"] == *live.hash {
                        "the same state"
                    } else {
                        "ANOTHER state"
                    }
                    .into());
                }
                Err(error) if late => return Err(error.into()),
                Ok(_) if late => return self.command_response(ran, "another log index"),
                // Retry. A new leader may just have been elected, or the process may be writing to
                // the log, so the replay and the live state can be at different indexes.
                _ => {}
            }
            // waits: until log and state are at the same index, within a deadline
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// `backups PROCESS`: counts the files of its scheduled backups.
    pub(crate) fn backups(&mut self, words: &Words) -> Result<u64, DemoError> {
        let files = self.cluster.listing(&backups_of(words.word(1)?.parse()?));
        Ok(files.iter().filter(|name| name.ends_with(".kvfs")).count() as u64)
    }

    /// `runs PROCESS`: counts the scheduled backups that succeeded since the process started.
    pub(crate) async fn runs(&mut self, words: &Words) -> Result<u64, DemoError> {
        let history = self
            .cluster
            .admin_of(words.word(1)?.parse()?)?
            .fetch(&BACKUP_HISTORY)
            .await?;
        Ok(history.total_runs.saturating_sub(history.total_errors))
    }

    /// Returns the addresses of all coordinators for `--coord`.
    pub(crate) fn coordinators(&self) -> Result<String, DemoError> {
        let addresses = self
            .cluster
            .hosts()
            .into_iter()
            .filter_map(|who| self.cluster.address(who).ok());
        Ok(addresses.collect::<Vec<_>>().join(","))
    }

    /// Shows the output of a command, and returns `done` if the command succeeded.
    pub(crate) fn command_response(
        &mut self,
        ran: CommandOutput,
        done: &str,
    ) -> Result<String, DemoError> {
        let said = if ran.code == Some(0) {
            ran.stdout
        } else {
            ran.stderr
        };
        for line in said.lines().take(4) {
            self.note(line.trim());
        }
        Ok(match ran.code {
            Some(0) => done.into(),
            Some(code) => format!("exit code {code}"),
            None => "ended by a signal".into(),
        })
    }
}

fn file(words: &Words) -> Result<String, DemoError> {
    Ok(format!("{}.kvfs", words.word(1)?))
}
