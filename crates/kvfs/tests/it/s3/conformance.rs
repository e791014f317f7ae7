//! Runs ceph/s3-tests, the tests that other S3 servers use.
//!
//! They are not part of this repository: `S3_TESTS` is the path of a checkout. The numbers here are
//! those of its commit 8f0ae7b.

use std::path::Path;
use std::process::{Output, Stdio};

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::NewAccessKey;
use anyhow::{Context, Result, ensure};
use harness::report::number;
use harness::{Servers, scenario};
use needs::Need;
use tokio::process::Command;

use crate::scripts::install;
use crate::support::path_in;

/// The fewest tests that must pass in `test_s3.py` and `test_headers.py`, of 883.
const S3_PASSES: u32 = 708;

/// The same for the 61 tests of users, groups and roles within accounts, in `test_iam.py`.
const IAM_PASSES: u32 = 55;

/// The tests that cannot pass, by their reasons, which `docs/internals/s3.md` explains. A name can
/// have one `*`. Any other failure fails the test.
#[rustfmt::skip]
const EXPECTED_FAILURES: &[(&str, &[&str])] = &[
    ("access logs and torrents are not supported", &[
        "test_bucket_logging_*", "test_put_bucket_logging*", "test_rm_bucket_logging",
        "test_get_object_torrent",
    ]),
    ("only Ceph has this", &[
        "test_account_usage", "test_head_bucket_usage", "test_bucket_head_extended",
        "test_bucket_list*_unordered", "test_list_buckets_anonymous",
        "test_bucket_policy_different_tenant", "test_bucket_policy_tenanted_bucket",
    ]),
    ("a lifecycle filter has several conditions outside And, which AWS refuses", &[
        "test_lifecycle_expiration_tags*", "test_lifecycle_expiration_versioned_tags2",
        "test_lifecycle_expiration_noncur_tags1", "test_lifecycle_expiration_size_*",
    ]),
    ("expects Ceph's rules of encryption", &[
        "test_copy_part_enc[*-sse-c-STANDARD-STANDARD-8388608]", "test_multipart_sse_c_get_part",
        "test_sse_kms_multipart_invalid_chunks_*", "test_sse_kms_no_key",
    ]),
    ("expects that a part copy decrypts its source; fails on AWS too", &[
        "test_copy_part_enc[sse-*-unencrypted-STANDARD-STANDARD-8388608]",
    ]),
    ("expects 204 for If-Match on a missing object; AWS gives 404", &[
        "test_delete_object_if_match", "test_delete_object_current_if_match",
        "test_delete_object_version_if_match",
    ]),
    ("expects the number of parts in a checksum of GetObjectAttributes; AWS leaves it out", &[
        "test_get_multipart_checksum_object_attributes", "test_multipart_use_cksum_helper_sha256",
        "test_multipart_use_cksum_helper_sha1",
    ]),
    ("expects that an account can lock itself out of a bucket policy", &[
        "test_bucket_policy_deny_self_denied_policy_confirm_header",
    ]),
    ("botocore does not send what the test means; fails on Ceph too", &[
        "test_*_create_bad_authorization_empty", "test_*_create_bad_authorization_none",
        "test_*_create_bad_authorization_invalid_aws2", "test_*_create_bad_date_none_aws2",
        "test_object_create_bad_authorization_incorrect_aws2",
        "test_object_create_bad_contentlength_none", "test_object_read_unreadable",
        "test_object_set_get_unicode_metadata",
    ]),
    ("the test has a mistake; fails on Ceph too", &[
        "test_bucket_policy_set_condition_operator_end_with_IfExists",
        "test_bucket_policy_put_obj_request_obj_tag",
    ]),
    ("an account creates a key for itself; here, only the operator can", &[
        "test_account_current_user_access_key_create",
        "test_account_current_user_access_key_update",
        "test_account_current_user_access_key_delete",
    ]),
    ("an ACL has the id of a user or the number of an account; here, it has an account's name", &[
        "test_cross_account_bucket_acl_user_policy_grant_user_id",
        "test_cross_account_user_policy_bucket_acl_grant_user_id",
        "test_account_role_policy_allow_create_bucket",
    ]),
];

/// A day of lifecycle rules. The tests expect ten seconds.
const DAY: &str = "10s";

/// The directory of our pytest plugins, which remove a race from one of the tests, and the public
/// access block from new buckets.
const PLUGINS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts/ceph");

/// Sections of the configuration, and the users that they are about.
const USERS: [(&str, &str); 6] = [
    ("s3 main", "main"),
    ("s3 alt", "alt"),
    ("s3 tenant", "tenant"),
    ("iam", "iam"),
    ("iam root", "iamroot"),
    ("iam alt root", "iamaltroot"),
];

#[test]
#[ignore = "soak test"]
fn ceph_s3_tests_pass_soak() {
    let needs = [Need::Variable("S3_TESTS", "a checkout of ceph/s3-tests")];
    scenario::run(&needs, run(&path_in("S3_TESTS")));
}

/// Runs the tests in the checkout `tests`, against a `kvfs server`.
async fn run(tests: &Path) -> Result<()> {
    let requirements = tests.join("requirements.txt");
    ensure!(
        requirements.exists(),
        "{} is no checkout of ceph/s3-tests",
        tests.display()
    );
    let place = tempfile::tempdir()?;
    let tools = place.path().join("python/bin");
    install(&tools, &["-r", &requirements.display().to_string()]).await?;

    let disks = crate::support::chosen_disks().unwrap_or(1);
    let mut servers = Servers::new_in(place.path(), 1, disks)?;
    servers.set("KVFS_S3_DAY", DAY);
    servers.start().await?;
    let admin = servers[0].admin()?;
    for (_, user) in USERS {
        let key = NewAccessKey {
            id: user.into(),
            secret: secret(user),
            user: user.into(),
        };
        admin.send(&PUT_ACCESS_KEY, &key).await?;
    }
    for name in ["testkey-1", "testkey-2"] {
        let create = api::key_change::KeyChange::Create { name: name.into() };
        admin
            .call(
                &admin_api::endpoints::CHANGE_NAMED_KEYS,
                &Default::default(),
                &create,
            )
            .await?;
    }
    let settings = place.path().join("s3tests.conf");
    std::fs::write(&settings, configuration(&servers[0].address)?)?;

    let pytest = async |files: &[&str], selection: &[&str]| {
        let mut pytest = Command::new(tools.join("python"));
        pytest.current_dir(tests).env("S3TEST_CONF", &settings);
        pytest.env("AWS_EC2_METADATA_DISABLED", "true");
        pytest.env("PYTHONPATH", PLUGINS);
        pytest.env("PYTEST_PLUGINS", "order_requests,allow_public_acls");
        pytest.env("PYTHONDONTWRITEBYTECODE", "1");
        // Pytest cuts the reason of a failure to the width of the terminal.
        pytest.env("COLUMNS", "300");
        pytest.args(["-m", "pytest", "-q", "--tb=line", "-p", "no:cacheprovider"]);
        pytest.args(selection).stdin(Stdio::null());
        pytest.args(
            files
                .iter()
                .map(|file| format!("s3tests/functional/{file}")),
        );
        pytest.output().await.context("running pytest")
    };
    let iam = pytest(&["test_iam.py"], &["-m", "iam_account"]).await?;
    let iam = judge(&iam, IAM_PASSES);
    let s3 = pytest(&["test_s3.py", "test_headers.py"], &[]).await?;
    let s3 = judge(&s3, S3_PASSES);
    servers.stop().await?;
    iam.with_context(|| format!("in the tests of IAM; those of S3: {s3:?}"))?;
    s3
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

fn judge(output: &Output, least: u32) -> Result<()> {
    let text = String::from_utf8_lossy(&output.stdout);
    let mut unexpected = Vec::new();
    // For example `FAILED s3tests/functional/test_s3.py::test_name - the reason`.
    for line in text.lines() {
        if line.starts_with("FAILED") || line.starts_with("ERROR") {
            let name = line
                .split([' ', ':'])
                .find(|word| word.starts_with("test_"));
            match name.and_then(|name| Some((name, reason_for(name)?))) {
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
            .find(|(_, label)| label.starts_with(what));
        count
            .and_then(|(count, _)| count.parse::<u32>().ok())
            .unwrap_or(0)
    };
    let (passed, failed) = (count("passed"), count("failed") + count("error"));
    number("tests passed, failed", format!("{passed}, {failed}"));
    ensure!(unexpected.is_empty(), "{}", unexpected.join("\n"));
    ensure!(
        passed >= least,
        "fewer than {least} tests passed: {summary}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Returns why a test is expected to fail, if it is.
fn reason_for(test: &str) -> Option<&'static str> {
    let fits = |name: &&str| match name.split_once('*') {
        Some((start, end)) => test.starts_with(start) && test.ends_with(end),
        None => test == *name,
    };
    let mut groups = EXPECTED_FAILURES.iter();
    Some(groups.find(|(_, names)| names.iter().any(fits))?.0)
}
