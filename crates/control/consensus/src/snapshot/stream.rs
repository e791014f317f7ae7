//! Writes a stream without blocking the caller.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use platform::disk::{self, Disk};

use super::{Header, Writer};

/// A snapshot stream. Each block is read by a blocking job when it is needed.
pub struct Stream {
    disk: Arc<dyn Disk>,
    header: Header,
    /// `None` while a block is being read, and after an error.
    writer: Option<Writer>,
}

impl Stream {
    /// Returns the stream of `writer`, whose jobs run on `disk`.
    pub fn new(writer: Writer, disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            header: writer.header().clone(),
            writer: Some(writer),
        }
    }

    /// Returns the header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the next piece of the stream; `None` after the last. Not cancel-safe: if the future
    /// is dropped, the stream cannot be continued.
    pub fn next_block(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            let writer = self
                .writer
                .take()
                .ok_or_else(|| io::Error::other("the snapshot was interrupted before"))?;
            let read = move || {
                let mut writer = writer;
                let block = writer.next_block()?;
                Ok((writer, block))
            };
            let (writer, block) = disk::run(&*self.disk, read).await?;
            self.writer = Some(writer);
            Ok(block)
        })
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Stream of entry {}", self.header.index())
    }
}
