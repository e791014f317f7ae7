//! The identities of a store in memory.

use std::sync::Arc;

use async_trait::async_trait;
use sha2::{Digest, Sha256};

use super::Memory;
use crate::iam::rows::Row;
use crate::iam::{AccessKey, Directory, Identities};
use crate::wire::error::Result;

#[derive(Default)]
pub(super) struct Held {
    directory: Arc<Directory>,
    /// The number of draws. Their bytes are predictable, so that tests repeat.
    drawn: u64,
}

#[async_trait]
impl Identities for Memory {
    fn access_key(&self, id: &str) -> Option<AccessKey> {
        self.keys.get(id).cloned()
    }

    fn find_account(&self, fits: &dyn Fn(&str) -> bool) -> Option<String> {
        let mut accounts = self.keys.values().map(|key| &key.user);
        accounts.find(|name| fits(name)).cloned()
    }

    async fn until_keys_change(&self) {}

    fn directory(&self) -> Arc<Directory> {
        self.identities.lock().directory.clone()
    }

    async fn fresh_directory(&self) -> Result<Arc<Directory>> {
        Ok(self.directory())
    }

    async fn write_rows(&self, seen: &Directory, rows: Vec<Row>) -> Result<bool> {
        let mut held = self.identities.lock();
        if held.directory.version != seen.version {
            return Ok(false);
        }
        let (generation, revision) = seen.version.unwrap_or_default();
        held.directory = Arc::new(seen.with((generation, revision + 1), rows));
        Ok(true)
    }

    fn draw(&self) -> [u8; 32] {
        let mut held = self.identities.lock();
        held.drawn += 1;
        Sha256::digest(held.drawn.to_be_bytes()).into()
    }
}
