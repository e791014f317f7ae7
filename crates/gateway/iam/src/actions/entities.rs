//! Actions on users, groups and roles, and on memberships.

use s3_wire::error::{Code, Result, S3Error};
use s3_wire::query::encode;
use s3_wire::xml::XmlWriter;

use super::{attachments, keys};
use crate::access::policy::{self, Policy};
use crate::claims::named_policies;
use crate::directory::Parsed;
use crate::parameters::Parameters;
use crate::request::{Request, Rows, at_most, exists, members, missing, write_created};
use crate::rows::{self, Entity, Kind, PolicySource, RoleSettings};
use crate::sts::{DEFAULT_SECONDS, MAX_SECONDS};
use crate::{claims, tags};

/// Maximum number of users of an account. The same limit applies separately to groups and to roles.
const MAX_ENTITIES: usize = 20_000;

/// Maximum number of groups of a user. Each request evaluates the policies of all of them.
pub const MAX_GROUPS: usize = 20;

/// The longest name, in characters.
const MAX_NAME: usize = 64;

pub(crate) fn create(request: &Request<'_>, kind: Kind, xml: &mut XmlWriter) -> Rows {
    let parameters = request.parameters;
    let name = parameters.name(&format!("{}Name", kind.title()), MAX_NAME)?;
    if request.account().named(kind, name).is_some() {
        return Err(exists(kind.word(), name));
    }
    let count = request.account().all(kind).count();
    at_most(count + 1, MAX_ENTITIES, &format!("{}s", kind.word()))?;

    let mut entity = Entity {
        kind,
        id: request.new_id(match kind {
            Kind::User => "AIDA",
            Kind::Group => "AGPA",
            Kind::Role => "AROA",
        }),
        name: name.into(),
        path: parameters.path("Path")?.unwrap_or("/").into(),
        created_ms: request.now_ms,
        tags: Default::default(),
        inline: Default::default(),
        attached: Default::default(),
        groups: Default::default(),
        role: None,
        revocations: 0,
    };
    if kind != Kind::Group {
        tags::merge(&mut entity.tags, parameters)?;
    }
    if kind == Kind::Role {
        let trust = trust_in(request, "AssumeRolePolicyDocument", None)?;
        let mut role = RoleSettings {
            trust: trust.text().into(),
            bindings: trust.bindings().into(),
            sees_all_claims: false,
            description: String::new(),
            max_session_s: DEFAULT_SECONDS,
            policy_source: named_policies::requested_source(request)?,
        };
        role.sees_all_claims = claims::sees_all(&role.trust);
        set_role(&mut role, parameters)?;
        entity.role = Some(role);
    }
    xml.element(kind.title(), |xml| write(request, xml, &entity));
    request.save(&entity)
}

pub(crate) fn get_user(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let user = request.user_or_self()?;
    xml.element("User", |xml| match user {
        Some(user) => write(request, xml, &user.entity),
        None => {
            xml.text("UserId", request.caller.id().unwrap_or_default());
            xml.text("UserName", request.account_name());
            xml.text("Arn", request.arn("root"));
        }
    });
    Ok(Vec::new())
}

pub(crate) fn get_group(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let group = &request.entity(Kind::Group)?.entity;
    xml.element("Group", |xml| write(request, xml, group));
    write_page(request, xml, "Users", users_in(request, group))
}

pub(crate) fn get_role(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let role = &request.entity(Kind::Role)?.entity;
    xml.element("Role", |xml| write(request, xml, role));
    Ok(Vec::new())
}

pub(crate) fn list(request: &Request<'_>, kind: Kind, xml: &mut XmlWriter) -> Rows {
    let is_below = request.below_prefix();
    let all = request
        .account()
        .all(kind)
        .filter(|record| is_below(&record.entity.path));
    write_page(request, xml, &format!("{}s", kind.title()), all)
}

pub(crate) fn rename(request: &Request<'_>, kind: Kind) -> Rows {
    request.edit(kind, |entity| {
        let parameter = format!("New{}Name", kind.title());
        if request.parameters.get(&parameter).is_some() {
            let name = request.parameters.name(&parameter, MAX_NAME)?;
            let other = request.account().named(kind, name);
            if other.is_some_and(|other| other.entity.id != entity.id) {
                return Err(exists(kind.word(), name));
            }
            entity.name = name.into();
        }
        if let Some(path) = request.parameters.path("NewPath")? {
            entity.path = path.into();
        }
        // Policies give permissions by name, so the caller must be allowed to act on the new name
        // too.
        request.authorize(
            &format!("iam:Update{}", kind.title()),
            &request.arn_of(entity),
        )
    })
}

pub(crate) fn update_role(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    request.edit(Kind::Role, |entity| {
        let mut role = entity.role.iter_mut();
        role.try_for_each(|role| set_role(role, request.parameters))?;
        xml.element("Role", |xml| write(request, xml, entity));
        Ok(())
    })
}

pub(crate) fn update_trust(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let old = request.entity(Kind::Role)?.trust.as_ref();
    request.edit(Kind::Role, |entity| {
        if let Some(role) = &mut entity.role {
            let trust = trust_in(request, "PolicyDocument", old)?;
            role.trust = trust.text().into();
            role.bindings = trust.bindings().into();
            role.sees_all_claims = claims::sees_all(&role.trust);
        }
        Ok(())
    })
}

/// Ends the temporary credentials that were issued until now.
pub(crate) fn revoke(request: &Request<'_>, kind: Kind) -> Rows {
    request.edit(kind, |entity| {
        entity.revocations = entity.revocations.wrapping_add(1);
        Ok(())
    })
}

/// Deletes an entity. A user's group memberships are in the user's own row, and are deleted with
/// it.
pub(crate) fn delete(request: &Request<'_>, kind: Kind) -> Rows {
    let entity = &request.entity(kind)?.entity;
    let remains = [
        (!entity.inline.is_empty(), "inline policies"),
        (!entity.attached.is_empty(), "attached policies"),
        (!keys::of(request, entity).is_empty(), "access keys"),
        (users_in(request, entity).next().is_some(), "users"),
    ];
    if let Some((_, what)) = remains.into_iter().find(|(has_some, _)| *has_some) {
        let (kind, name) = (kind.word(), &entity.name);
        let message = format!("The {kind} {name} still has {what}. Remove them first.");
        return Err(S3Error::new(Code::DeleteConflict, message));
    }
    Ok(vec![rows::removal(request.path("entity", &entity.id))])
}

pub(crate) fn join(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let group = &request.entity(Kind::Group)?.entity;
    request.edit(Kind::User, |user| {
        user.groups.insert(group.id.clone());
        at_most(user.groups.len(), MAX_GROUPS, "groups for a user")
    })
}

pub(crate) fn leave(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let group = &request.entity(Kind::Group)?.entity;
    request.edit(Kind::User, |user| {
        let was_member = user.groups.remove(&group.id);
        was_member
            .then_some(())
            .ok_or_else(|| missing("member", &user.name))
    })
}

pub(crate) fn list_groups(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let user = &request.entity(Kind::User)?.entity;
    let groups = request.account().all(Kind::Group);
    write_page(
        request,
        xml,
        "Groups",
        groups.filter(|group| user.groups.contains(&group.entity.id)),
    )
}

pub(crate) fn summary(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let account = request.account();
    let numbers = [
        ("Users", account.all(Kind::User).count()),
        ("Groups", account.all(Kind::Group).count()),
        ("Roles", account.all(Kind::Role).count()),
        ("Policies", account.policies.len()),
        ("Providers", account.providers.len()),
        ("UsersQuota", MAX_ENTITIES),
        ("GroupsQuota", MAX_ENTITIES),
        ("RolesQuota", MAX_ENTITIES),
        ("GroupsPerUserQuota", MAX_GROUPS),
        ("AccessKeysPerUserQuota", keys::MAX_KEYS),
        ("AttachedPoliciesPerUserQuota", attachments::MAX_ATTACHED),
        ("PolicySizeQuota", policy::MAX_BYTES),
    ];
    xml.element("SummaryMap", |xml| {
        for (name, number) in numbers {
            xml.element("entry", |xml| {
                xml.text("key", name);
                xml.text("value", number);
            });
        }
    });
    Ok(Vec::new())
}

pub(super) fn users_in<'a>(
    request: &Request<'a>,
    group: &'a Entity,
) -> impl Iterator<Item = &'a Parsed> {
    let users = request.account().all(Kind::User);
    users.filter(|user| user.entity.groups.contains(&group.id))
}

/// Returns the trust policy in a parameter, which replaces `old`.
fn trust_in(request: &Request<'_>, name: &str, old: Option<&Policy>) -> Result<Policy> {
    let text = request.parameters.required(name)?;
    Ok(Policy::of_kind(policy::Kind::Trust, text)?.bound(old, request.directory))
}

fn set_role(role: &mut RoleSettings, parameters: &Parameters) -> Result<()> {
    if let Some(description) = parameters.description()? {
        role.description = description.into();
    }
    let seconds = parameters.number("MaxSessionDuration", DEFAULT_SECONDS..=MAX_SECONDS)?;
    role.max_session_s = seconds.unwrap_or(role.max_session_s);
    Ok(())
}

fn write_page<'a>(
    request: &Request<'_>,
    xml: &mut XmlWriter,
    name: &str,
    all: impl Iterator<Item = &'a Parsed>,
) -> Rows {
    let all = all.map(|record| (record.entity.name.to_ascii_lowercase(), &record.entity));
    let page = request.page(xml, all)?;
    members(xml, name, page, |xml, entity| write(request, xml, entity));
    Ok(Vec::new())
}

pub(crate) fn write(request: &Request<'_>, xml: &mut XmlWriter, entity: &Entity) {
    let title = entity.kind.title();
    xml.text("Path", &entity.path);
    xml.text(&format!("{title}Name"), &entity.name);
    xml.text(&format!("{title}Id"), &entity.id);
    xml.text("Arn", request.arn_of(entity));
    write_created(xml, entity.created_ms);
    if let Some(role) = &entity.role {
        xml.text("AssumeRolePolicyDocument", encode(role.trust.as_bytes()));
        xml.text("Description", &role.description);
        xml.text("MaxSessionDuration", role.max_session_s);
        match &role.policy_source {
            Some(PolicySource::Claim(claim)) => xml.text("KvfsPolicyClaim", claim),
            Some(PolicySource::Fixed(names)) => xml.text("KvfsPolicyNames", names),
            None => {}
        }
    }
    tags::write(xml, &entity.tags);
}
