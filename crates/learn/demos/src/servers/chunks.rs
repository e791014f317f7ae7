//! The verbs (commands of a demo script) that look at the chunks of a server.
//!
//! Only a chunk of more than 1 MiB has a file of its own. Smaller ones share files, with each other
//! and with the backups of the metadata, so a script finds them through `kvfs inspect`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use client::native::PutChunk;

use super::{Servers, printed};
use crate::cluster::DemoError;
use crate::requests::BUCKET;
use crate::sizes::describe_sizes;

/// The directory of a server's data, relative to its machine.
const DISK: &str = "disk/kvfs";

impl Servers {
    /// Stops the only server, and lets `kvfs fsck` compare its disk with its metadata.
    pub async fn check_disk(&mut self) -> Result<String, DemoError> {
        let server = super::NAMES[0];
        let backup = ["meta", "backup", "--out", "fsck.kvfs"];
        let output = self.run(server, &backup).await?;
        if !output.status.success() {
            return Err(DemoError::deviation(printed(&output)));
        }

        self.kill(server).await?;
        let fsck = ["fsck", "--meta", "fsck.kvfs", "--node", DISK];
        let output = self.run(server, &fsck).await?;
        let text = printed(&output);
        if !output.status.success() {
            return Err(DemoError::deviation(text));
        }
        let summary = text.lines().last().unwrap_or_default();
        Ok(summary.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Returns the files of the chunks that have a file of their own on this server.
    pub(super) fn chunk_files(&self, server: &str) -> Result<Vec<PathBuf>, DemoError> {
        let chunks = self.machine(server)?.join(DISK).join("chunks");
        let problem = || DemoError::io(format!("listing the chunks of {server}"));
        let mut files = Vec::new();
        for directory in entries(&chunks).map_err(problem())? {
            files.extend(entries(&directory).map_err(problem())?);
        }
        Ok(files)
    }

    /// `lose SERVER all`: deletes the files of all its chunks.
    pub(super) fn lose(&mut self, server: &str, which: &str) -> Result<String, DemoError> {
        if which != "all" {
            return Err(format!("found `{which}`, but a server can only lose `all`").into());
        }
        let files = self.chunk_files(server)?;
        for file in &files {
            std::fs::remove_file(file).map_err(DemoError::io("deleting a chunk"))?;
        }
        self.notes.push(format!("{} files", files.len()));
        Ok("gone".into())
    }

    /// `chunk-sizes OBJECT`: lists the sizes of its chunks.
    pub(super) async fn chunk_sizes(&self, on: &str, object: &str) -> Result<String, DemoError> {
        Ok(describe_sizes(&self.inspect(on, object).await?))
    }

    /// `shared OBJECT OBJECT`: counts the chunks that both objects have.
    pub(super) async fn shared(&self, on: &str, objects: [&str; 2]) -> Result<u64, DemoError> {
        let first = self.chunk_ids(on, objects[0]).await?;
        let second = self.chunk_ids(on, objects[1]).await?;
        Ok(first.intersection(&second).count() as u64)
    }

    /// `distinct-chunks`: counts the different chunks of all objects.
    pub(super) async fn distinct_chunks(&self, on: &str) -> Result<u64, DemoError> {
        let mut ids = BTreeSet::new();
        for object in self.objects.keys() {
            ids.extend(self.chunk_ids(on, object).await?);
        }
        Ok(ids.len() as u64)
    }

    async fn chunk_ids(&self, on: &str, object: &str) -> Result<BTreeSet<String>, DemoError> {
        let chunks = self.inspect(on, object).await?;
        Ok(chunks.into_iter().map(|chunk| chunk.chunk_id).collect())
    }

    async fn inspect(&self, on: &str, object: &str) -> Result<Vec<PutChunk>, DemoError> {
        let path = format!("{BUCKET}/{object}");
        let record = self.query(on, &["inspect", &path]).await?;
        serde_json::from_value(record["chunks"].clone())
            .map_err(|error| DemoError::deviation(format!("the chunks of {object}: {error}")))
    }
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)?;
    entries.map(|entry| Ok(entry?.path())).collect()
}
