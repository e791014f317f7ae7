//! Checks an invariant right before data is deleted or replaced.
//!
//! A test must fail when an invariant is violated. A released server must not panic, because one
//! bad row would then end every leader in turn. It keeps the data instead, and logs an error.

/// Returns whether an invariant holds. If it does not, the caller must skip its deletion.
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
        if !holds {
            ::tracing::error!(
                invariant = %format_args!($($message)+),
                "an internal check has failed, so the data is kept; please report this bug"
            );
        }
        holds
    }};
}
