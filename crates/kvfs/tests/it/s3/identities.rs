//! Users, roles, temporary credentials and single sign-on, with real clients.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use harness::scenario;
use needs::Need;

use crate::scripts::{self, BENCHMARK, BOTO3};
use crate::support::path_in;

#[test]
fn users_and_temporary_credentials_work() {
    scenario::run(&[BOTO3], scripts::python("identities.py"));
}

#[test]
fn revoked_credentials_fail_on_every_route() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, scripts::python("ended_access.py"));
}

#[test]
#[ignore = "soak test"]
fn revoked_credentials_fail_on_every_route_soak() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, scripts::python("ended_access.py long"));
}

#[test]
#[ignore = "soak test"]
fn permissions_survive_a_rolling_upgrade_soak() {
    let needs = [
        BOTO3,
        Need::Python("cryptography"),
        Need::Variable("KVFS_OLD_BIN", "a kvfs of the release 9fb3279"),
    ];
    scenario::run(&needs, upgraded_access(path_in("KVFS_OLD_BIN")));
}

#[test]
fn user_check_agrees_with_real_requests() {
    scenario::run(&[BOTO3], scripts::python("user_check.py 10"));
}

#[test]
#[ignore = "soak test"]
fn user_check_agrees_with_real_requests_soak() {
    scenario::run(&[BOTO3], scripts::python("user_check.py 150"));
}

#[test]
fn defaults_of_common_oidc_providers_work() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, providers());
}

#[test]
#[ignore = "soak test"]
fn opentofu_manages_users_roles_and_policies_soak() {
    scenario::run(&[Need::Conda("tofu")], opentofu());
}

#[test]
#[ignore = "soak test"]
fn ansible_manages_users_roles_and_policies_soak() {
    scenario::run(&[Need::Python("ensurepip")], ansible());
}

#[test]
#[ignore = "soak test"]
fn single_sign_on_works_with_a_real_provider_soak() {
    let needs = [BOTO3, Need::Program("npm"), Need::Program("chromedriver")];
    scenario::run(&needs, scripts::python("single_sign_on.py"));
}

#[test]
#[ignore = "soak test"]
fn users_cost_little_more_than_accounts_timed_soak() {
    scenario::run(&[BENCHMARK, BOTO3], scripts::benchmark("identity_speed.py"));
}

/// Upgrades three servers from the binary `old`, while their credentials are in use.
async fn upgraded_access(old: PathBuf) -> Result<()> {
    let old = old.canonicalize().context("KVFS_OLD_BIN")?;
    scripts::python(&format!("upgraded_access.py {}", old.display())).await
}

/// Uses a mock with the rules of common OIDC providers.
async fn providers() -> Result<()> {
    let home = tempfile::tempdir()?;
    let token = [("KVFS_OIDC_TOKEN_FILE", "own-token")];
    scripts::run(
        Path::new("/usr/bin/python3"),
        "providers.py",
        home.path(),
        &token,
    )
    .await
}

/// Manages identities with OpenTofu. Installs it from conda-forge, unless `TOFU_PLUGINS` is set.
async fn opentofu() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut script = "opentofu_users.sh".to_string();
    if std::env::var_os("TOFU_PLUGINS").is_none() {
        let prefix =
            scripts::from_conda(home.path(), &["opentofu", "terraform-provider-aws"]).await?;
        script += &format!(" {}", prefix.display());
    }
    scripts::run(Path::new("bash"), &script, home.path(), &[]).await
}

/// Manages identities with Ansible.
async fn ansible() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["ansible", "boto3"]).await?;
    scripts::run(&python, "ansible_users.py", home.path(), &[]).await
}
