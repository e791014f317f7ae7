//! Tests the watchdog's decisions for given thread states, and that a frozen process really exits.

use std::process::Command;

use super::ThreadState::{Runnable, Sleeps, WaitsForDisk};
use super::*;

fn thread(task: Option<&'static str>, steps: u64) -> Activity {
    Activity {
        directory: Some("thread".into()),
        task,
        steps,
        ..Activity::default()
    }
}

/// Returns the frozen tasks after 100 checks. Both functions receive the number of the check.
fn frozen(threads: fn(u64) -> Vec<Activity>, state: fn(u64) -> ThreadState) -> String {
    let mut delays = Delays::default();
    for look in 0..100 {
        delays.look(threads(look), |_| Some(state(look)));
    }
    delays.stuck_for(FROZEN_AFTER).join(", ")
}

#[test]
fn long_poll_is_judged_by_the_state_of_its_thread() {
    let verdict = |state| frozen(|_| vec![thread(Some("repairs"), 1)], state);
    assert_eq!(verdict(|_| Sleeps), "repairs");
    let spins = |look| Runnable(Duration::from_secs(look));
    assert_eq!(verdict(spins), "repairs");
    let starves = |look| Runnable(Duration::from_secs(look) / 20);
    assert_eq!(verdict(starves), "");
    assert_eq!(verdict(|_| WaitsForDisk), "");
}

#[test]
fn runtime_without_steps_is_frozen() {
    assert_eq!(frozen(|_| vec![thread(None, 1)], |_| Sleeps), TIMERS);
    let slow = |look| vec![thread(Some("repairs"), look / 55)];
    assert_eq!(frozen(slow, |_| Sleeps), "");
}

#[test]
fn wait_for_a_disk_excuses_others_only_while_it_lasts() {
    fn beside_reader(steps: u64) -> Vec<Activity> {
        let reader = Activity {
            thread: 1,
            waits_for_disk: true,
            ..thread(Some("connection"), steps)
        };
        vec![thread(Some("repairs"), 1), reader]
    }
    assert_eq!(frozen(|_| beside_reader(1), |_| Sleeps), "");
    assert_eq!(frozen(beside_reader, |_| Sleeps), "repairs");
}

#[test]
fn own_thread_is_runnable() {
    let state = crate::os::thread_directory().and_then(|own| ThreadState::read(&own));
    let is_runnable = matches!(state, Some(Runnable(_)));
    assert_eq!(is_runnable, !crate::os::IS_PORTABLE, "{state:?}");
}

#[test]
fn deadlock_ends_the_process_and_names_its_task() {
    deadlock_exits_with(75, || ());
}

#[test]
fn freeze_after_a_failed_sync_forbids_a_restart() {
    deadlock_exits_with(74, platform::poison::forbid_restart);
}

/// Runs the current test again in a child process, which calls `before` and then freezes.
fn deadlock_exits_with(code: i32, before: fn()) {
    const CHILD: &str = "WATCHDOG_TEST_CHILD";
    if std::env::var_os(CHILD).is_none() {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", std::thread::current().name().unwrap()])
            .arg("--nocapture")
            .env(CHILD, "1")
            .output()
            .unwrap();
        let log = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{log}");
        let names = |line: &str| line.contains("is frozen") && line.contains("repairs");
        return assert!(log.lines().any(names), "{log}");
    }

    before();
    tracing_subscriber::fmt().init();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let pause = Duration::from_millis(100);
    let _watchdog = Watchdog::start_with_pause(pause, Box::new(|| false)).unwrap();
    let deadlock = runtime.spawn(platform::background::essential("repairs", async {
        let unchecked = parking_lot::Mutex::new(());
        let _first = unchecked.lock();
        drop(unchecked.try_lock_for(Duration::from_secs(120)));
    }));
    runtime.block_on(deadlock).unwrap();
}
