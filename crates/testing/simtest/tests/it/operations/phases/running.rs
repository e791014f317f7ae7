//! Power failures during `kvfs cluster recover`. Each of them also kills the command.

use std::path::Path;
use std::sync::Arc;

use platform::Disk;
use platform::sync::Mutex;
use recovery::Phase::{Committed, Filling, Held, Planned, Promised, Staged};
use recovery::command::Outcome;
use sim::power::Power;
use sim::random::Random;

use super::*;
use crate::support::{MS, seeds};

const SCENARIOS: [Scenario; 5] = [
    Scenario::Disks,
    Scenario::Survivor,
    Scenario::Rollback,
    Scenario::NewMachines,
    Scenario::File,
];

/// The reason for the command, which decides its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    /// All servers have lost their data directories.
    Disks,
    /// All servers but the last have lost their data directories.
    Survivor,
    /// The operator wants the earlier restore point back, and the disks lack some of its data.
    Rollback,
    /// All machines are lost, and the operator restores the earlier point.
    NewMachines,
    /// The operator wants the earlier backup file back.
    File,
}

/// A planned power failure.
#[derive(Clone, Copy, Debug)]
struct Crash {
    phase: Phase,
    /// The power fails at this change of a disk, counted from the beginning of the phase. With 0,
    /// it fails at once.
    change: u64,
    /// Whether all machines lose their power, or only the host of the job.
    hits_all: bool,
}

/// What the log has shown before the power failure.
#[derive(Clone, Copy, Default)]
struct Seen {
    host: Option<usize>,
    phase: Option<Phase>,
    /// Whether the first job that was staged had the source of the scenario.
    has_source: Option<bool>,
    has_crashed: bool,
}

#[test]
fn recovery_from_the_disks_survives_a_crash_in_each_phase() {
    crash_in_each_phase(Scenario::Disks);
}

#[test]
fn recovery_from_a_survivor_survives_a_crash_in_each_phase() {
    crash_in_each_phase(Scenario::Survivor);
}

#[test]
fn rollback_to_a_restore_point_survives_a_crash_in_each_phase() {
    crash_in_each_phase(Scenario::Rollback);
}

#[test]
fn restore_on_new_machines_survives_a_crash_in_each_phase() {
    crash_in_each_phase(Scenario::NewMachines);
}

#[test]
fn rollback_to_a_file_survives_a_crash_in_each_phase() {
    crash_in_each_phase(Scenario::File);
}

#[test]
fn servers_that_have_promised_survive_a_crash_just_before_or_after_the_commit() {
    for (phase, hits_all) in [(Promised, false), (Committed, true)] {
        crash_in(THREE, Scenario::File, phase, hits_all);
    }
}

#[test]
#[ignore = "soak test"]
fn three_servers_survive_a_crash_of_each_source_in_each_phase_soak() {
    for scenario in SCENARIOS {
        for phase in scenario.phases() {
            for hits_all in [false, true] {
                crash_in(THREE, scenario, *phase, hits_all);
            }
        }
    }
}

#[test]
#[ignore = "soak test"]
fn each_source_survives_a_crash_at_random_writes_soak() {
    for seed in seeds(100) {
        let mut random = Random::new(seed);
        let scenario = SCENARIOS[seed as usize % SCENARIOS.len()];
        let changes = *random.pick(&[8, 30, 120]);
        let crash = Crash {
            phase: *random.pick(scenario.phases()),
            change: random.below(changes),
            hits_all: random.chance(500),
        };
        let is_alone = scenario != Scenario::Survivor && random.chance(250);
        let shape = if is_alone { Shape::of(&[2]) } else { THREE };
        on_one_thread(Box::pin(run(seed, shape, scenario, crash)));
    }
}

#[test]
fn resume_survives_a_crash_at_each_write() {
    on_one_thread(async {
        let store = Box::pin(BackedUp::with_files(1, ONE)).await;
        let site = &store.site;
        run_command(&store, Scenario::Rollback).await;
        site.cluster.stop(Server(0)).await;
        let image = site.files(0).image();

        let mut has_crashed_between_its_steps = false;
        for change in 1.. {
            site.restore(0, &image);
            site.switch_on(0);
            site.clients[0].until_serving().await.unwrap();
            site.cluster.power().cut_at_change(&[Server(0)], change);
            let output = site.run(0, RESUME).await;
            if !site.files(0).is_down() {
                assert_eq!(output.code, 0, "{output:?}");
                break;
            }

            site.switch_on(0);
            store.assert_at(Moment::Earlier, [0]).await;
            has_crashed_between_its_steps |= store.is_on_hold().await && !store.is_paused().await;
            expect(site, 0, RESUME, 0, "").await;
            assert_done(&store, Moment::Earlier).await;
        }
        assert!(has_crashed_between_its_steps);
    })
}

#[test]
fn rollback_to_a_file_can_be_finished_without_that_file() {
    on_one_thread(async {
        let store = Box::pin(prepare(1, ONE, Scenario::File)).await;
        let site = &store.site;
        let crash = Crash {
            phase: Committed,
            change: 0,
            hits_all: true,
        };
        let listening = plan_crash(site, Scenario::File, crash, Arc::default());
        tokio::select! {
            biased;
            () = until_power_fails(site) => drop(listening),
            ended = Box::pin(try_command(&store, Scenario::File)) => panic!("no crash: {ended:?}"),
        }
        site.switch_on(0);
        pass(15 * SECOND).await;

        let warning = until_warning(site, 0, WarningCode::DataRestoreNeeded).await;
        assert!(
            warning.text.contains("`kvfs cluster recover`"),
            "{warning:?}"
        );
        expect(site, 0, RECOVER, 0, "finish the rollback to a backup file").await;
        store.assert_at(Moment::Earlier, [0]).await;
        assert!(store.is_paused().await);
        let moment = Box::pin(end_restore(&store, Scenario::File, Committed)).await;
        assert_done(&store, moment).await;
    })
}

#[test]
fn server_restarts_if_its_commit_fails_after_the_rename() {
    on_one_thread(async {
        let store = Box::pin(prepare(1, Shape::of(&[2]), Scenario::Disks)).await;
        let site = &store.site;
        let files = site.files(0).clone();
        let listening = listen(move |line| {
            // The commit follows this line. Its second sync is the one after the rename.
            if line.0["message"].starts_with("this server restarts") {
                files.fail_sync(2);
            }
        });
        let process = site.cluster.power().process(Server(0));
        let output = site.run(0, RECOVER).await;
        drop(listening);
        let is_uncertain = output.error.contains("may not have been installed");
        assert!(
            is_uncertain && output.error.contains("meta.next"),
            "{output:?}"
        );

        pass(15 * SECOND).await;
        assert!(process.is_over(), "the server has not restarted");
        expect(site, 0, RECOVER, 0, "").await;
        site.clients[0].until_serving().await.unwrap();
        put(site, 0, 10..11).await;

        site.restart(0).await;
        assert_done(&store, Moment::Later).await;
        read(site, 0, 10..11).await;
    })
}

impl Scenario {
    fn source(self) -> Source {
        match self {
            Self::Disks => Source::Disks,
            Self::Survivor => Source::Survivor,
            Self::Rollback | Self::NewMachines => Source::RestorePoint,
            Self::File => Source::File,
        }
    }

    fn phases(self) -> &'static [Phase] {
        if self.source().is_restore() {
            &[Planned, Staged, Promised, Committed, Filling, Held]
        } else {
            &[Planned, Staged, Committed, Held]
        }
    }
}

/// Uses as few servers as possible, because three take ten times the processor time of one.
fn crash_in_each_phase(scenario: Scenario) {
    let shape = match scenario {
        Scenario::Survivor => Shape::of(&[1, 1]),
        _ => ONE,
    };
    for (nth, phase) in scenario.phases().iter().enumerate() {
        crash_in(shape, scenario, *phase, nth % 2 == 0);
    }
}

/// Cuts the power of the host when it enters `phase`, or that of all machines a little later.
fn crash_in(shape: Shape, scenario: Scenario, phase: Phase, hits_all: bool) {
    let crash = Crash {
        phase,
        change: if hits_all { 2 } else { 0 },
        hits_all,
    };
    let hit = on_one_thread(Box::pin(run(1, shape, scenario, crash)));
    assert_eq!(hit, phase, "the crash has missed its phase");
}

/// Crashes a command, repeats it, and checks the store. Returns the phase that the crash has hit.
async fn run(seed: u64, shape: Shape, scenario: Scenario, crash: Crash) -> Phase {
    println!(
        "seed {seed}, disks {:?}: {scenario:?}, {crash:?}",
        shape.disks
    );
    let store = Box::pin(prepare(seed, shape, scenario)).await;
    let (site, moment) = (&store.site, moment_of(scenario.source()));
    let seen = Arc::new(Mutex::new(Seen::default()));
    let _listening = plan_crash(site, scenario, crash, seen.clone());
    tokio::select! {
        biased;
        () = until_power_fails(site) => {}
        () = Box::pin(follow_procedure(&store, scenario)) => site.cluster.power_cut(),
    }
    seen.lock().has_crashed = true;
    let hit = seen.lock().phase.unwrap();
    site.cluster.power().disarm();
    pass(SECOND).await;
    let down = site.cluster.down();
    let machines = site.machines.keys().copied();
    let stopped = machines.filter(|nth| down.contains(&Server(*nth)));
    stopped.for_each(|nth| site.switch_on(nth));
    pass(15 * SECOND).await;

    // A store on hold serves clients, and the repeated command must keep their writes.
    if hit >= Held {
        site.clients[0].until_serving().await.unwrap();
        put(site, 0, 10..11).await;
    }
    Box::pin(run_command(&store, scenario)).await;
    assert_eq!(seen.lock().has_source, Some(true));
    store.assert_at(moment, site.machines.keys().copied()).await;
    if hit >= Held {
        read(site, 0, 10..11).await;
    }

    let moment = if scenario.source().is_restore() {
        Box::pin(end_restore(&store, scenario, hit)).await
    } else {
        moment
    };
    assert_done(&store, moment).await;
    hit
}

/// Returns a store that needs the command.
async fn prepare(seed: u64, shape: Shape, scenario: Scenario) -> BackedUp {
    let store = Box::pin(BackedUp::with_files(seed, shape)).await;
    let site = &store.site;
    match scenario {
        Scenario::Disks => lose_data_dirs(site).await,
        Scenario::Survivor => {
            let survivor = site.machines.len() - 1;
            let followers = |status: &ClusterStatus| with_role(status, ServerRole::Voter).len();
            if survivor == 2 {
                until(site, 0, |status| followers(status) == 2).await;
            }
            for nth in 0..survivor {
                site.take_away(nth, SERVER_DIR.as_ref());
            }
        }
        Scenario::Rollback => expect(site, 0, "kvfs gc --apply", 0, "").await,
        Scenario::NewMachines => store.replace_machines().await,
        Scenario::File => {}
    }
    if !scenario.source().is_restore() {
        site.switch_all_on();
        pass(15 * SECOND).await;
    }
    store
}

/// Lets the power fail when the log shows the phase of `crash`, while the result exists.
fn plan_crash(
    site: &Site,
    scenario: Scenario,
    crash: Crash,
    seen: Arc<Mutex<Seen>>,
) -> impl Drop + use<> {
    let power = site.cluster.power().clone();
    let servers = site.machines.len();
    listen(move |line| {
        // A job logs no line when it begins, but it writes its tables before it is staged.
        let is_planned = line.has("step", "writing the metadata");
        let Some(phase) = line.phase().or(is_planned.then_some(Planned)) else {
            return;
        };
        let mut now = *seen.lock();
        if phase == Staged {
            let has_source = line.has("source", scenario.source());
            now.has_source.get_or_insert(has_source);
        }
        now.has_crashed |= (0..servers).any(|nth| power.disk(Server(nth)).is_down());
        if !now.has_crashed {
            let host = *now.host.get_or_insert_with(|| find_host(&power, servers));
            now.phase = Some(phase);
            let victims = (0..servers).filter(|nth| crash.hits_all || *nth == host);
            let victims = Vec::from_iter(victims.map(Server));
            match crash.change {
                _ if phase != crash.phase => {}
                0 => power.cut(&victims),
                change => power.cut_at_change(&victims, change),
            }
        }
        *seen.lock() = now;
    })
}

/// Returns the server that has the files of a job.
fn find_host(power: &Power, servers: usize) -> usize {
    let scratch = Path::new(SERVER_DIR).join("meta.planned");
    let host = (0..servers).find(|nth| power.disk(Server(*nth)).exists(&scratch));
    host.unwrap()
}

async fn until_power_fails(site: &Site) {
    while !site.machines.keys().any(|nth| site.files(*nth).is_down()) {
        pass(MS).await;
    }
}

/// Runs all commands of a scenario. They may fail only after a power failure.
async fn follow_procedure(store: &BackedUp, scenario: Scenario) {
    let site = &store.site;
    let mut result = try_command(store, scenario).await;
    if result.is_ok() && scenario.source().is_restore() {
        let output = site.run(0, RESUME).await;
        result = (output.code == 0).then_some(()).ok_or(output.error);
    }
    if !site.machines.keys().any(|nth| site.files(*nth).is_down()) {
        result.unwrap();
    }
}

async fn run_command(store: &BackedUp, scenario: Scenario) {
    try_command(store, scenario).await.unwrap();
}

/// Runs `kvfs cluster recover` on the first server. Fails unless it ends without any loss.
async fn try_command(store: &BackedUp, scenario: Scenario) -> Result<(), String> {
    let command = match scenario {
        Scenario::Disks | Scenario::Survivor => {
            let output = store.site.run(0, RECOVER).await;
            return (output.code == 0)
                .then_some(())
                .ok_or(format!("{output:?}"));
        }
        Scenario::Rollback => store.command(0, "--rollback"),
        Scenario::NewMachines => store.command(0, ""),
        Scenario::File => store.file_command(Moment::Earlier, "--rollback"),
    };
    let report = Box::pin(command.run()).await;
    let report = report.map_err(|error| format!("{error:#}"))?;
    let is_restored = [Outcome::Restored, Outcome::AlreadyRestored].contains(&report.outcome);
    let is_complete = is_restored && !report.has_lost_objects;
    is_complete.then_some(()).ok_or(format!("{report:?}"))
}

/// Shows that the operator can still choose the later moment, and then resumes the store. Returns
/// the moment at which the store is.
async fn end_restore(store: &BackedUp, scenario: Scenario, hit: Phase) -> Moment {
    if scenario != Scenario::NewMachines {
        store.assert_key_is_disabled().await;
    }
    let mut moment = Moment::Later;
    match store.hold().await {
        // The crash may have hit `kvfs cluster resume` after its last write.
        None if hit >= Held => moment = Moment::Earlier,
        Some(hold) if hold.is_cluster_restore() && scenario == Scenario::NewMachines => {
            let mut command = store.command(0, "--rollback");
            command.options.at = Some(store.later.id());
            command.point = store.later;
            command.expect(Outcome::Restored).await;
        }
        Some(hold) if hold.is_cluster_restore() => store.return_to_later_file().await,
        other => panic!("the restore should have its hold: {other:?}"),
    }
    expect(&store.site, 0, RESUME, 0, "").await;
    moment
}
