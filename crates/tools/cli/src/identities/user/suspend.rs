//! `kvfs user disable` and `kvfs user enable`.
//!
//! A disabled user has a policy that denies everything. This is better than disabling each access
//! key: it is one atomic change, it covers keys that are created later, and enabling the user does
//! not re-enable a key that was disabled because it had leaked. The server ends the user's sessions
//! when it stores that policy.

use anyhow::{Result, ensure};
use iam::{DENY_ALL, DISABLED};

use super::key_ids;
use crate::errors::WrongUsage;
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::Holder;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Fails if the command signs with a key of this user.
pub(crate) async fn refuse_own(session: &Session<'_>, iam: &Iam, name: &str) -> Result<()> {
    let ids = key_ids(iam, name).await?;
    ensure!(
        !ids.contains(&session.access_key()?.id),
        WrongUsage(format!(
            "you are signed in as {name}, so disabling that user would lock you out"
        ))
    );
    Ok(())
}

pub(crate) async fn disable(session: &Session<'_>, iam: &mut Iam, name: &str) -> Result<()> {
    refuse_own(session, iam, name).await?;
    let pairs = [
        ("UserName", name),
        ("PolicyName", DISABLED),
        ("PolicyDocument", DENY_ALL),
    ];
    iam.change(format!("disable the user {name}"), "PutUserPolicy", &pairs)
        .await
}

pub(crate) async fn enable(iam: &mut Iam, name: &str) -> Result<()> {
    let user = Holder::user(name);
    iam.call("GetUser", &[user.pair()]).await?;
    if user.inline(iam, DISABLED).await?.is_some() {
        let pairs = [user.pair(), ("PolicyName", DISABLED)];
        iam.change(format!("enable the {user}"), "DeleteUserPolicy", &pairs)
            .await?;
    }

    for key in iam
        .list("ListAccessKeys", &[user.pair()], "AccessKeyMetadata")
        .await?
    {
        if key.get("Status") != "Active" {
            eprintln!(
                "note: the key {0} stays disabled; to accept it again, run `kvfs keys enable {0}`",
                OneLine(key.get("AccessKeyId"))
            );
        }
    }
    Ok(())
}
