//! Catches the panics of a simulation, including those in its background tasks, which the runtime
//! would otherwise swallow.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static STORY: RefCell<Story> = const { RefCell::new(Story::None) };
}

/// State of the simulation on this thread, with its first panic.
#[derive(Default)]
enum Story {
    #[default]
    None,
    Running,
    Panicked(String),
}

/// Runs `story` and returns its result, or the first panic on this thread.
pub(crate) fn caught<T>(story: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let others = take_hook();
        set_hook(Box::new(move |info| {
            if !note(info) {
                others(info)
            }
        }));
    });

    STORY.set(Story::Running);
    let ended = catch_unwind(AssertUnwindSafe(story));
    match (STORY.take(), ended) {
        (Story::Panicked(panic), _) => Err(panic),
        (_, Ok(value)) => Ok(value),
        (_, Err(_)) => Err("it panicked without a message".into()),
    }
}

/// Stores the panic if a simulation runs on this thread. Returns whether one runs.
fn note(info: &PanicHookInfo<'_>) -> bool {
    STORY.with_borrow_mut(|story| match story {
        Story::None => false,
        Story::Running => {
            *story = Story::Panicked(info.to_string());
            true
        }
        Story::Panicked(_) => true,
    })
}
