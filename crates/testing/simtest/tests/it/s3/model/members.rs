//! The users within each account of the model, and what their policies allow.

use super::rules::{Action, Step};
use super::state::{BUCKETS, Name, State};
use crate::s3::USERS;

/// A user. Each account has one of each kind.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Member {
    /// A user who may do everything in the first bucket.
    OneBucket,
    /// A user who may do everything, except that a `Deny` forbids deleting objects.
    Keeper,
    WithoutPolicy,
}

pub const MEMBERS: [Member; 3] = [Member::OneBucket, Member::Keeper, Member::WithoutPolicy];

impl Member {
    /// Returns its name, which is also the id of its key.
    pub fn name(self, account: Name) -> String {
        format!("{account}-{self:?}")
    }

    fn statements(self) -> Option<serde_json::Value> {
        let statement = |effect: &str, action: &str, resource: &str| {
            let resource = format!("arn:aws:s3:::{resource}");
            serde_json::json!({"Effect": effect, "Action": action, "Resource": resource})
        };
        match self {
            Self::OneBucket => Some(statement("Allow", "s3:*", &format!("{}*", BUCKETS[0]))),
            Self::Keeper => {
                let denial = statement("Deny", "s3:DeleteObject*", "*");
                Some([statement("Allow", "s3:*", "*"), denial].into())
            }
            Self::WithoutPolicy => None,
        }
    }
}

/// Returns the lines of a script that creates all users.
pub fn script() -> Vec<String> {
    let mut lines = Vec::new();
    for (account, member) in USERS
        .into_iter()
        .flat_map(|account| MEMBERS.map(|member| (account, member)))
    {
        let name = member.name(account);
        let key = format!("KvfsAccessKeyId={name}&KvfsSecretAccessKey=the+secret+of+{name}");
        let mut actions = vec!["CreateUser".to_string(), format!("CreateAccessKey&{key}")];
        let put = |statement| {
            format!(r#"PutUserPolicy&PolicyName=p&PolicyDocument={{"Statement":{statement}}}"#)
        };
        actions.extend(member.statements().map(put));
        let line = |action| format!("{account} POST / | Action={action}&UserName={name} -> 200");
        lines.extend(actions.iter().map(line));
    }
    lines
}

impl Step {
    /// Returns whether the step's user, if it has one, may do what its account may.
    pub fn is_within_policies(&self, state: &State) -> bool {
        let Some(member) = self.member else {
            return true;
        };
        // Within its account, a user also has the permissions of the public, which cover the
        // objects and the policy of a shared bucket.
        let reaches = |name: Name, is_open_if_shared: bool| {
            let is_public = state
                .get(name)
                .is_some_and(|bucket| bucket.is_shared && bucket.owner == self.user);
            member == Member::Keeper
                || member == Member::OneBucket && name == BUCKETS[0]
                || is_open_if_shared && is_public
        };
        match &self.action {
            Action::NativePut(_) | Action::NativeDelete => true,
            Action::Delete { .. } if member == Member::Keeper => false,
            Action::Copy((source, _)) | Action::CopyPart(_, _, (source, _), _) => {
                reaches(source, true) && reaches(self.bucket, true)
            }
            Action::CreateBucket { .. }
            | Action::DeleteBucket
            | Action::SetVersioning(_)
            | Action::SetLock(_)
            | Action::Encrypt(_) => reaches(self.bucket, false),
            _ => reaches(self.bucket, true),
        }
    }

    /// Returns the initiator of an upload that the step begins.
    pub fn initiator(&self) -> String {
        let arn =
            |member: Member| format!("arn:aws:iam::{}:user/{}", self.user, member.name(self.user));
        self.member.map_or(self.user.into(), arn)
    }
}
