//! The state that the loops and the requests of a server share.

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use api::Metadata;
use api::rpc::Remote;
use bootstrap::client_file::secret_text;
use bootstrap::client_file::{ClientFile, FIRST_KID};
use objects::Objects;
use parking_lot::Mutex;
use servers::greeting::{Answers, Greeter};
use servers::secret::fingerprint;
use servers::{AddressBook, Report};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::disks::Disks;
use super::keys::{self, Keys};
use super::layout::Layout;
use super::leader::ToLeader;
use super::marks::Marks;
use super::settings::Settings;
use crate::data_dir::DataDir;
use crate::wiring::Platform;

/// The state.
pub struct State {
    pub name: String,
    pub settings: Settings,
    pub platform: Platform,
    pub keys: Keys,
    pub home: DataDir,
    pub layout: Mutex<Layout>,
    /// The marks of the disks, as the start has found them.
    pub marks: Vec<Marks>,
    pub disks: Arc<Disks>,
    pub book: Arc<AddressBook>,
    pub greeter: Greeter,
    /// The last round of greetings.
    pub answers: watch::Sender<Answers>,
    pub leader: ToLeader,
    pub objects: OnceLock<Objects>,
    /// The address that `kvfs cluster token` prints.
    pub join_address: String,
    /// Where commands on this machine reach the S3 port without TLS.
    pub command_address: String,
    /// Problems that the start has found, for the status.
    pub warnings: Mutex<Vec<String>>,
    /// Cancelled when the server must start again.
    pub restart: CancellationToken,
}

impl State {
    /// Returns the metadata of the cluster.
    pub fn meta(&self) -> Arc<dyn Metadata> {
        Arc::new(Remote(self.leader.clone()))
    }

    /// Changes `server.toml`.
    pub fn change_layout(&self, change: impl FnOnce(&mut Layout)) -> Result<()> {
        let mut layout = self.layout.lock();
        change(&mut layout);
        layout.save(&self.home)
    }

    /// Fixes the name, the slots and the secret of a server that has found its cluster. Until then,
    /// the operator can still correct them.
    pub fn settle(&self) -> Result<()> {
        self.home.create()?;
        self.keys.save(&self.home)?;
        let mut layout = self.layout.lock();
        // With metadata of its own, only their keys prove a secret.
        if self.book.own().member.is_none() {
            layout
                .secret_fingerprint
                .get_or_insert(fingerprint(&self.keys.cluster));
        }
        layout.save_with_labels(&self.home)
    }

    /// Writes the file for commands. It has the admin token before the keys of the store are known,
    /// because a recovery needs that.
    pub fn write_client_file(&self, change: impl FnOnce(&mut ClientFile)) -> Result<()> {
        let path = self.home.client_file();
        // A file that cannot be read is replaced.
        let known = ClientFile::read(&path).ok();
        let (kid, secret, access_secret) = match known {
            Some(file) => (file.kid, file.secret, file.access_secret),
            None => (FIRST_KID.into(), secret_text(self.keys.url.expose()), None),
        };
        let mut file = ClientFile {
            endpoint: self.command_address.clone(),
            admin: None,
            admin_token: Some(keys::text(&self.keys.admin)),
            region: self.settings.s3.front.region.clone(),
            kid,
            secret,
            access_secret,
        };
        change(&mut file);
        Ok(file.write(&path)?)
    }

    /// Returns the reports of this server and of those in the last round, by their names.
    pub fn reports(&self) -> std::collections::BTreeMap<String, Report> {
        let answers = self.answers.borrow();
        let others = answers
            .values()
            .flatten()
            .filter_map(|it| Some((it.profile.name.clone(), it.report.clone()?)));
        others
            .chain([(self.name.clone(), self.greeter.report.lock().clone())])
            .collect()
    }
}
