//! A store with backups of two moments, and the command that restores them into running servers.

use std::path::Path;
use std::sync::Arc;

use admin_api::endpoints::requests::WhichAccessKey;
use admin_api::endpoints::{ACCESS_KEYS, PUT_ACCESS_KEY, REMOVE_ACCESS_KEY};
use admin_api::keys::NewAccessKey;
use admin_api::recovery::restore::{RestoreOptions, RestorePlan};
use admin_api::{AdminError, AdminErrorKind};
use anyhow::Result;
use bootstrap::Secret;
use client::{HttpAdmin, NativeError};
use domain::hold::HoldCause;
use offsite::{ChosenPoint, Context, FileName, Repository};
use recovery::command::{Connection, Outcome, Report};
use recovery::{BackupFile, RestoreSource};
use simio::sim_disk::SimDisk;
use tokio::sync::Notify;

use super::*;

/// The access key that a store of [`BackedUp::with_files`] has only at the earlier [`Moment`].
pub const REVOKED_KEY: &str = "the-key-of-an-intruder";

/// The objects that differ between the two [`Moment`]s: one was deleted, one was overwritten, and
/// one was added.
pub const CHANGED_KEYS: [u64; 3] = [0, 1, 5];

/// The two states of the store. Each has a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Earlier,
    Later,
}

/// A store at the later [`Moment`], and its backup.
pub struct BackedUp {
    pub site: Site,
    pub far: OtherSite,
    pub secret: Secret,
    pub earlier: FileName,
    pub later: FileName,
}

/// One run of the command. Dropping the future of [`Self::run`] kills it.
pub struct Recover<'a> {
    pub far: &'a OtherSite,
    pub admin: HttpAdmin,
    pub secret: Secret,
    pub options: RestoreOptions,
    /// The restore point that `--at` names during this run.
    pub point: FileName,
    /// The backup file that `--from` names, in place of the target.
    pub file: Option<&'static Path>,
    /// Is notified just before the command applies its plan.
    pub applying: Notify,
    /// Is notified when the servers have switched, just before the command copies the data.
    pub copying: Arc<Notify>,
}

impl Moment {
    /// Returns the path of its backup file.
    pub fn file(self) -> &'static Path {
        Path::new(match self {
            Self::Earlier => "/earlier.kvfs",
            Self::Later => "/later.kvfs",
        })
    }

    /// Returns the content of one of the objects 0 to 5, if it exists.
    pub fn content(self, key: u64) -> Option<Vec<u8>> {
        match (self, key) {
            (Self::Earlier, 5) | (Self::Later, 0) => None,
            (Self::Later, 1) => Some(b"overwritten".to_vec()),
            _ => Some(body(key)),
        }
    }
}

impl BackedUp {
    pub async fn start(seed: u64, shape: Shape) -> Self {
        let site = Site::start(seed, shape).await.unwrap();
        Box::pin(Self::of(site, seed)).await
    }

    /// Fills an empty store, and backs it up. Only the backup still has the deleted object.
    pub async fn of(site: Site, seed: u64) -> Self {
        put(&site, 0, 0..5).await;
        let far = OtherSite::add(&site, seed).await;
        far.run_once().await.unwrap();
        change_objects(&site).await;
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        far.run_once().await.unwrap();
        Self::new(site, far).await
    }

    /// Starts a store that also has a backup file of each moment, and that has revoked
    /// [`REVOKED_KEY`] between them. Its disks still have the data of both moments.
    pub async fn with_files(seed: u64, shape: Shape) -> Self {
        let site = Site::start(seed, shape).await.unwrap();
        let admin = site.clients[0].admin();
        let key = NewAccessKey {
            id: REVOKED_KEY.into(),
            secret: "the secret of an intruder".into(),
            user: "admin".into(),
        };
        admin.send(&PUT_ACCESS_KEY, &key).await.unwrap();
        put(&site, 0, 0..5).await;
        let far = OtherSite::add(&site, seed).await;
        far.run_once().await.unwrap();
        write_file(&site, &far, Moment::Earlier).await;

        change_objects(&site).await;
        let revoked = WhichAccessKey::new(REVOKED_KEY);
        admin.query(&REMOVE_ACCESS_KEY, &revoked).await.unwrap();
        far.run_once().await.unwrap();
        write_file(&site, &far, Moment::Later).await;
        pass(10 * SECOND).await;
        Self::new(site, far).await
    }

    async fn new(site: Site, far: OtherSite) -> Self {
        let points = far.points().await;
        assert_eq!(points.len(), 2);
        let mut secret = None;
        site.cluster.configure(Server(0), |config| {
            secret.clone_from(&config.secrets.cluster)
        });
        Self {
            site,
            far,
            secret: secret.unwrap(),
            earlier: points[0],
            later: points[1],
        }
    }

    /// Exchanges all machines for empty ones, whose servers wait for a restore.
    pub async fn replace_machines(&self) {
        let site = &self.site;
        site.machines.keys().for_each(|nth| site.wipe(*nth));
        for (nth, machine) in &site.machines {
            site.switch_on_with(*nth, machine, |config| config.awaits_restore = true);
        }
        pass(5 * SECOND).await;
    }

    /// Returns the command that restores the earlier point, on the machine `server`.
    pub fn command(&self, server: usize, flags: &str) -> Recover<'_> {
        Recover {
            far: &self.far,
            admin: self.site.clients[server].admin(),
            secret: self.secret.clone(),
            options: RestoreOptions {
                at: Some("2h ago".into()),
                rollback: flags.contains("--rollback"),
                force: flags.contains("--force"),
                dry_run: flags.contains("--dry-run"),
                ..RestoreOptions::default()
            },
            point: self.earlier,
            file: None,
            applying: Notify::new(),
            copying: Arc::default(),
        }
    }

    /// Returns the command that restores the backup file of `moment`, on the first machine.
    pub fn file_command(&self, moment: Moment, flags: &str) -> Recover<'_> {
        let mut command = self.command(0, flags);
        command.options.at = None;
        command.file = Some(moment.file());
        command
    }

    /// Asserts that the disks have kept the data of the later moment during a hold, by a rollback
    /// to its backup file, which cannot bring any data back.
    pub async fn return_to_later_file(&self) {
        // The result does not matter, as long as this deletes nothing.
        self.site.run(0, "kvfs gc --apply").await;
        let command = self.file_command(Moment::Later, "--rollback");
        command.expect(Outcome::Restored).await;
        self.assert_at(Moment::Later, self.site.running()).await;
    }

    /// Waits until these servers serve, and asserts that each has the objects of `moment`.
    pub async fn assert_at(&self, moment: Moment, servers: impl IntoIterator<Item = usize>) {
        for server in servers {
            self.site.clients[server].until_serving().await.unwrap();
            for key in 0..=5 {
                let found = get(&self.site, server, key).await.unwrap();
                assert!(
                    found == moment.content(key),
                    "object {key} on server {server} is not that of the moment {moment:?}"
                );
            }
        }
    }

    pub async fn is_on_hold(&self) -> bool {
        let status = self.site.status(0).await.unwrap();
        status.hold_deletes.is_some()
    }

    pub async fn hold(&self) -> Option<HoldCause> {
        let status = self.site.status(0).await.unwrap();
        status.hold().map(|hold| hold.cause)
    }

    /// Returns whether replication, notifications and lifecycle rules are paused.
    pub async fn is_paused(&self) -> bool {
        let status = self.site.status(0).await.unwrap();
        let mut codes = status.warnings.iter().map(|warning| warning.code);
        codes.any(|code| code == WarningCode::RulesPaused)
    }

    /// Asserts that the store lists [`REVOKED_KEY`] as disabled.
    pub async fn assert_key_is_disabled(&self) {
        let keys = self.site.clients[0].admin().fetch(&ACCESS_KEYS).await;
        let key = keys.unwrap().into_iter().find(|key| key.id == REVOKED_KEY);
        assert_eq!(key.map(|key| key.is_enabled), Some(false));
    }
}

impl Recover<'_> {
    pub async fn run(&self) -> Result<Report> {
        if let Some(path) = self.file {
            let file = BackupFile::open(Arc::new(self.far.disk.clone()), path, &()).await?;
            return self.restore(&file).await;
        }
        let copying = self.copying.clone();
        let context = Context {
            disk: Arc::new(SimDisk::new(0)),
            progress: Arc::new(move |text: String| {
                if text.starts_with("listing: the store lacks") {
                    copying.notify_one();
                }
            }),
            ..self.far.context.clone()
        };
        let source = ChosenPoint {
            repository: &Repository::open(context).await?,
            select: &|| Ok(self.point),
        };
        self.restore(&source).await
    }

    async fn restore(&self, source: &dyn RestoreSource) -> Result<Report> {
        let connection = Connection {
            connect: &|| Ok(self.admin.clone()),
            show_progress: &|_| {},
        };
        let review = |_: &Report| {
            self.applying.notify_one();
            anyhow::Ok(())
        };
        let options = self.options.clone();
        let restore = recovery::command::restore(connection, source, &self.secret, options, review);
        Box::pin(restore).await
    }

    /// Runs the command, which must have this outcome and lose no object.
    pub async fn expect(&self, outcome: Outcome) -> Report {
        let restored = Box::pin(self.run()).await.unwrap();
        assert!(
            restored.outcome == outcome && !restored.has_lost_objects,
            "expected {outcome:?}: {restored:?}"
        );
        restored
    }

    /// Does the same as [`Self::expect`], and returns the plan.
    pub async fn plan(&self, outcome: Outcome) -> RestorePlan {
        let plan = self.expect(outcome).await.plan.unwrap();
        plan.restore().unwrap().clone()
    }

    /// Runs the command, and kills it when `event` is notified.
    pub async fn kill_at(&self, event: &Notify) {
        tokio::select! {
            biased;
            () = event.notified() => {}
            ended = Box::pin(self.run()) => panic!("the command has ended too early: {ended:?}"),
        }
    }
}

/// Reads an object. Returns `None` if the server says that there is no such object.
pub async fn get(site: &Site, server: usize, key: u64) -> Result<Option<Vec<u8>>, NativeError> {
    let key = key.to_string();
    let sent = site.clients[server].send(Method::GET, key.as_bytes(), "".into());
    match sent.await {
        Ok(bytes) => Ok(Some(bytes.to_vec())),
        Err(error) if error.to_string().contains("NoSuchKey") => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the moment to which a server's response for one of the [`CHANGED_KEYS`] belongs, or
/// `None` if the server does not serve. Panics if the response belongs to neither moment.
pub async fn observe(site: &Site, server: usize, key: u64) -> Option<Moment> {
    let response = tokio::time::timeout(2 * SECOND, get(site, server, key)).await;
    let found = match response.ok()? {
        Ok(found) => found,
        Err(NativeError::Refused {
            status, message, ..
        }) if !status.is_server_error() => panic!("server {server} has refused a read: {message}"),
        Err(_) => return None,
    };
    let mut moments = [Moment::Earlier, Moment::Later].into_iter();
    let moment = moments.find(|moment| moment.content(key) == found);
    assert!(
        moment.is_some(),
        "object {key} on server {server} belongs to neither moment"
    );
    moment
}

pub fn kind_of(error: &anyhow::Error) -> Option<AdminErrorKind> {
    error.downcast_ref::<AdminError>().map(AdminError::kind)
}

/// Returns the generation of a server's own metadata, if it has any. Each restore begins a new one.
pub fn generation(site: &Site, server: usize) -> Option<u64> {
    let group = site.cluster.handle(Server(server))?.group()?;
    let cluster = meta::query::cluster(&group.stale_read().unwrap()).unwrap();
    cluster.map(|cluster| cluster.generation)
}

/// Leads from the earlier moment to the later one.
async fn change_objects(site: &Site) {
    delete(site, 0).await;
    let overwritten = Moment::Later.content(1).unwrap();
    let sent = site.clients[0].send(Method::PUT, b"1", overwritten.into());
    sent.await.unwrap();
    put(site, 0, 5..6).await;
}

/// Does the work of `kvfs meta backup`, and puts the file on the machine of the backup.
async fn write_file(site: &Site, far: &OtherSite, moment: Moment) {
    let mut stream = site.clients[0].admin().backup().await.unwrap();
    let mut bytes = Vec::new();
    while let Some(block) = stream.next().await.unwrap() {
        bytes.extend_from_slice(&block);
    }
    platform::disk::replace(&far.disk, moment.file(), &bytes).unwrap();
}
