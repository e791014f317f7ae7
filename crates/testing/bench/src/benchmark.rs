//! A named measurement with goals.

use anyhow::Result;
use harness::report::with_goals;
use needs::Need;

/// An entry in the list of benchmarks.
pub struct Benchmark {
    /// The name on the command line, such as `speed::small`.
    pub name: &'static str,
    description: &'static str,
    measure: fn() -> Result<()>,
    needs: &'static [Need],
}

impl Benchmark {
    /// Returns a benchmark without requirements.
    pub fn new(name: &'static str, description: &'static str, measure: fn() -> Result<()>) -> Self {
        Self {
            name,
            description,
            measure,
            needs: &[],
        }
    }

    /// Sets the requirements, without which the benchmark is skipped.
    pub fn needs(self, needs: &'static [Need]) -> Self {
        Self { needs, ..self }
    }

    /// Prints the measurements, and fails if a goal is missed.
    pub fn run(&self) -> Result<()> {
        println!("   {}", self.description);
        if !needs::skip_if_missing(self.name, self.needs)? {
            with_goals(true, self.measure)?;
        }
        Ok(())
    }
}
