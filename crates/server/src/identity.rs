//! What identifies a server and its disks from one start to the next: `server.toml`, the labels on
//! the disks, and the cluster secret.

pub mod disk_labels;
pub mod inspection;
pub mod keys;
pub mod server_file;

use anyhow::Result;
use bootstrap::client_file::{ClientFile, FIRST_KID, secret_text};
use membership::AddressBook;
use membership::disks::Disk;
use membership::secret::fingerprint;
use membership::secret_proof::Verifier;
use platform::sync::Mutex;
use platform::workers::blocking;

use crate::config::{ClusterConfig, GatewayConfig};
use crate::data_dir::DataDir;
use crate::identity::keys::Keys;
use crate::identity::server_file::ServerFile;

/// The name and the keys of a running server, and the files in which it keeps them.
///
/// A *slot* is the number of a disk within its server.
pub struct ServerIdentity {
    /// The name of this server, which never changes once the server belongs to a cluster.
    pub name: String,
    /// The cluster secret, and the keys that are derived from it.
    pub keys: Keys,
    /// Checks the requests that must prove the cluster secret.
    pub secret_proofs: Verifier,
    /// The directory with the metadata, the secrets and `server.toml`.
    pub data_dir: DataDir,
    /// The contents of `server.toml`. Change them only with [`Self::with_server_file`].
    pub server_file: Mutex<ServerFile>,
    /// Held while `server.toml` is written, so that concurrent changes do not undo each other.
    changing_server_file: Mutex<()>,
    /// The address at which commands on this machine reach the S3 port without TLS.
    command_address: String,
    /// The region for which those commands sign their requests.
    region: Option<String>,
    awaits_restore: bool,
    /// Whether the start has found a formatted disk.
    has_formatted_disk: bool,
}

impl ServerIdentity {
    pub fn new(
        settings: &ClusterConfig,
        gateway: &GatewayConfig,
        data_dir: DataDir,
        server_file: ServerFile,
        keys: Keys,
        command_address: String,
        has_formatted_disk: bool,
    ) -> Self {
        Self {
            name: server_file.name.clone(),
            secret_proofs: Verifier::new(keys.given.forms[0].clone()),
            keys,
            data_dir,
            server_file: Mutex::new(server_file),
            changing_server_file: Mutex::default(),
            command_address,
            region: gateway.s3_service.region.clone(),
            awaits_restore: settings.awaits_restore,
            has_formatted_disk,
        }
    }

    /// Returns the record of a slot in `server.toml`.
    pub fn disk(&self, slot: u32) -> Option<Disk> {
        let server_file = self.server_file.lock();
        server_file
            .disks
            .iter()
            .find(|disk| disk.slot == slot)
            .cloned()
    }

    /// Changes the record of a slot in `server.toml`.
    pub fn change_disk(&self, slot: u32, change: impl FnOnce(&mut Disk)) -> Result<()> {
        self.change_server_file(|server_file| {
            if let Some(disk) = server_file.disks.iter_mut().find(|disk| disk.slot == slot) {
                change(disk);
            }
        })
    }

    /// Changes `server.toml`.
    pub fn change_server_file(&self, change: impl FnOnce(&mut ServerFile)) -> Result<()> {
        self.with_server_file(|server_file| {
            change(server_file);
            server_file.save(&self.data_dir)
        })
    }

    /// Lets `change` modify and save a copy of the contents of `server.toml`, and then makes that
    /// copy current. So readers never wait for the disk.
    pub fn with_server_file(
        &self,
        change: impl FnOnce(&mut ServerFile) -> Result<()>,
    ) -> Result<()> {
        blocking(|| {
            let _turn = self.changing_server_file.lock();
            let mut server_file = self.server_file.lock().clone();
            let saved = change(&mut server_file);
            *self.server_file.lock() = server_file;
            saved
        })
    }

    /// Makes the name, the slots and the secret permanent, once the server has found its cluster.
    /// Until then, the operator can still correct them.
    pub fn persist(&self, address_book: &AddressBook) -> Result<()> {
        self.with_server_file(|server_file| {
            self.data_dir.create()?;
            self.keys.save(&self.data_dir)?;
            // A server that already has metadata records the secret's fingerprint later, once the
            // secret has proved correct by decrypting the stored keys.
            // So does a server that waits for a restore with a passphrase, because only the restore
            // point shows whether its store stretches that passphrase.
            let is_form_open = self.awaits_restore && self.keys.given.forms.len() > 1;
            if address_book.own().member.is_none() && !is_form_open {
                server_file
                    .secret_fingerprint
                    .get_or_insert(fingerprint(&self.keys.cluster));
            }
            server_file.save_with_labels(&self.data_dir, self.has_formatted_disk)
        })
    }

    /// Writes the client file, from which local `kvfs` commands get the address and credentials.
    /// The file gets the admin token even before the keys of the store are known, because a
    /// recovery needs the token.
    pub fn write_client_file(&self, change: impl FnOnce(&mut ClientFile)) -> Result<()> {
        let path = self.data_dir.client_file();
        // A file that cannot be read is replaced.
        let known = self
            .data_dir
            .read(&path)
            .and_then(|text| ClientFile::parse(&text))
            .ok();
        let (kid, secret, access_secret) = match known {
            Some(file) => (file.kid, file.secret, file.access_secret),
            None => (FIRST_KID.into(), secret_text(self.keys.url.expose()), None),
        };
        let mut file = ClientFile {
            endpoint: self.command_address.clone(),
            admin: None,
            admin_token: Some(self.keys.admin.expose_text()),
            region: self.region.clone(),
            kid,
            secret,
            access_secret,
        };
        change(&mut file);
        self.data_dir.write(&path, file.to_text()?.as_bytes())
    }
}
