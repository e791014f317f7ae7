//! Coordinators that lose their disks: one of three, and two of three.

use std::path::Path;
use std::time::Duration;

use admin_api::endpoints::{CHANGE_MEMBERS, STATUS};
use admin_api::status::CoordChange;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use harness::report::number;
use harness::{
    Role, RoleCluster, Scale, Stopwatch, USUAL, eventually, eventually_within, scenario,
};
use http::HeaderMap;

const BUCKET: &str = "lost";

/// Time limit for writing a million objects, or for a coordinator to receive them.
const LONG: Duration = Duration::from_secs(1_200);

#[test]
#[ignore = "soak test"]
fn coordinators_recover_from_lost_disks_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// One of three coordinators loses its disk. It is replaced with a new id while writes continue.
pub async fn one(group: &mut RoleCluster, begin: u64) -> Result<()> {
    let leader = group.until_led().await?;
    let lost = (leader + 1) % group.coords.len();
    let address = group.coord_addrs[lost].clone();
    let old = number_of(group, &address).await?;
    group.kill_coord(lost).await?;
    std::fs::remove_dir_all(group.dir.join(format!("coord{lost}")))?;
    let newcomer = group.spawn_coord(lost)?;
    group
        .until_waiting(lost, "lost its disk")
        .await
        .context("a wiped coordinator says what it is")?;
    let begun = Stopwatch::start();
    let (leader_dir, own_dir) = (
        group.dir.join(format!("coord{leader}")),
        group.dir.join(format!("coord{lost}")),
    );
    let leader_before = bytes_in(&leader_dir)?;
    let admin = group.admin();
    let members = admin
        .send(
            &CHANGE_MEMBERS,
            &CoordChange::Add {
                addr: address.clone(),
            },
        )
        .await?;
    let new = members
        .iter()
        .find(|member| member.addr == address && member.node != old);
    let new = new.context("the newcomer is listed")?.node;
    ensure!(new != old, "the lost number was given out again");
    let next = std::cell::Cell::new(begin);
    eventually_within(LONG, "it catches up", || async {
        put(group, next.get()).await?;
        next.set(next.get() + 1);
        let members = admin.coordinators().await?;
        let lag = members
            .iter()
            .find(|member| member.node == new)
            .and_then(|member| member.lag);
        ensure!(
            lag.is_some_and(|lag| lag < 1_000),
            "it lacks {lag:?} entries"
        );
        Ok(())
    })
    .await?;
    let written = next.get();

    number(
        "a wiped coordinator caught up after",
        format!(
            "{:.1?}, {} writes meanwhile",
            begun.elapsed(),
            written - begin
        ),
    );
    let (leader_after, own) = (bytes_in(&leader_dir)?, bytes_in(&own_dir)?);
    let told = std::fs::read_to_string(group.dir.join(format!("coord{leader}.log")))?;
    let sent = told
        .lines()
        .rfind(|line| line.contains("snapshot sent"))
        .context("no snapshot was sent to the newcomer")?;
    number(
        "the snapshot that it was sent",
        sent.rsplit_once("snapshot sent")
            .map_or(sent, |(_, what)| what.trim()),
    );
    number("the newcomer's files after that", mib(own));
    number(
        "the leader's files before and after",
        format!("{}, {}", mib(leader_before), mib(leader_after)),
    );
    let members = admin
        .send(&CHANGE_MEMBERS, &CoordChange::Replace { old, new })
        .await?;
    ensure!(
        members.iter().filter(|member| member.voter).count() == 3,
        "three vote: {members:?}"
    );
    ensure!(
        members.iter().all(|member| member.node != old),
        "the lost one is gone: {members:?}"
    );
    group.coords[lost] = Some(newcomer);
    // The new member votes: with the other follower stopped, it and the leader are a majority.
    let leader = group.until_led().await?;
    let third = (0..3)
        .find(|nth| *nth != leader && *nth != lost)
        .context("a third coordinator")?;
    group.kill_coord(third).await?;
    put(group, written)
        .await
        .context("with the newcomer's vote")?;
    group.restart_coord(third).await?;
    for nth in begin..=written {
        get(group, nth).await?;
    }
    Ok(())
}

/// Two of three coordinators lose their disks and start empty. They must not form a second group,
/// they must report the problem clearly, and the third coordinator must keep its data.
pub async fn two(group: &mut RoleCluster) -> Result<()> {
    put(group, 1_000_000).await?;
    // A change that only the two lost coordinators have would be lost. So wait until the survivor
    // has all changes.
    eventually("no coordinator lags", || async {
        let members = group.admin().coordinators().await?;
        ensure!(
            members.iter().all(|member| member.lag == Some(0)),
            "{members:?}"
        );
        Ok(())
    })
    .await?;

    let lost = [0, 1];
    for nth in lost {
        group.kill_coord(nth).await?;
        std::fs::remove_dir_all(group.dir.join(format!("coord{nth}")))?;
    }

    let mut pristine = Vec::new();
    for nth in lost {
        pristine.push(group.spawn_coord(nth)?);
    }
    for nth in lost {
        group
            .until_waiting(nth, "no second group is initialized")
            .await?;
    }

    for nth in lost {
        ensure!(
            group.leads(nth).await == Some(false),
            "a pristine coordinator leads"
        );
    }

    ensure!(
        group.admin().fetch(&STATUS).await.is_err(),
        "one of three responds as if it were a majority"
    );
    number(
        "two of three wiped",
        "no second group; they say who holds the first",
    );
    drop(pristine);
    recover(group)
        .await
        .context("recovering by the documented way")
}

/// Follows the procedure that `kvfs coord members recover --help` describes.
async fn recover(group: &mut RoleCluster) -> Result<()> {
    let survivor = 2;
    let address = group.coord_addrs[survivor].clone();
    group.kill_coord(survivor).await?;
    let dir = format!("coord{survivor}");
    let refused = group
        .kvfs(&[
            "coord",
            "members",
            "recover",
            "--data-dir",
            &dir,
            "--self-url",
            &address,
        ])
        .await;
    ensure!(
        refused.is_err_and(|error| error.to_string().contains("--accept-loss")),
        "it does not name its price"
    );
    let begun = Stopwatch::start();
    let accepted = [
        "coord",
        "members",
        "recover",
        "--data-dir",
        &dir,
        "--self-url",
        &address,
        "--accept-loss",
    ];
    group.kvfs(&accepted).await?;
    group.restart_coord(survivor).await?;
    get(group, 1_000_000)
        .await
        .context("what the survivor had")?;
    for nth in [0, 1] {
        std::fs::remove_dir_all(group.dir.join(format!("coord{nth}")))?;
        let newcomer = group.spawn_coord(nth)?;
        group
            .until_waiting(nth, "no second group is initialized")
            .await?;
        let (coords, own) = (address.clone(), group.coord_addrs[nth].clone());
        group
            .kvfs(&[
                "coord",
                "members",
                "add",
                &own,
                "--promote",
                "--coord",
                &coords,
            ])
            .await?;
        group.coords[nth] = Some(newcomer);
    }

    // The gateways' leases, their permissions to commit changes, date from before the recovery. The
    // gateways notice that at their next renewal.
    eventually("a put succeeds", || put(group, 1_000_001)).await?;

    let voters = group
        .admin()
        .coordinators()
        .await?
        .iter()
        .filter(|member| member.voter)
        .count();
    ensure!(voters == 3, "{voters} voters after the recovery");
    let held = group.admin().fetch(&STATUS).await?.hold_deletes;
    ensure!(held.is_some(), "deletes are not on hold after a recovery");
    group
        .kvfs(&["meta", "release-hold", "--coord", &address])
        .await
        .context("releasing the hold")?;
    let held = group.admin().fetch(&STATUS).await?.hold_deletes;
    ensure!(held.is_none(), "the hold was released, and yet: {held:?}");
    group.kill_coord(survivor).await?;
    put(group, 1_000_002)
        .await
        .context("without the survivor")?;
    get(group, 1_000_000).await?;
    number(
        "recovered from one survivor to three voters in",
        format!("{:.1?}", begun.elapsed()),
    );
    Ok(())
}

async fn run(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    // The log is kept for such a short time that a new member needs a snapshot.
    let short = [
        ("COORD_LOG_KEEP", "5s"),
        ("KVFS_LOG", "warn,consensus=info"),
    ];
    let builder = RoleCluster::of(USUAL).variables(Role::Coord, &short);
    let mut group = builder.start(home.path()).await?;
    fill(&group, scale).await.context("filling")?;
    one(&mut group, if scale.is_small() { 50 } else { 2_000 })
        .await
        .context("one of three")?;
    two(&mut group).await.context("two of three")
}

/// Writes enough objects for a large snapshot, and waits until the log no longer has its first
/// entries.
async fn fill(group: &RoleCluster, scale: Scale) -> Result<()> {
    let (objects, chunks, at_once) = if scale.is_small() {
        ("2000", "50", "32")
    } else {
        ("1000000", "10000", "256")
    };

    let (begun, coords) = (Stopwatch::start(), group.coords_list());
    let wanted = [
        "bench",
        "meta",
        "--objects",
        objects,
        "--concurrency",
        at_once,
        "--chunks",
        chunks,
    ];
    let endpoint = &group.edges[0].address;
    group
        .kvfs_within(
            &[&wanted[..], &["--coord", &coords, "--endpoint", endpoint]].concat(),
            LONG,
        )
        .await?;
    number(
        "filled",
        format!("{objects} objects in {:.1?}", begun.elapsed()),
    );
    // The log is purged after further entries, so some are written.
    eventually_within(LONG, "the log is purged", || async {
        for _ in 0..100 {
            put(group, 0).await?;
        }
        ensure!(
            group.admin().fetch(&STATUS).await?.consensus.purged > 0,
            "not yet"
        );
        Ok(())
    })
    .await
}

/// Returns the total size of the files below `dir`.
fn bytes_in(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        // A file may go while its directory is read.
        let Ok(meta) = entry.metadata() else { continue };
        bytes += if meta.is_dir() {
            bytes_in(&entry.path())?
        } else {
            meta.len()
        };
    }
    Ok(bytes)
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

async fn number_of(group: &RoleCluster, address: &str) -> Result<u64> {
    let members = group.admin().coordinators().await?;
    let member = members.iter().find(|member| member.addr == address);
    Ok(member
        .with_context(|| format!("{address} is no member"))?
        .node)
}

async fn put(group: &RoleCluster, nth: u64) -> Result<()> {
    let bytes = Bytes::from(format!("object {nth}"));
    let body = futures_util::stream::iter([Ok::<_, std::io::Error>(bytes.clone())]);
    let native = &group.natives[nth as usize % group.natives.len()];
    let key = format!("{nth:07}");
    let put = native.put(
        BUCKET,
        key.as_bytes(),
        Some(bytes.len() as u64),
        HeaderMap::new(),
        body,
    );
    put.await
        .map(drop)
        .with_context(|| format!("putting object {nth}"))
}

async fn get(group: &RoleCluster, nth: u64) -> Result<()> {
    let native = &group.natives[nth as usize % group.natives.len()];
    let mut download = native
        .get(BUCKET, format!("{nth:07}").as_bytes(), HeaderMap::new())
        .await?;
    let mut bytes = Vec::new();
    while let Some(piece) = download.next().await? {
        bytes.extend_from_slice(&piece);
    }
    if bytes == format!("object {nth}").as_bytes() {
        Ok(())
    } else {
        bail!("object {nth} is another one")
    }
}
