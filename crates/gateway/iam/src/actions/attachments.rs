//! The policies of users, groups and roles: their own (inline), and attached ones.

use s3_wire::error::{Code, Result};
use s3_wire::query::encode;
use s3_wire::xml::XmlWriter;

use crate::DISABLED;
use crate::access::policy::{self, Policy};
use crate::request::{Request, Rows, at_most, members, missing};
use crate::rows::Kind;

/// Maximum number of attached policies of a user, group or role. It is high, because identities
/// that come from MinIO often have one policy for each bucket.
pub const MAX_ATTACHED: usize = 100;

/// Maximum number of inline policies of an entity.
pub(crate) const MAX_POLICIES: usize = 20;

/// The longest name of a policy, in characters.
pub(crate) const MAX_NAME: usize = 128;

/// Returns the text in `PolicyDocument`, if it is a valid identity policy.
pub(crate) fn document(request: &Request<'_>) -> Result<String> {
    let text = request.parameters.required("PolicyDocument")?;
    let text = text.trim_start_matches('\u{feff}');
    Ok(Policy::of_kind(policy::Kind::Identity, text)?.text().into())
}

pub(crate) fn put(request: &Request<'_>, kind: Kind) -> Rows {
    request.edit(kind, |entity| {
        let name = request.parameters.name("PolicyName", MAX_NAME)?;
        let old = entity.inline.insert(name.into(), document(request)?);
        check_unchanged(request, old)?;
        // The policy that disables a user does not apply to the roles that the user has assumed.
        if kind == Kind::User && name == DISABLED {
            entity.revocations = entity.revocations.wrapping_add(1);
        }
        at_most(entity.inline.len(), MAX_POLICIES, "inline policies")
    })
}

pub(crate) fn get(request: &Request<'_>, kind: Kind, xml: &mut XmlWriter) -> Rows {
    let entity = &request.entity(kind)?.entity;
    let name = request.parameters.required("PolicyName")?;
    let text = entity
        .inline
        .get(name)
        .ok_or_else(|| missing("inline policy", name))?;
    xml.text(&format!("{}Name", kind.title()), &entity.name);
    xml.text("PolicyName", name);
    xml.text("PolicyDocument", encode(text.as_bytes()));
    Ok(Vec::new())
}

pub(crate) fn list(request: &Request<'_>, kind: Kind, xml: &mut XmlWriter) -> Rows {
    let names = request.entity(kind)?.entity.inline.keys();
    let page = request.page(xml, names.map(|name| (name.clone(), name)))?;
    members(xml, "PolicyNames", page, |xml, name| xml.content(name));
    Ok(Vec::new())
}

pub(crate) fn delete(request: &Request<'_>, kind: Kind) -> Rows {
    request.edit(kind, |entity| {
        let name = request.parameters.required("PolicyName")?;
        let old = entity.inline.remove(name);
        check_unchanged(request, old.clone())?;
        old.map(drop).ok_or_else(|| missing("inline policy", name))
    })
}

pub(crate) fn attach(request: &Request<'_>, kind: Kind) -> Rows {
    request.edit(kind, |entity| {
        entity.attached.insert(request.policy()?.0);
        at_most(entity.attached.len(), MAX_ATTACHED, "attached policies")
    })
}

pub(crate) fn detach(request: &Request<'_>, kind: Kind) -> Rows {
    request.edit(kind, |entity| {
        let (key, policy) = request.policy()?;
        let was_attached = entity.attached.remove(&key);
        was_attached
            .then_some(())
            .ok_or_else(|| missing("attached policy", &policy.name))
    })
}

pub(crate) fn attached(request: &Request<'_>, kind: Kind, xml: &mut XmlWriter) -> Rows {
    let is_below = request.below_prefix();
    let keys = request.entity(kind)?.entity.attached.iter();
    let all = keys.filter_map(|key| {
        let policy = &request.account().policy(key)?.managed;
        is_below(&policy.path).then(|| (key.clone(), (key, policy)))
    });
    let page = request.page(xml, all)?;
    members(xml, "AttachedPolicies", page, |xml, (key, policy)| {
        xml.text("PolicyName", &policy.name);
        xml.text("PolicyArn", request.arn_of_policy(key, policy));
    });
    Ok(Vec::new())
}

/// Compare-and-swap for inline policies. With `KvfsOldDocument`, the policy must still have that
/// text, or must not exist if the parameter is empty. Otherwise, a client that reads, changes and
/// writes a policy could bring back a permission that was removed meanwhile.
fn check_unchanged(request: &Request<'_>, old: Option<String>) -> Result<()> {
    match request.parameters.raw("KvfsOldDocument") {
        Some(seen) if seen != old.unwrap_or_default() => Err(Code::ConcurrentModification.into()),
        _ => Ok(()),
    }
}
