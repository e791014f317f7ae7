//! Backup files that are encrypted with a key in a file.
//!
//! Such a file has [`ENCRYPTED_MAGIC`], a salt of 32 bytes, and the backup. The backup is encrypted
//! like an object, in *packets* of 64 KiB that each have an authentication tag. It ends with a
//! digest, so a file that is cut between two packets is noticed too.

use std::io::{self, Read, Write};

use anyhow::{Context, Result, ensure};
use bootstrap::SystemEntropy;
use consensus::snapshot::ENCRYPTED_MAGIC;
use domain::packets::{PLAIN_BYTES, STORED_BYTES};
use objects::encryption::{BodyKey, MasterKeys};
use platform::Entropy;

/// Writes a backup, encrypted if it has a key.
pub struct Writer<W> {
    file: W,
    key: Option<BodyKey>,
    packet: Vec<u8>,
    number: u64,
}

impl<W: Write> Writer<W> {
    /// Begins a file. The first of `keys` encrypts it.
    pub fn new(mut file: W, keys: Option<&MasterKeys>) -> io::Result<Self> {
        let mut key = None;
        if let Some(master) = keys.and_then(|keys| keys.all().next()) {
            let mut salt = [0; 32];
            SystemEntropy.fill(&mut salt);
            file.write_all(&[&ENCRYPTED_MAGIC[..], &salt].concat())?;
            key = Some(BodyKey::derive(master, &salt));
        }
        Ok(Self {
            file,
            key,
            packet: Vec::new(),
            number: 0,
        })
    }

    /// Adds bytes of the backup.
    pub fn push(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let available = PLAIN_BYTES as usize - self.packet.len();
            let (taken, rest) = bytes.split_at(available.min(bytes.len()));
            self.packet.extend_from_slice(taken);
            if taken.len() == available {
                self.write_packet()?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Writes the last bytes, and returns the file.
    pub fn finish(mut self) -> io::Result<W> {
        if !self.packet.is_empty() {
            self.write_packet()?;
        }
        Ok(self.file)
    }

    fn write_packet(&mut self) -> io::Result<()> {
        if let Some(key) = &self.key {
            key.seal(self.number, &mut self.packet);
        }
        self.file.write_all(&self.packet)?;
        self.packet.clear();
        self.number += 1;
        Ok(())
    }
}

/// Reads an encrypted backup.
pub struct DecryptingReader<R> {
    file: R,
    /// The candidate keys, of which one should decrypt the file.
    keys: Vec<BodyKey>,
    number: u64,
}

impl<R: Read> DecryptingReader<R> {
    /// Reads the beginning of the file.
    pub fn open(mut file: R, keys: &MasterKeys) -> Result<Self> {
        let (mut magic, mut salt) = ([0; ENCRYPTED_MAGIC.len()], [0; 32]);
        let read = file
            .read_exact(&mut magic)
            .and_then(|()| file.read_exact(&mut salt));
        ensure!(
            read.is_ok() && magic == *ENCRYPTED_MAGIC,
            "it is not an encrypted backup"
        );
        let keys = keys.all().map(|key| BodyKey::derive(key, &salt)).collect();
        Ok(Self {
            file,
            keys,
            number: 0,
        })
    }

    /// Returns the next bytes of the backup, or `None` at the end.
    pub fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let mut packet = Vec::new();
        if self
            .file
            .by_ref()
            .take(STORED_BYTES)
            .read_to_end(&mut packet)?
            == 0
        {
            return Ok(None);
        }
        let plain = self
            .keys
            .iter()
            .find_map(|key| key.open(self.number, packet.clone()));
        self.number += 1;
        plain
            .context("it was encrypted with another key, or it is damaged")
            .map(Some)
    }
}
