//! Turns callers into the [authors](domain::author) of changes, and authors into text for people.

use domain::author::{Author, Member, Principal};
use domain::tombstones::{NameTombstone, removed_account};

use super::{ADMIN, Directory};
use crate::access::{Caller, MemberKind};

/// Follows the name of a user, role or account that no longer exists.
const REMOVED: &str = " (removed)";

impl Directory {
    /// Returns the identity that the changes of a caller record.
    pub fn principal_of(&self, caller: &Caller) -> Principal {
        let Some(account) = caller.account() else {
            return Principal::Anonymous;
        };
        let Some(member) = caller.member() else {
            if account == ADMIN {
                return Principal::Administrator;
            }
            return Principal::Account {
                name: account.into(),
                since: self.account_since(account),
            };
        };
        let recorded = Member {
            account: account.into(),
            id: member.id.clone(),
            name: member.name.clone(),
        };
        match member.kind {
            MemberKind::User => Principal::User(recorded),
            MemberKind::Role => Principal::Role(recorded),
        }
    }

    /// Returns the text that shows an author. Names of users cannot contain a space, so every text
    /// that names no user or role has one, except for that of the administrator.
    pub fn describe_author(&self, author: &Author) -> String {
        match author {
            Author::Client(principal) => self.describe_principal(principal),
            Author::Import(principal) => {
                format!("import by {}", self.describe_principal(principal))
            }
            Author::NativeApi => "native API".into(),
            Author::Lifecycle => "lifecycle rule".into(),
            Author::OtherSite => "another site".into(),
            Author::Rollback => "rollback of this site".into(),
        }
    }

    fn describe_principal(&self, principal: &Principal) -> String {
        match principal {
            Principal::Anonymous => "anonymous client".into(),
            Principal::Administrator => ADMIN.into(),
            Principal::Account { name, since } if *since == self.account_since(name) => {
                format!("account {name}")
            }
            Principal::Account { name, .. } => format!("account {name}{REMOVED}"),
            Principal::User(user) => self.describe_member(user, ""),
            Principal::Role(role) => self.describe_member(role, "role/"),
        }
    }

    /// Returns the current name of a user or role, or else the name that it had at its change.
    fn describe_member(&self, member: &Member, kind: &str) -> String {
        let name = match self.account(&member.account).with_id(&member.id) {
            Some(current) => format!("{kind}{}", current.entity.name),
            None => format!("{kind}{}{REMOVED}", member.name),
        };
        // A user who is called like the administrator is shown with the account, too.
        if member.account == ADMIN && !name.eq_ignore_ascii_case(ADMIN) {
            name
        } else {
            format!("{name} in account {}", member.account)
        }
    }

    /// Returns the revision at which an account with this name was last removed, or 0.
    fn account_since(&self, account: &str) -> u64 {
        let tombstone: Option<NameTombstone> = self.document(&removed_account(account));
        tombstone.map_or(0, |tombstone| tombstone.until)
    }
}
