//! Checks an invariant right before data is deleted or replaced.
//!
//! A test must fail when an invariant is violated. A released server must not panic, because one
//! bad row would then end every leader in turn. It keeps the data instead, and logs an error.

use std::sync::atomic::{AtomicU64, Ordering};

/// Number of violations of one invariant that are all logged.
const ALWAYS_LOGGED: u64 = 16;

/// The error of a violated invariant. Its text states the invariant.
#[derive(Debug, thiserror::Error)]
#[error("an internal check has failed, so the data is kept; please report this bug: {0}")]
pub struct Violation(pub String);

/// Counts a violation, and returns the count if this violation should be logged. Each pass of a
/// background task meets a bad row again, so only the first violations are logged, and then those
/// whose count is a power of two.
pub fn count_for_log(violations: &AtomicU64) -> Option<u64> {
    let count = violations.fetch_add(1, Ordering::Relaxed) + 1;
    (count <= ALWAYS_LOGGED || count.is_power_of_two()).then_some(count)
}

/// Returns a [`Violation`] if an invariant does not hold. The caller must then skip its deletion.
///
/// The arguments are those of `debug_assert!`, and the message states the invariant. A violation
/// panics in a build with debug assertions, and is logged as an error in any other build. The
/// calling crate must depend on `tracing`.
///
/// The condition must be true in every legal state, also after a crash, a race or damage to a disk.
/// Anything else needs an ordinary check.
#[macro_export]
macro_rules! invariant {
    ($condition:expr, $($message:tt)+) => {{
        let holds: bool = $condition;
        debug_assert!(holds, $($message)+);
        if holds {
            Ok(())
        } else {
            static VIOLATIONS: ::std::sync::atomic::AtomicU64 =
                ::std::sync::atomic::AtomicU64::new(0);
            let violation = $crate::invariant::Violation(format!($($message)+));
            if let Some(count) = $crate::invariant::count_for_log(&VIOLATIONS) {
                ::tracing::error!(count, "{violation}");
            }
            Err(violation)
        }
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_violations_do_not_flood_the_log() {
        let violations = AtomicU64::new(0);
        let logged = Vec::from_iter((0..200).filter_map(|_| count_for_log(&violations)));
        assert_eq!(logged, Vec::from_iter((1..=16).chain([32, 64, 128])));
    }
}
