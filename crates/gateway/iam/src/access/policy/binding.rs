//! Binds each principal of a policy to the identity that had its name when the statement was
//! written: see [`domain::tombstones`].
//!
//! A *revision* counts the changes to the store's identities, and a principal's *binding* is the
//! revision at which its name is looked up. A *tombstone* records the revision at which a name was
//! deleted or renamed.
//!
//! Clients change a policy by reading it and writing it back. That must not pass a permission on to
//! a new user who has reused an old name, or lift the `Deny` of a renamed user. So a principal
//! keeps its binding while its statement stays the same. There is one exception, which lets an
//! owner grant a reused name on purpose. Writing the whole policy back unchanged rebinds its
//! `Allow` statements to the current users of the names, unless the original user was renamed.

use std::collections::BTreeMap;

use domain::tombstones::Holder;

use super::document::Effect;
use super::principal::Name;
use super::{Policy, Principal, Statement};
use crate::access::Caller;
use crate::access::arn::{as_number, is_account};

/// The binding of a principal whose name has been used before: the index of its statement, its
/// index in that statement, and the revision to which it is bound. Policies keep their bindings
/// sorted. All other principals are bound to revision 0.
pub type Binding = (usize, usize, u64);

/// Access to the tombstones of deleted and renamed names.
pub trait Names {
    /// Returns the revision from which a name refers to its current owner, or to its next owner if
    /// the name is free.
    fn since(&self, name: Name<'_>) -> u64;
    /// Returns whether the identity that had `name` at revision `written_at` has since been
    /// renamed.
    fn is_renamed(&self, name: Name<'_>, written_at: u64) -> bool;
}

impl Policy {
    /// Binds the principals of a policy that replaces `old`.
    #[must_use]
    pub fn bound(self, old: Option<&Policy>, names: &dyn Names) -> Self {
        let is_repeated = old.is_some_and(|old| old.text == self.text);
        let earlier = old.map(Policy::bindings_by_name).unwrap_or_default();
        let mut bindings = Vec::new();
        for (at, statement) in self.statements().iter().enumerate() {
            let is_denial = statement.effect == Effect::Deny;
            let is_same = |other: &Statement| {
                other.has_same_permission(statement) || is_denial && other.effect == Effect::Deny
            };
            let earlier: Vec<_> = earlier.iter().filter(|entry| is_same(entry.0)).collect();

            for (nth, principal) in statement.principals.iter().enumerate() {
                let Some(name) = principal.name() else {
                    continue;
                };
                let key = spelling(name);
                let kept = earlier
                    .iter()
                    .filter_map(|entry| entry.1.get(&key))
                    .min()
                    .copied();
                let kept = kept.filter(|revision| {
                    is_denial || !is_repeated || names.is_renamed(name, *revision)
                });
                let revision = kept.unwrap_or_else(|| names.since(name));
                bindings.extend((revision > 0).then_some((at, nth, revision)));
            }
        }
        self.with_bindings(bindings)
    }

    /// Returns the policy with bindings that were stored.
    #[must_use]
    pub fn with_bindings(self, bindings: Vec<Binding>) -> Self {
        Self { bindings, ..self }
    }

    /// Returns the bindings that must be stored with the text.
    pub fn bindings(&self) -> &[Binding] {
        &self.bindings
    }

    /// Returns the name of each user, role and provider, with the revision that it is bound to.
    pub fn bound_names(&self) -> impl Iterator<Item = (Name<'_>, u64)> {
        let all = (0..self.statements().len()).flat_map(|at| self.principals_of(at));
        all.filter_map(|(principal, revision)| Some((principal.name()?, revision)))
    }

    /// Returns the index of an `Allow` statement that has the caller's name, but is bound to an
    /// earlier user or role with that name.
    pub fn for_earlier_holder(&self, caller: &Caller) -> Option<usize> {
        let (Caller::Within(identity), Some(member)) = (caller, caller.member()) else {
            return None;
        };
        let is_earlier = |(principal, revision): (&Principal, u64)| {
            principal.name().is_some_and(|named| {
                named.holder == member.kind.holder()
                    && named.name.eq_ignore_ascii_case(&member.name)
                    && is_account(&identity.account, named.account)
                    && revision < identity.names.since
            })
        };
        let mut statements = self.statements().iter().enumerate();
        statements.position(|(at, statement)| {
            statement.effect == Effect::Allow && self.principals_of(at).any(is_earlier)
        })
    }

    /// Returns whether the statement at an index names a user or role that has since been removed
    /// or renamed.
    pub fn names_former_holder(&self, at: usize, names: &dyn Names) -> bool {
        at < self.statements().len()
            && self.principals_of(at).any(|(principal, revision)| {
                principal
                    .name()
                    .is_some_and(|name| revision < names.since(name))
            })
    }

    /// Returns the revision that a principal of a statement is bound to.
    pub(super) fn written_at(&self, statement: usize, nth: usize) -> u64 {
        let found = self
            .bindings
            .binary_search_by_key(&(statement, nth), |binding| (binding.0, binding.1));
        found.map_or(0, |at| self.bindings[at].2)
    }

    /// Returns each statement, with the revision to which each of its principals is bound.
    fn bindings_by_name(&self) -> Vec<(&Statement, BTreeMap<Spelling, u64>)> {
        let of_statement = |at| {
            let all = self.principals_of(at);
            all.filter_map(|(principal, revision)| Some((spelling(principal.name()?), revision)))
                .collect()
        };
        let statements = self.statements().iter().enumerate();
        statements
            .map(|(at, statement)| (statement, of_statement(at)))
            .collect()
    }

    fn principals_of(&self, at: usize) -> impl Iterator<Item = (&Principal, u64)> {
        let principals = self.statements()[at].principals.iter().enumerate();
        principals.map(move |(nth, principal)| (principal, self.written_at(at, nth)))
    }
}

/// The canonical form of a principal: its account's number, its kind, and its name in lower case.
type Spelling = (Option<String>, Holder, String);

/// Returns the canonical form of a name, which is equal for all of its spellings.
fn spelling(name: Name<'_>) -> Spelling {
    (
        as_number(name.account),
        name.holder,
        name.name.to_ascii_lowercase(),
    )
}

/// Formats a binding as a line of a stored bucket policy. The line cannot be mistaken for an ARN.
pub(super) fn line((statement, nth, revision): &Binding) -> String {
    format!("@{statement} {nth} {revision}")
}

/// The reverse of [`line()`].
pub(super) fn parse(line: &str) -> Option<Binding> {
    let (statement, rest) = line.strip_prefix('@')?.split_once(' ')?;
    let (nth, revision) = rest.split_once(' ')?;
    Some((
        statement.parse().ok()?,
        nth.parse().ok()?,
        revision.parse().ok()?,
    ))
}
