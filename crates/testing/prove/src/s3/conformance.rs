//! Runs ceph/s3-tests, the tests that other S3 servers use.
//!
//! They are not part of this repository: `S3_TESTS` is the path of a checkout. The *core* tests are
//! those that do not need what only AWS or Ceph has, or accounts. There were 485 at
//! commit 8f0ae7b.

use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::{Context, Result, ensure};
use api::endpoints::PUT_ACCESS_KEY;
use api::keys::NewAccessKey;
use harness::{Cluster, Role};
use tokio::process::Command;

use crate::report::number;

/// Tests with these marks need something that does not belong to S3, or is not supported.
const EXCLUDED: [&str; 15] = [
    "auth_aws2",
    "bucket_logging",
    "bucket_logging_cleanup",
    "cloud_restore",
    "cloud_transition",
    "encryption",
    "fails_on_aws",
    "fails_on_rgw",
    "iam_account",
    "iam_cross_account",
    "iam_role",
    "iam_tenant",
    "iam_user",
    "lifecycle_transition",
    "sse_s3",
];

/// The core tests at commit 8f0ae7b.
const CORE_TESTS: u32 = 485;

/// Further tests, by their names: those of Signature Version 2, and of conditional deletes.
const FURTHER: &str = "aws2 or (test_delete_object and if_match)";
const FURTHER_TESTS: u32 = 39;

/// The tests of encryption. Those with storage classes or transitions need more than that.
const ENCRYPTION: &str = "(encryption or sse_s3 or bucket_encryption) and not lifecycle_transition";
const ENCRYPTION_TESTS: u32 = 146;

/// The tests of users, groups and roles within accounts, in `test_iam.py`.
const IAM_TESTS: u32 = 61;

const OWN_KEYS: &str = "an account creates a key for itself; here, only the operator can";
const USER_IN_ACL: &str = "an ACL names a user by its id; here, ACLs name accounts";
const TENANTS: &str = "needs tenants, which only Ceph has";
const NOT_SENT: &str = "botocore replaces the header that the test changes; fails on Ceph too";
const OTHER_KEY: &str = "expects that a part can name another key, which is ignored";
const MISSING: &str = "expects 204 for If-Match on a missing object; AWS gives 404";

/// The tests that cannot pass, and why. Any other failure fails the section.
#[rustfmt::skip]
const EXPECTED_FAILURES: [(&str, &str); 22] = [
    ("test_account_current_user_access_key_create", OWN_KEYS),
    ("test_account_current_user_access_key_update", OWN_KEYS),
    ("test_account_current_user_access_key_delete", OWN_KEYS),
    ("test_cross_account_bucket_acl_user_policy_grant_user_id", USER_IN_ACL),
    ("test_cross_account_user_policy_bucket_acl_grant_user_id", USER_IN_ACL),
    ("test_account_role_policy_allow_create_bucket", "expects the account's number as an owner's id"),
    ("test_bucket_policy_different_tenant", TENANTS),
    ("test_bucket_policy_tenanted_bucket", TENANTS),
    ("test_get_object_torrent", "expects 404 for a feature that does not exist"),
    ("test_bucket_create_bad_authorization_invalid_aws2", NOT_SENT),
    ("test_bucket_create_bad_date_none_aws2", NOT_SENT),
    ("test_object_create_bad_authorization_incorrect_aws2", NOT_SENT),
    ("test_object_create_bad_authorization_invalid_aws2", NOT_SENT),
    ("test_object_create_bad_date_none_aws2", NOT_SENT),
    ("test_delete_object_current_if_match", MISSING),
    ("test_delete_object_if_match", MISSING),
    ("test_delete_object_version_if_match", MISSING),
    ("test_copy_part_enc", "the four cases with SSE-C expect that a completion needs the key"),
    ("test_multipart_sse_c_get_part", "expects InvalidPart for a request without the key"),
    ("test_sse_kms_multipart_invalid_chunks_1", OTHER_KEY),
    ("test_sse_kms_multipart_invalid_chunks_2", OTHER_KEY),
    ("test_sse_kms_no_key", "expects an error for aws:kms without a key id; AWS uses its default"),
];

/// A day of lifecycle rules. The tests expect ten seconds.
const DAY: &str = "10s";

/// Sections of the configuration, and the users that they are about.
const USERS: [(&str, &str); 6] = [
    ("s3 main", "main"),
    ("s3 alt", "alt"),
    ("s3 tenant", "tenant"),
    ("iam", "iam"),
    ("iam root", "iamroot"),
    ("iam alt root", "iamaltroot"),
];

/// Runs the core tests in the checkout `tests`, against a `kvfs up`.
pub async fn run(tests: &Path) -> Result<()> {
    let requirements = tests.join("requirements.txt");
    ensure!(
        requirements.exists(),
        "{} is no checkout of ceph/s3-tests",
        tests.display()
    );
    let place = tempfile::tempdir()?;
    let tools = place.path().join("python/bin");
    install(&tools, &["-r", &requirements.display().to_string()]).await?;

    let up = Cluster::up()
        .variables(Role::Up, &[("UP_S3_DAY", DAY)])
        .start(place.path())
        .await?;
    let admin = up.admin();
    for (_, user) in USERS {
        let key = NewAccessKey {
            id: user.into(),
            secret: secret(user),
            user: user.into(),
        };
        admin.send(&PUT_ACCESS_KEY, &key).await?;
    }
    for name in ["testkey-1", "testkey-2"] {
        let create = api::kms::KeyChange::Create { name: name.into() };
        admin
            .call(
                &api::endpoints::CHANGE_NAMED_KEYS,
                &Default::default(),
                &create,
            )
            .await?;
    }
    let settings = place.path().join("s3tests.conf");
    std::fs::write(&settings, configuration(&up.edge().address)?)?;

    let marks = EXCLUDED.map(|mark| format!("not {mark}")).join(" and ");
    let pytest = async |files: &[&str], selection: [&str; 2]| {
        let mut pytest = Command::new(tools.join("python"));
        pytest.current_dir(tests).env("S3TEST_CONF", &settings);
        pytest.env("AWS_EC2_METADATA_DISABLED", "true");
        pytest.args(["-m", "pytest", "-q", "--tb=line", "-p", "no:cacheprovider"]);
        pytest.args(selection).stdin(Stdio::null());
        pytest.args(files.iter().map(|it| format!("s3tests/functional/{it}")));
        pytest.output().await.context("running pytest")
    };
    let iam = judge(
        &pytest(&["test_iam.py"], ["-m", "iam_account"]).await?,
        IAM_TESTS,
    );
    let files = &["test_s3.py", "test_headers.py"];
    let further = judge(&pytest(files, ["-k", FURTHER]).await?, FURTHER_TESTS);
    let core = judge(&pytest(files, ["-m", &marks]).await?, CORE_TESTS);
    let encryption = judge(&pytest(files, ["-m", ENCRYPTION]).await?, ENCRYPTION_TESTS);
    up.stop().await?;
    iam.map_err(|error| error.context(format!("others: {core:?}, {further:?}, {encryption:?}")))?;
    encryption.map_err(|error| error.context(format!("others: {core:?}, {further:?}")))?;
    further.map_err(|error| error.context(format!("core tests: {core:?}")))?;
    core
}

/// Creates a Python environment whose programs are in `tools`, and installs packages in it.
pub(super) async fn install(tools: &Path, packages: &[&str]) -> Result<()> {
    let environment = tools.parent().context("the environment has a directory")?;
    let made = Command::new("python3")
        .args(["-m", "venv"])
        .arg(environment)
        .status()
        .await;
    ensure!(
        made.context("running python3")?.success(),
        "python3 -m venv failed"
    );
    let mut pip = Command::new(tools.join("python"));
    pip.args(["-m", "pip", "install", "--quiet"]).args(packages);
    ensure!(
        pip.status().await?.success(),
        "pip could not install {packages:?}"
    );
    Ok(())
}

fn secret(user: &str) -> String {
    format!("the-secret-access-key-of-{user}")
}

fn configuration(address: &str) -> Result<String> {
    let (host, port) = address.split_once(':').context("an address has a port")?;
    let mut text = format!(
        "[DEFAULT]\nhost = {host}\nport = {port}\nis_secure = False\nssl_verify = False\n\
         [fixtures]\nbucket prefix = kvfs-{{random}}-\niam name prefix = kvfs-\niam path prefix = \
         /kvfs/\n"
    );
    for (section, user) in USERS {
        // A user has one name here, which is also the id of the access key.
        text += &format!(
            "[{section}]\ndisplay_name = {user}\nuser_id = {user}\nemail = {user}\naccess_key = \
            {user}\n\
             secret_key = {}\napi_name = us-east-1\ntenant = other\n",
            secret(user)
        );
    }
    Ok(text)
}

fn judge(output: &Output, expected: u32) -> Result<()> {
    let text = String::from_utf8_lossy(&output.stdout);
    let mut unexpected = Vec::new();
    // For example `FAILED s3tests/functional/test_s3.py::test_name - the reason`.
    for line in text.lines() {
        if line.starts_with("FAILED") || line.starts_with("ERROR") {
            let name = line.split([' ', ':']).find(|it| it.starts_with("test_"));
            // Of a test with parameters, only the cases with SSE-C as the target may fail.
            let name = name.and_then(|name| match name.split_once('[') {
                Some((name, case)) => case.contains("-sse-c-STANDARD").then_some(name),
                None => Some(name),
            });
            match EXPECTED_FAILURES.iter().find(|(it, _)| Some(*it) == name) {
                Some((name, why)) => number(name, format!("fails as expected: {why}")),
                None => unexpected.push(line),
            }
        }
    }
    // For example `4 failed, 481 passed, 398 deselected in 250.1s`.
    let summary = text.lines().last().unwrap_or_default();
    let count = |what: &str| {
        let counts = summary
            .split(", ")
            .map(|part| part.trim_matches(['=', ' ']));
        let count = counts
            .filter_map(|part| part.split_once(' '))
            .find(|(_, it)| it.starts_with(what));
        count
            .and_then(|(count, _)| count.parse::<u32>().ok())
            .unwrap_or(0)
    };
    let (passed, failed) = (count("passed"), count("failed") + count("error"));
    number("tests passed, failed", format!("{passed}, {failed}"));
    ensure!(
        passed + failed >= expected,
        "fewer than {expected} tests ran: {summary}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    ensure!(unexpected.is_empty(), "{}", unexpected.join("\n"));
    Ok(())
}
