//! A section is one scenario. It belongs to one or more of the three tiers of checks.
//!
//! | Tier | Form | Fails if |
//! |---|---|---|
//! | tests | short | an assertion fails |
//! | long forms | long | an assertion fails |
//! | benchmarks | long | an assertion fails, or a [`goal`](crate::report::goal) is missed |

use anyhow::Result;
use needs::Need;

/// A tier of checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// `cargo xtask test`.
    Test,
    /// `cargo xtask prove`.
    Long,
    /// `cargo xtask bench`.
    Bench,
}

/// Runs a scenario: its short form if the argument is `true`.
pub trait Work: Fn(bool) -> Result<()> + Send + 'static {}

impl<F: Fn(bool) -> Result<()> + Send + 'static> Work for F {}

/// A scenario with its requirements.
pub struct Section {
    /// The name on the command line.
    pub name: String,
    /// Describes the scenario in a few words.
    pub what: &'static str,
    /// The tiers that run it.
    pub tiers: Vec<Tier>,
    /// The scenario.
    pub work: Box<dyn Work>,
    needs: &'static [Need],
}

impl Section {
    /// Returns a section with a short form for the tests, and a long form.
    pub fn test(name: &str, what: &'static str, work: impl Work) -> Self {
        Self {
            name: name.into(),
            what,
            tiers: vec![Tier::Test, Tier::Long],
            work: Box::new(work),
            needs: &[],
        }
    }

    /// Returns a section that only has a long form.
    pub fn long(name: &str, what: &'static str, work: impl Work) -> Self {
        Self {
            tiers: vec![Tier::Long],
            ..Self::test(name, what, work)
        }
    }

    /// Returns a section that only measures speed.
    pub fn bench(name: &str, what: &'static str, work: impl Work) -> Self {
        Self {
            tiers: vec![Tier::Bench],
            ..Self::test(name, what, work)
        }
    }

    /// Adds the short form of a long section to the tests, if `is_test`.
    pub fn test_if(mut self, is_test: bool) -> Self {
        self.tiers.extend(is_test.then_some(Tier::Test));
        self
    }

    /// Makes the section a benchmark as well.
    pub fn with_goals(mut self) -> Self {
        self.tiers.push(Tier::Bench);
        self
    }

    /// Sets the requirements.
    pub fn needs(self, needs: &'static [Need]) -> Self {
        Self { needs, ..self }
    }

    /// Returns why the section cannot run on this machine, or `None` if it can.
    pub fn missing(&self) -> Option<String> {
        self.needs.iter().find_map(|need| need.missing())
    }
}
