//! The first steps of a new user: start a store, and follow the hints in the terminal.

use anyhow::{Context, Result, ensure};
use harness::report::number;
use harness::scenario;
use needs::Need;

use crate::first_steps::sandbox;

#[test]
#[ignore = "soak test"]
fn printed_hints_lead_to_a_stored_file_soak() {
    let needs = [Need::Namespaces, Need::Program("aws")];
    scenario::run(&needs, run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    // The line for S3 is taken from the output, with the command in backquotes behind it.
    let script = r#"
        echo "a file" > file.txt
        begun=$(date +%s%N)
        kvfs up --ready-file ready > terminal &
        until test -f ready; do sleep 0.05; done
        line=$(grep '^S3:' terminal)
        first=$(echo "$line" | sed 's/^S3: *//; s/ *(then .*//')
        second=$(echo "$line" | sed 's/.*`\(.*\)`.*/\1/')
        eval "$first"
        $second
        aws s3 cp --no-progress file.txt s3://photos/
        aws s3 cp --no-progress s3://photos/file.txt copy.txt
        cmp file.txt copy.txt
        if grep -q "$AWS_SECRET_ACCESS_KEY" terminal; then exit 9; fi
        echo "took $(( ($(date +%s%N) - begun) / 1000000 )) ms"
        kill %1
    "#;
    let text = sandbox::must_run(home.path(), script).await?;
    let took = text.lines().find(|line| line.starts_with("took "));
    ensure!(text.contains("make_bucket: photos"), "{text}");
    number(
        "from `kvfs up` to a stored file",
        took.context("no time was printed")?,
    );
    Ok(())
}
