//! `kvfs cluster recover --from`, which restores a backup into running servers. This file has the
//! store and the command that its tests share.

mod events;
mod guards;
mod kills;
mod long_waits;
mod secrets;

use std::sync::Arc;

use admin_api::recovery::restore::{RestoreOptions, RestorePlan};
use admin_api::{AdminError, AdminErrorKind};
use anyhow::Result;
use bootstrap::Secret;
use client::{HttpAdmin, NativeError};
use offsite::{ChosenPoint, Context, FileName, Repository};
use recovery::command::{Connection, Outcome, Report};
use simio::sim_disk::SimDisk;
use tokio::sync::Notify;

use super::*;

/// The objects that differ between the two [`Moment`]s: one was deleted, one was overwritten, and
/// one was added.
const CHANGED_KEYS: [u64; 3] = [0, 1, 5];

/// The two states of the store. Each has a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    Earlier,
    Later,
}

/// A store at the later [`Moment`], and its backup. Only the backup still has the deleted object.
struct BackedUp {
    site: Site,
    far: OtherSite,
    secret: Secret,
    earlier: FileName,
    later: FileName,
}

/// One run of the command. Dropping the future of [`Self::run`] kills it.
struct Recover<'a> {
    far: &'a OtherSite,
    admin: HttpAdmin,
    secret: Secret,
    options: RestoreOptions,
    /// The restore point that `--at` names during this run.
    point: FileName,
    /// Is notified just before the command applies its plan.
    applying: Notify,
    /// Is notified when the servers have switched, just before the command copies the data.
    copying: Arc<Notify>,
}

impl Moment {
    /// Returns the content of one of the objects 0 to 5, if it exists.
    fn content(self, key: u64) -> Option<Vec<u8>> {
        match (self, key) {
            (Self::Earlier, 5) | (Self::Later, 0) => None,
            (Self::Later, 1) => Some(b"overwritten".to_vec()),
            _ => Some(body(key)),
        }
    }
}

impl BackedUp {
    async fn start(seed: u64, shape: Shape) -> Self {
        let site = Site::start(seed, shape).await.unwrap();
        Box::pin(Self::of(site, seed)).await
    }

    /// Fills an empty store, and backs it up.
    async fn of(site: Site, seed: u64) -> Self {
        put(&site, 0, 0..5).await;
        let far = OtherSite::add(&site, seed).await;
        far.run_once().await.unwrap();

        delete(&site, 0).await;
        let overwritten = Moment::Later.content(1).unwrap();
        let sent = site.clients[0].send(Method::PUT, b"1", overwritten.into());
        sent.await.unwrap();
        put(&site, 0, 5..6).await;
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        far.run_once().await.unwrap();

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
    async fn replace_machines(&self) {
        let site = &self.site;
        site.machines.keys().for_each(|nth| site.wipe(*nth));
        for (nth, machine) in &site.machines {
            site.switch_on_with(*nth, machine, |config| config.awaits_restore = true);
        }
        pass(5 * SECOND).await;
    }

    /// Returns the command that restores the earlier point, on the machine `server`.
    fn command(&self, server: usize, flags: &str) -> Recover<'_> {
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
            applying: Notify::new(),
            copying: Arc::default(),
        }
    }

    /// Waits until these servers serve, and asserts that each has the objects of `moment`.
    async fn assert_at(&self, moment: Moment, servers: impl IntoIterator<Item = usize>) {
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

    async fn is_on_hold(&self) -> bool {
        let status = self.site.status(0).await.unwrap();
        status.hold_deletes.is_some()
    }
}

impl Recover<'_> {
    async fn run(&self) -> Result<Report> {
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
        let connection = Connection {
            connect: &|| Ok(self.admin.clone()),
            show_progress: &|_| {},
        };
        let review = |_: &Report| {
            self.applying.notify_one();
            anyhow::Ok(())
        };
        let options = self.options.clone();
        let restore =
            recovery::command::restore(connection, &source, &self.secret, options, review);
        Box::pin(restore).await
    }

    /// Runs the command, which must have this outcome and lose no object.
    async fn expect(&self, outcome: Outcome) -> Report {
        let restored = Box::pin(self.run()).await.unwrap();
        assert!(
            restored.outcome == outcome && !restored.has_lost_objects,
            "expected {outcome:?}: {restored:?}"
        );
        restored
    }

    /// Does the same as [`Self::expect`], and returns the plan.
    async fn plan(&self, outcome: Outcome) -> RestorePlan {
        let plan = self.expect(outcome).await.plan.unwrap();
        plan.restore().unwrap().clone()
    }

    /// Runs the command, and kills it when `event` is notified.
    async fn kill_at(&self, event: &Notify) {
        tokio::select! {
            biased;
            () = event.notified() => {}
            ended = Box::pin(self.run()) => panic!("the command has ended too early: {ended:?}"),
        }
    }
}

/// Reads an object. Returns `None` if the server says that there is no such object.
async fn get(site: &Site, server: usize, key: u64) -> Result<Option<Vec<u8>>, NativeError> {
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
async fn observe(site: &Site, server: usize, key: u64) -> Option<Moment> {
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

fn kind_of(error: &anyhow::Error) -> Option<AdminErrorKind> {
    error.downcast_ref::<AdminError>().map(AdminError::kind)
}
