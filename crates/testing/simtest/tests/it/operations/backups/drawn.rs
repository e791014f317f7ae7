//! Each listed restore point restores the objects of its moment, with random servers and disks, and
//! despite faults.

use std::collections::BTreeMap;
use std::sync::Arc;

use fsck::{Nodes, RecordsReader, Verdict};
use sim::random::Random;
use tokio::time::timeout;

use super::*;
use crate::support::{MS, seeds};

const KEYS: u64 = 6;

/// There are few contents, so that chunks are used again after they became garbage.
const CONTENTS: u64 = 9;

/// The content of each key.
type Model = BTreeMap<u64, u64>;

#[test]
fn each_point_restores_to_its_moment() {
    draw(2);
}

#[test]
#[ignore = "soak test"]
fn each_point_restores_to_its_moment_soak() {
    draw(40);
}

fn draw(count: u64) {
    for seed in seeds(count) {
        on_one_thread(Box::pin(run(seed)));
    }
}

async fn run(seed: u64) {
    let random = &mut Random::new(seed);
    let disks = layout(random).leak();
    println!("seed {seed}: disks {disks:?}");
    let site = Site::start(seed, Shape::of(disks)).await.unwrap();
    collect_at_once(&site).await;
    let far = OtherSite::add(&site, seed).await;
    let mut runner = far.runner();
    let mut model = Model::new();
    let mut moments = BTreeMap::new();
    for backup_run in 0..7 {
        change(&site, &mut model, random).await;
        let moment = model.clone();
        let fault = if backup_run % 6 == 0 {
            0
        } else {
            random.below(8)
        };
        let ms = 1 + random.below(120) as u32;
        far.skip_days(random.below(3) as i64);
        if fault == 1 {
            far.disk.crash_at(1 + random.below(25));
        }
        let meanwhile = async {
            disturb(&site, fault).await;
            change(&site, &mut model, random).await;
            site.mounts(0).mend();
            pass(25 * SECOND).await;
        };
        let outcome = match fault {
            2 => timeout(ms * MS, step(&mut runner)).await.ok(),
            _ => Some(far.step_around(&mut runner, meanwhile).await),
        };
        println!("  fault {fault}: {outcome:?}");
        // These backup runs succeed only because the store deletes no chunk that becomes garbage
        // during a run.
        assert!(matches!(outcome, Some(Ok(_))) || (1..=4).contains(&fault));
        if fault == 1 || fault == 2 {
            far.disk.crash();
            far.disk.restart();
            runner = far.runner();
        }
        for (name, point) in far.open().await.points {
            moments
                .entry(name)
                .or_insert((moment.clone(), point.missing_chunks));
        }
    }
    site.cluster.power_cut();

    assert_eq!(far.check().await.problems, [""; 0]);
    for point in far.points().await {
        if let (moment, 0) = &moments[&point] {
            let disks = layout(random);
            println!("  point {} onto {disks:?}", point.number);
            let restored = far.start_restored(seed, point, &disks).await;
            let data_restore = far.restore_data(&restored).await;
            assert!(
                data_restore.missing_units == 0 && data_restore.hold.is_none(),
                "{data_restore:?}"
            );
            compare(&restored, moment).await;
            restored.cluster.power_cut();
        }
    }
}

fn layout(random: &mut Random) -> Vec<usize> {
    let servers = 1 + random.below(3);
    Vec::from_iter((0..servers).map(|_| 1 + random.below(9 / servers) as usize))
}

async fn disturb(site: &Site, fault: u64) {
    let disks: usize = site
        .machines
        .values()
        .map(|machine| machine.disks.len())
        .sum();
    let last = site.machines[&0].disks.last().unwrap();
    match fault {
        3 => {
            let leader = site.running().into_iter().find(|nth| site.leads(*nth));
            site.cluster.kill(Server(leader.unwrap()));
            pass(5 * SECOND).await;
            site.switch_all_on();
            pass(10 * SECOND).await;
        }
        4 if disks > 3 => site.mounts(0).fail(last, MountFault::Full(0)),
        5 if disks >= 3 => {
            // Some clusters refuse these commands, so their results are ignored.
            site.run(0, "kvfs bucket redundancy data --ec 2+1").await;
            site.run(0, "kvfs bucket rewrite data").await;
        }
        // Stripes fall back to copies, and are converted later.
        6 if disks > 3 => site.mounts(0).fail(last, MountFault::Hanging),
        _ => {}
    }
}

fn bytes(number: u64) -> Vec<u8> {
    let mut bytes = content(number, [100, 5000, 70_000][number as usize % 3]);
    if number == 2 {
        // This size gets a stripe by default, and the zeros make some of its shards equal.
        bytes.resize((1 << 20) + 1, 0);
    }
    bytes
}

async fn change(site: &Site, model: &mut Model, random: &mut Random) {
    for _ in 0..5 {
        let key = random.below(KEYS);
        let (method, body) = if random.chance(300) {
            model.remove(&key);
            (Method::DELETE, Vec::new())
        } else {
            model.insert(key, random.below(CONTENTS));
            (Method::PUT, bytes(model[&key]))
        };
        let name = key.to_string();
        let mut attempts = 0..20;
        while let Err(error) = site.clients[0]
            .send(method.clone(), name.as_bytes(), body.clone().into())
            .await
        {
            assert!(attempts.next().is_some(), "{error}");
            site.mounts(0).mend();
            pass(3 * SECOND).await;
        }
    }
}

async fn compare(site: &Site, model: &Model) {
    site.clients[0].until_serving().await.unwrap();
    for key in 0..KEYS {
        let found = site.clients[0]
            .send(Method::GET, key.to_string().as_bytes(), "".into())
            .await;
        match model.get(&key) {
            Some(number) => assert!(found.unwrap() == bytes(*number), "object {key} differs"),
            None => assert!(found.unwrap_err().to_string().contains("NoSuchKey")),
        }
    }

    let is_safe = site.status(0).await.unwrap().data.state == admin_api::repair::DataState::Safe;
    let mut backup = site.clients[0].admin().backup().await.unwrap();
    let mut reader = RecordsReader::default();
    while let Some(bytes) = backup.next().await.unwrap() {
        reader.push(&bytes).unwrap();
    }
    let records = reader.finish().unwrap();
    let mut nodes = Nodes::new();
    for (nth, machine) in &site.machines {
        let files = Arc::new(site.files(*nth).image());
        for disk in &machine.disks {
            let directory = dn::directory::open(files.clone(), &disk.join("kvfs")).unwrap();
            nodes.insert(records.owner(&*directory, "a disk").unwrap(), directory);
        }
    }
    let report = fsck::check(&records, &nodes).unwrap();
    let may_be_reduced = !is_safe || nodes.len() < 3;
    let is_good = report.verdict == Verdict::Complete
        || (may_be_reduced && report.verdict == Verdict::Reduced);
    assert!(is_good, "{:?}", report.problems);
}
