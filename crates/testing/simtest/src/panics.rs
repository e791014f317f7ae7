//! Catches the panics of a simulation, including those in its background tasks, which the runtime
//! would otherwise swallow.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static SCENARIO: RefCell<Scenario> = const { RefCell::new(Scenario::None) };
}

/// State of the simulation on this thread, with its first panic.
#[derive(Default)]
enum Scenario {
    #[default]
    None,
    Running,
    Panicked(String),
}

/// Runs `scenario` and returns its result, or the first panic on this thread.
pub fn caught<T>(scenario: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let others = take_hook();
        set_hook(Box::new(move |info| {
            if !note(info) {
                others(info)
            }
        }));
    });

    SCENARIO.set(Scenario::Running);
    let ended = catch_unwind(AssertUnwindSafe(scenario));
    match (SCENARIO.take(), ended) {
        (Scenario::Panicked(panic), _) => Err(panic),
        (_, Ok(value)) => Ok(value),
        (_, Err(_)) => Err("it panicked without a message".into()),
    }
}

/// Stores the panic if a simulation runs on this thread. Returns whether one runs.
fn note(info: &PanicHookInfo<'_>) -> bool {
    SCENARIO.with_borrow_mut(|scenario| match scenario {
        Scenario::None => false,
        Scenario::Running => {
            *scenario = Scenario::Panicked(info.to_string());
            true
        }
        Scenario::Panicked(_) => true,
    })
}
