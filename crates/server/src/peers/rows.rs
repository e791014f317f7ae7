//! Reads and writes the rows of the configuration whose types are in [`membership::rows`].

use anyhow::{Result, ensure};
use api::Query;
use membership::rows::{Content, RowPath, RowType};

use crate::peers::leader::ToLeader;

/// A row of the configuration, as it was read from the metadata.
pub struct Row<T> {
    /// The decoded content of the row. Change it, and then call [`Self::write`].
    pub value: T,
    /// The configuration's revision when the row was read. Every change of an access key or a
    /// configuration row increases the revision.
    pub revision: u64,
    path: RowPath<T>,
    stored: Option<Content>,
}

impl<T: RowType> Row<T> {
    /// Reads a row, which need not exist.
    pub async fn read(leader: &ToLeader, path: RowPath<T>) -> Result<Self> {
        let config = Query::config().send(&*leader.meta()).await?;
        let mut rows = config.rows.into_iter();
        let found = rows.find(|(key, _, _)| key == path.as_str());
        let stored = found
            .map(|(_, _, value)| Content::parse(value))
            .transpose()?;
        Ok(Self {
            value: T::load(stored.as_ref()),
            revision: config.revision,
            path,
            stored,
        })
    }

    /// Returns whether the row existed when it was read.
    pub fn exists(&self) -> bool {
        self.stored.is_some()
    }

    /// Stores the value. Fails if the revision has changed since this row was read, so that two
    /// servers cannot overwrite each other's decisions.
    pub async fn write(&self, leader: &ToLeader) -> Result<()> {
        let mut content = self.stored.clone().unwrap_or_default();
        self.value.store(&mut content);
        let rows = vec![(self.path.as_str().to_string(), content.into_value()?)];
        let is_written = leader.meta().set_config(self.revision, rows).await?;
        ensure!(is_written, "a key was changed at the same time; try again");
        Ok(())
    }
}
