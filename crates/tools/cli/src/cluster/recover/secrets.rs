//! Finds the secrets for a restore: the cluster secret, and the access key of a target in a bucket.
//!
//! On a server, the command finds the cluster secret where the server has found it. The access key
//! should not be among the settings of a server, because an intruder there could then delete the
//! backup. The container image has no shell, and `kubectl exec` cannot set a variable. So the
//! secrets can also come from a file of variables, which can be standard input.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bootstrap::{BackupKey, Secret, text};
use membership::secret::forms;
use transfer::remote::Credentials;

use crate::cluster::token;
use crate::env_file;
use crate::errors::WrongUsage;
use crate::key_file;
use crate::secrets::{parse_access_key, read_key_file_or_stdin};
use crate::session::Session;

const SECRET: &str = "KVFS_CLUSTER_SECRET";
const OLD_SECRET: &str = "KVFS_OLD_CLUSTER_SECRET";
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const KEY_SECRET: &str = "AWS_SECRET_ACCESS_KEY";

pub(super) struct Secrets {
    pub cluster: Secret,
    old_cluster: Option<Secret>,
    /// `None` if the key is to be found as the tools of AWS find it.
    pub target_key: Option<Credentials>,
}

/// The values in a file of variables.
#[derive(Default)]
struct EnvFileSecrets {
    cluster: Option<Secret>,
    old_cluster: Option<Secret>,
    target_key: Option<Credentials>,
}

impl Secrets {
    /// Finds each secret in `file`, in the environment, or among the settings of the local server.
    pub fn find(session: &Session<'_>, file: Option<&Path>) -> Result<Self> {
        let given = match file {
            Some(path) => parse(&read(path)?)
                .map_err(|why| WrongUsage(format!("--env-file {}: {why:#}", path.display())))?,
            None => EnvFileSecrets::default(),
        };
        let server_secret = |name: &str| -> Result<Option<Secret>> {
            let value = text::variable(name).map(|value| Secret::new(&value));
            let value = value.transpose().with_context(|| name.to_string())?;
            Ok(value.or_else(|| token::configured(session, name)))
        };

        // Like the server, use a generated secret only if the settings have none.
        let cluster = given.cluster.or(server_secret(SECRET)?);
        let missing = "a restore needs the cluster secret, and this command cannot find it. Set \
            KVFS_CLUSTER_SECRET to the value that the servers were started with, either in this \
            terminal or in --env-file";
        Ok(Self {
            cluster: cluster
                .or_else(|| token::secret(session).ok())
                .ok_or_else(|| WrongUsage(missing.into()))?,
            old_cluster: given.old_cluster.or(server_secret(OLD_SECRET)?),
            target_key: given.target_key,
        })
    }

    /// Returns the keys that may open the target, beginning with the current one.
    pub fn backup_keys(&self) -> Vec<BackupKey> {
        let secrets = [&self.cluster].into_iter().chain(&self.old_cluster);
        Vec::from_iter(secrets.flat_map(forms).map(|form| BackupKey::derive(&form)))
    }
}

fn read(path: &Path) -> Result<String> {
    let bytes = read_key_file_or_stdin(path)?;
    text::decode(&bytes).with_context(|| format!("reading {}", path.display()))
}

/// Parses a file of variables. The errors never quote the text, because it contains secrets.
fn parse(text: &str) -> Result<EnvFileSecrets> {
    let secret = |name: &'static str| {
        // The file can be the settings of a server, whose secret must be read as systemd reads it.
        let value = match env_file::value_of(text, name) {
            Some(value) => Some(value),
            None => key_file::exported(text, name)?,
        };
        let secret = value.map(|value| Secret::new(&value));
        secret.transpose().context(name)
    };
    // The variables of kvfs would name a key of the store itself, and not of the target.
    let target_key = parse_access_key(text, &[key_file::AWS])?
        .map(|key| Credentials::fixed(key.id, key.secret).with_session_token(key.session_token));
    let given = EnvFileSecrets {
        cluster: secret(SECRET)?,
        old_cluster: secret(OLD_SECRET)?,
        target_key,
    };
    ensure!(
        given.cluster.is_some() || given.old_cluster.is_some() || given.target_key.is_some(),
        "expected NAME=VALUE lines for {KEY_ID} and {KEY_SECRET}, or for {SECRET}. `docker exec` \
         and `kubectl exec` pass on standard input only with -i"
    );
    Ok(given)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_supplies_secrets_and_other_lines_are_ignored() {
        let text = "ROLE=\"backup run\"\r\n#KVFS_OLD_CLUSTER_SECRET=the old cluster secret\r\n\
            KVFS_CLUSTER_SECRET='the new cluster secret'\r\nAWS_ACCESS_KEY_ID=id\r\n\
            AWS_SECRET_ACCESS_KEY=secret\r\n";
        let given = parse(text).unwrap();
        assert_eq!(
            given.cluster.unwrap().expose_text(),
            "the new cluster secret"
        );
        assert!(given.old_cluster.is_none() && given.target_key.is_some());
    }

    #[test]
    fn file_for_a_shell_supplies_secrets() {
        let text = "export AWS_ACCESS_KEY_ID=id\nexport AWS_SECRET_ACCESS_KEY=secret\n\
            export KVFS_CLUSTER_SECRET='the new cluster secret'\n\
            KVFS_OLD_CLUSTER_SECRET=the $old cluster secret # of systemd\n";
        let given = parse(text).unwrap();
        assert!(given.target_key.is_some());
        let secrets = [given.cluster.unwrap(), given.old_cluster.unwrap()];
        assert_eq!(
            secrets.each_ref().map(Secret::expose_text),
            [
                "the new cluster secret",
                "the $old cluster secret # of systemd"
            ]
        );
    }

    #[test]
    fn useless_file_is_refused_without_quoting_it() {
        for (text, expected) in [
            ("", "only with -i"),
            ("key = \"hidden\"", "NAME=VALUE"),
            ("AWS_SECRET_ACCESS_KEY=hidden", "line 1 has only a part"),
            (
                "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hidden # new",
                "line 2 has a comment",
            ),
            (
                "\nexport KVFS_CLUSTER_SECRET=$hidden",
                "line 2 refers to a variable",
            ),
            ("KVFS_CLUSTER_SECRET=hidden", "KVFS_CLUSTER_SECRET"),
        ] {
            let error = format!("{:#}", parse(text).err().unwrap());
            assert!(
                error.contains(expected) && !error.contains("hidden"),
                "{error}"
            );
        }
    }
}
