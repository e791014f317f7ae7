//! Reads the numbers of passed, failed and skipped tests from the output of test runners.

use std::ops::Add;

use anyhow::{Result, bail};

/// Numbers of tests, by their result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Passed.
    pub passed: u64,
    /// Failed tests, including those that timed out.
    pub failed: u64,
    /// Tests that need something that this machine lacks.
    pub skipped: u64,
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            passed: self.passed + other.passed,
            failed: self.failed + other.failed,
            skipped: self.skipped + other.skipped,
        }
    }
}

/// Reads the counts from `output` with the function `read`. Returns an error if there is no
/// summary, or if it contradicts the exit code.
pub fn counts(output: &str, success: bool, read: fn(&str) -> Option<Counts>) -> Result<Counts> {
    match read(output) {
        Some(counts) if success == (counts.failed == 0) => Ok(counts),
        Some(counts) if success => bail!("{} tests failed, but the exit code was 0", counts.failed),
        Some(_) => bail!("the run failed, although no test did; see its output"),
        None => bail!("the output contains no summary of the tests"),
    }
}

/// Reads the summary of cargo-nextest, such as `Summary [ 1.2s] 9 tests run: 7 passed (1 slow), 1
/// failed, 1 timed out, 2 skipped`.
pub fn nextest(output: &str) -> Option<Counts> {
    let line = output
        .lines()
        .rev()
        .find(|line| line.trim_start().starts_with("Summary ["))?;
    let (_, outcomes) = line.split_once(" run: ")?;
    let mut counts = Counts::default();
    for outcome in without_remarks(outcomes).split(", ") {
        let (number, word) = outcome.trim().split_once(' ')?;
        let number: u64 = number.parse().ok()?;
        match word.trim() {
            "passed" => counts.passed += number,
            "skipped" => counts.skipped += number,
            _ => counts.failed += number,
        }
    }

    Some(counts)
}

/// Returns the seconds and the name of each test that nextest reports as passed, the slowest first.
pub fn times(output: &str) -> Vec<(f64, String)> {
    let read = |line: &str| {
        let (seconds, name) = line.trim().strip_prefix("PASS [")?.split_once("s]")?;
        Some((
            seconds.trim().parse().ok()?,
            without_remarks(name).trim().into(),
        ))
    };
    let mut times: Vec<(f64, String)> = output.lines().filter_map(read).collect();
    times.sort_by(|a, b| b.0.total_cmp(&a.0));
    times
}

/// Removes what is in parentheses, such as `(1 slow, 2 leaky)`.
fn without_remarks(text: &str) -> String {
    text.split(['(', ')']).step_by(2).collect()
}

/// Reads the summaries of libtest, such as `test result: ok. 5 passed; 0 failed; …`, and adds the
/// numbers of all test binaries.
pub fn libtest(output: &str) -> Option<Counts> {
    let lines = output
        .lines()
        .filter(|line| line.starts_with("test result: "));
    let counts = lines.map(|line| {
        let words: Vec<_> = line
            .split([' ', ';'])
            .filter(|word| !word.is_empty())
            .collect();
        let before = |what| {
            words.windows(2).find(|pair| pair[1] == what)?[0]
                .parse()
                .ok()
        };
        Some(Counts {
            passed: before("passed")?,
            failed: before("failed")?,
            skipped: before("ignored")? + before("filtered").unwrap_or(0),
        })
    });

    counts.flatten().reduce(Add::add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowest_test_comes_first() {
        let output = "  PASS [  9.5s] (1/2) a b\n  SLOW [> 60s] c d\n  PASS [ 61.0s] (2/2) c d\n";
        assert_eq!(times(output), [(61.0, "c d".into()), (9.5, "a b".into())]);
    }

    fn some(passed: u64, failed: u64, skipped: u64) -> Option<Counts> {
        Some(Counts {
            passed,
            failed,
            skipped,
        })
    }

    #[test]
    fn summaries_of_all_runners_are_read() {
        let table = [
            (
                "     Summary [   1.234s] 123 tests run: 123 passed, 0 skipped\n",
                some(123, 0, 0),
            ),
            (
                "Summary [ 60.1s] 9/12 tests run: 6 passed (1 slow, 1 leaky), 2 failed, \
                 1 timed out, 3 skipped\n",
                some(6, 3, 3),
            ),
            ("no summary\n", None),
        ];
        for (output, counts) in table {
            assert_eq!(nextest(output), counts, "{output}");
        }
        let two = "test result: ok. 5 passed; 0 failed; 1 ignored; 0 measured\nnoise\n\
                   test result: FAILED. 1 passed; 2 failed; 0 ignored\n";
        assert_eq!(libtest(two), some(6, 2, 1));
        assert_eq!(libtest("error: could not compile\n"), None);
    }

    #[test]
    fn counts_rejects_contradicting_exit_code() {
        assert!(
            counts(
                "Summary [1s] run: 2 passed, 0 failed, 0 skipped",
                true,
                nextest
            )
            .is_ok()
        );
        assert!(
            counts(
                "Summary [1s] run: 2 passed, 1 failed, 0 skipped",
                false,
                nextest
            )
            .is_ok()
        );
        assert!(
            counts(
                "Summary [1s] run: 2 passed, 0 failed, 0 skipped",
                false,
                nextest
            )
            .is_err()
        );
        assert!(
            counts(
                "Summary [1s] run: 2 passed, 1 failed, 0 skipped",
                true,
                nextest
            )
            .is_err()
        );
        assert!(counts("", true, nextest).is_err());
    }
}
