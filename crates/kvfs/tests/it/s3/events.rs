//! Event notifications, with real receivers and clients.

use anyhow::Result;
use harness::scenario;
use needs::Need;

use crate::scripts::{self, BOTO3};

#[test]
#[ignore = "soak test"]
fn mc_watches_and_mirrors_a_bucket_soak() {
    scenario::run(&[BOTO3, Need::Conda("mc")], events_mc());
}

#[test]
#[ignore = "soak test"]
fn powertools_parse_each_event_soak() {
    scenario::run(&[Need::Python("ensurepip")], events_powertools());
}

#[test]
fn webhooks_handle_redirects_tokens_and_proxies() {
    let needs = [BOTO3, Need::Program("openssl")];
    scenario::run(&needs, scripts::python("webhooks.py"));
}

#[test]
fn admin_events_and_key_use_are_reported() {
    scenario::run(&[BOTO3], scripts::python("reports.py"));
}

/// Follows a bucket with MinIO's client. Installs it from conda-forge, unless it is in `PATH`.
async fn events_mc() -> Result<()> {
    if Need::Program("mc").missing().is_none() {
        return scripts::python("events_mc.py").await;
    }
    let tools = tempfile::tempdir()?;
    let prefix = scripts::from_conda(tools.path(), &["minio-client"]).await?;
    scripts::python(&format!("events_mc.py {}/bin", prefix.display())).await
}

/// Parses events with AWS's library for Lambda functions.
async fn events_powertools() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python =
        scripts::python_with(home.path(), &["boto3", "aws-lambda-powertools[parser]"]).await?;
    scripts::run(&python, "events_powertools.py", home.path(), &[]).await
}
