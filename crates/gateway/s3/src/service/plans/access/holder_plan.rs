//! Works out a change of the inline policy with the permissions of a user, group or role.
//!
//! Only the statements of a place whose permission changes are written anew. All others stay as
//! they are, so an action that somebody has removed from them does not come back.

use std::collections::BTreeMap;

use iam::access::grants::{self, BUCKETS, permissions_in, place_of, statements_in};
use iam::access::policy::{self, Kind, Policy};
use s3_wire::plans::access::{
    BucketPermissions, GrantMode, HolderAccess, HolderChange, HolderKind, Outcome, Plan,
};
use serde_json::Value;

use super::statements::{are_unedited, for_place, policy_with};

/// Maximum number of places in a change. Fewer than that fit into a policy.
const MAX_PLACES: usize = 1000;

/// Returns the name of a kind in the actions and parameters of IAM.
pub(super) fn title(kind: HolderKind) -> &'static str {
    match kind {
        HolderKind::User => "User",
        HolderKind::Group => "Group",
        HolderKind::Role => "Role",
    }
}

/// Returns the plan for the policy with the text `old`, and the new text. An error is the reason
/// why the change is invalid.
pub(super) fn plan(
    change: &HolderChange,
    old: Option<&str>,
) -> Result<(Plan<HolderAccess>, Option<String>), String> {
    let holder = format!("{} {}", title(change.kind).to_lowercase(), change.name);
    let statements = statements_in(old.unwrap_or_default());
    let before = permissions_in(&statements);
    let named = named_places(change)?;
    let after = permissions_after(change, &holder, &before, &named)?;

    let mut others = Vec::new();
    let mut by_place: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for statement in statements {
        match place_of(&statement).map(|(place, _)| place.to_string()) {
            Some(place) => by_place.entry(place).or_default().push(statement),
            None => others.push(statement),
        }
    }

    let mut plan = Plan::<HolderAccess> {
        fingerprint: policy::digest(old),
        outcome: Outcome::Planned,
        ..Plan::default()
    };
    for (place, permission) in &after {
        let stored = by_place.entry(place.clone()).or_default();
        let current = before.get(place);
        let is_edited = current.is_some_and(|old| !are_unedited(stored, &for_place(place, *old)));
        if current != Some(permission) {
            *stored = for_place(place, *permission);
            plan.changes
                .push(format!("let the {holder} {permission} {place}"));
            plan.warnings.extend(is_edited.then(|| {
                format!("this replaces the edited statements for {place} in the policy {BUCKETS}")
            }));
        } else if is_edited {
            plan.result.edited.push(place.clone());
            plan.warnings.extend(named.contains_key(place).then(|| {
                format!(
                    "the {holder} keeps its edited statements for {place} in the policy {BUCKETS}. \
                     To get the usual ones, remove that permission and add it again"
                )
            }));
        }
    }
    by_place.retain(|place, _| {
        let is_withdrawn = !after.contains_key(place)
            && (before.contains_key(place) || change.mode == GrantMode::Replace);
        let sentence = || format!("take {place} away from the {holder}");
        plan.changes.extend(is_withdrawn.then(sentence));
        !is_withdrawn
    });

    let mut new = old.map(String::from);
    if !plan.changes.is_empty() {
        others.extend(by_place.into_values().flatten());
        new = policy_with(old, &others);
        plan.result.summary = match &new {
            Some(text) => {
                Policy::of_kind(Kind::Identity, text).map_err(|error| error.message)?;
                format!("let the {holder} {}", grants::describe(&after))
            }
            None => format!("remove the policy {BUCKETS} of the {holder}"),
        };
    }
    plan.result.permissions = after;
    Ok((plan, new))
}

/// Returns the new permissions, with the usual spelling of their places.
fn named_places(change: &HolderChange) -> Result<BucketPermissions, String> {
    if change.grant.len() + change.remove.len() > MAX_PLACES {
        return Err(format!(
            "a change can name at most {MAX_PLACES} buckets and folders"
        ));
    }
    let mut named = BucketPermissions::new();
    for (text, permission) in &change.grant {
        grants::widen(&mut named, place(text)?, *permission);
    }
    Ok(named)
}

fn permissions_after(
    change: &HolderChange,
    holder: &str,
    before: &BucketPermissions,
    named: &BucketPermissions,
) -> Result<BucketPermissions, String> {
    let mut after = before.clone();
    for text in &change.remove {
        after.remove(&place(text)?).ok_or_else(|| {
            format!("the {holder} has no permission for {text} from `kvfs user add`")
        })?;
    }
    match change.mode {
        GrantMode::Add => {
            for (place, permission) in named {
                grants::widen(&mut after, place.clone(), *permission);
            }
        }
        GrantMode::Set => after.extend(named.clone()),
        GrantMode::Replace => after.clone_from(named),
    }
    Ok(after)
}

fn place(text: &str) -> Result<String, String> {
    grants::place(text).map_err(|error| error.to_string())
}
