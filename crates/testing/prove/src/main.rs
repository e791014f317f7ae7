//! Runs sections and prints their numbers: `prove test|long [SUITE [SECTION…]]`.

use std::process::ExitCode;

use anyhow::bail;
use prove::section::Tier;

fn main() -> ExitCode {
    prove::main_with(|words| match words {
        ["test", selection @ ..] => prove::run(prove::sections()?, Tier::Test, selection),
        ["long", selection @ ..] => prove::run(prove::sections()?, Tier::Long, selection),
        // Test runners do not show why a test is skipped.
        ["skipped"] => {
            for (suite, section) in prove::sections()? {
                if section.tiers.contains(&Tier::Test)
                    && let Some(why) = section.missing()
                {
                    println!("skipped: {suite}::{}: {why}", section.name);
                }
            }
            Ok(ExitCode::SUCCESS)
        }
        _ => bail!("usage: prove test|long [SUITE [SECTION…]]"),
    })
}
