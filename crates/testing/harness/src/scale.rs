//! Lets a test and its soak test share one scenario.

/// The size of a scenario: its rounds, objects and seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// Takes seconds.
    Test,
    /// Takes minutes or more.
    Soak,
}

impl Scale {
    /// Returns `true` in a test, and in a soak test under `cargo xtask soak --small`.
    pub fn is_small(self) -> bool {
        self == Self::Test || std::env::var_os(needs::SMALL_SOAK).is_some()
    }
}
