//! The request that an action of IAM or STS gets, with the lookups that all actions share.

use domain::id::hex;
use domain::timestamp::rfc3339;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::xml::XmlWriter;

use super::directory::{Account, Parsed};
use super::parameters::{Parameters, shown};
use super::rows::{self, Entity, Kind, Managed, Provider, Row};
use super::{Directory, Identities};
use crate::access::arn::{Arn, account_number, is_account};
use crate::access::caller::Member;
use crate::access::{
    AccessRequest, Budget, Caller, Case, MemberKind, Scope, Values, Verdict, authorize,
};

/// The configuration rows that an action writes. Each identity is stored as such a row.
pub(super) type Rows = Result<Vec<Row>>;

/// The resource of an action, against which the permission is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum On {
    /// The entity in `UserName`, `GroupName` or `RoleName`.
    Entity(Kind),
    /// The user in `UserName`, or else the caller.
    UserOrSelf,
    /// The managed policy in `PolicyArn`, or the new one in `PolicyName`.
    Policy,
    /// The instance profile in `InstanceProfileName`.
    Profile,
    /// The provider in `OpenIDConnectProviderArn`, or the new one in `Url`.
    Provider,
    /// The user or role in `PolicySourceArn`.
    Source,
    /// The whole account.
    Account,
    /// An action of STS, which issues or describes temporary credentials. These actions check
    /// permissions themselves.
    Session,
}

/// The decision about a request for S3: `allowed`, `explicitDeny` or `implicitDeny`, and why.
pub type Explanation = (&'static str, String);

/// A request whose signature was checked.
pub struct Request<'a> {
    /// The store, which has the accounts and their access keys.
    pub store: &'a dyn Identities,
    /// A snapshot of all users, groups, roles and policies.
    pub directory: &'a Directory,
    /// The sender of the request.
    pub caller: &'a Caller,
    /// The id of the key that has signed the request.
    pub key_id: Option<&'a str>,
    /// Its parameters.
    pub parameters: &'a Parameters,
    /// The request's values for the condition keys of policies.
    pub values: Values<'a>,
    /// Decides a request as the S3 API would.
    pub explain: &'a dyn Fn(&AccessRequest<'_, '_>) -> Explanation,
    /// The wall clock.
    pub now_ms: u64,
}

impl<'a> Request<'a> {
    /// Returns the name of the caller's account.
    pub(super) fn account_name(&self) -> &'a str {
        self.caller.account().unwrap_or_default()
    }

    pub(super) fn account(&self) -> &'a Account {
        self.directory.account(self.account_name())
    }

    /// Returns the ARN of something in the caller's account, such as `user/ann`.
    pub(super) fn arn(&self, resource: &str) -> String {
        format!(
            "arn:aws:iam::{}:{resource}",
            account_number(self.account_name())
        )
    }

    pub(super) fn arn_of(&self, entity: &Entity) -> String {
        self.arn(&format!(
            "{}{}{}",
            entity.kind.word(),
            entity.path,
            entity.name
        ))
    }

    /// Returns the ARN of a policy. `key` is its name in [`Entity::attached`].
    pub(super) fn arn_of_policy(&self, key: &str, policy: &Managed) -> String {
        let resource = format!("policy{}{}", policy.path, policy.name);
        if key.starts_with("aws/") {
            return format!("arn:aws:iam::aws:{resource}");
        }
        self.arn(&resource)
    }

    /// Returns a new id that begins like those of AWS.
    pub(super) fn new_id(&self, prefix: &str) -> String {
        format!(
            "{prefix}{}",
            hex(&self.store.generate()[..8]).to_ascii_uppercase()
        )
    }

    /// Returns what the caller's own policies say about an action.
    pub(super) fn own_permission(&self, action: &str, resource: &str) -> Verdict<'a> {
        // A condition must see the canonical ARN of the policy, however the request spells it.
        let values = |key: &str, any_case| match key {
            "iam:policyarn" => {
                let (key, policy) = self.policy().ok()?;
                Some(vec![self.arn_of_policy(&key, policy)])
            }
            _ => (self.values)(key, any_case),
        };
        authorize(
            Scope::Account,
            &AccessRequest {
                caller: self.caller,
                action,
                resource,
                grant: None,
                case: Case::Exact,
                values: &values,
                budget: &Budget::default(),
            },
        )
    }

    /// Fails unless the caller's own policies allow `action` on `resource`.
    pub(super) fn authorize(&self, action: &str, resource: &str) -> Result<()> {
        let name = self.caller.name();
        let is_user = |member: &Member| member.kind == MemberKind::User;
        let is_disabled = self.caller.member().is_some_and(is_user)
            && self.directory.is_disabled(self.account_name(), &name);
        match self.own_permission(action, resource) {
            Verdict::DeniedBy(_) if is_disabled => {
                let message = format!("{action} is denied, because the user {name} is disabled.");
                Err(S3Error::new(Code::AccessDenied, message))
            }
            Verdict::DeniedBy(source) => {
                let statement = source.policy.describe(source.statement);
                let message = format!("{action} is denied by {statement} of {}.", source.label);
                Err(S3Error::new(Code::AccessDenied, message))
            }
            permission if permission.is_allowed() && self.caller.account().is_some() => Ok(()),
            _ => Err(self.denied(action)),
        }
    }

    pub(super) fn denied(&self, action: &str) -> S3Error {
        let who = self.caller.principal().unwrap_or("this caller".into());
        S3Error::new(
            Code::AccessDenied,
            format!("No policy allows {action} to {who} here."),
        )
    }

    /// Returns the entity that the parameters name.
    pub(super) fn entity(&self, kind: Kind) -> Result<&'a Parsed> {
        let name = self.parameters.required(&format!("{}Name", kind.title()))?;
        self.account()
            .named(kind, name)
            .ok_or_else(|| missing(kind.word(), name))
    }

    /// Returns the user in `UserName`, or else the caller. `None` for the account itself.
    pub(super) fn user_or_self(&self) -> Result<Option<&'a Parsed>> {
        match (self.parameters.get("UserName"), self.caller.member()) {
            (None, None) => Ok(None),
            (None, Some(own)) if own.kind == MemberKind::User => {
                let found = self.account().with_id(&own.id);
                found.map(Some).ok_or_else(|| missing("user", &own.name))
            }
            _ => self.entity(Kind::User).map(Some),
        }
    }

    /// Returns the user or role in `PolicySourceArn`.
    pub(super) fn source(&self) -> Result<&'a Parsed> {
        let text = self.parameters.required("PolicySourceArn")?;
        let found = [Kind::User, Kind::Role].into_iter().find_map(|kind| {
            self.account()
                .named(kind, self.own_arn(text, kind.word())?.name())
        });
        found.ok_or_else(|| missing("user or role", text))
    }

    /// Returns the policy in `PolicyArn`, and its name in [`Entity::attached`].
    pub(super) fn policy(&self) -> Result<(String, &'a Managed)> {
        let text = self.parameters.required("PolicyArn")?;
        let key = match text.strip_prefix("arn:aws:iam::aws:policy/") {
            Some(name) => Some(format!("aws/{name}")),
            None => self.own_arn(text, "policy").map(|arn| arn.name().into()),
        };
        let key = key.unwrap_or_default().to_ascii_lowercase();
        let found = self
            .account()
            .policy(&key)
            .ok_or_else(|| missing("policy", text))?;
        Ok((key, &found.managed))
    }

    /// Returns the provider in `OpenIDConnectProviderArn`.
    pub(super) fn provider(&self) -> Result<&'a Provider> {
        let text = self.parameters.required("OpenIDConnectProviderArn")?;
        let arn = self.own_arn(text, "oidc-provider");
        let found = arn.and_then(|arn| self.account().providers.get(arn.rest));
        found.ok_or_else(|| missing("provider", text))
    }

    fn own_arn<'t>(&self, text: &'t str, kind: &str) -> Option<Arn<'t>> {
        let is_own =
            |arn: &Arn<'_>| arn.account.is_empty() || is_account(self.account_name(), arn.account);
        Arn::parse(text).filter(|arn| arn.kind == kind && is_own(arn))
    }

    /// Returns the path of a row of the caller's account.
    pub(super) fn path(&self, table: &str, name: &str) -> String {
        rows::path(self.account_name(), table, name)
    }

    pub(super) fn save(&self, entity: &Entity) -> Rows {
        Ok(vec![rows::row(
            self.path("entity", &entity.id),
            entity,
            None,
        )])
    }

    /// Returns the rows that change the entity that the parameters name.
    pub(super) fn edit(&self, kind: Kind, edit: impl FnOnce(&mut Entity) -> Result<()>) -> Rows {
        let mut entity = self.entity(kind)?.entity.clone();
        edit(&mut entity)?;
        self.save(&entity)
    }

    /// Returns the items of the requested page, and writes whether there are more. `items` are in
    /// the order of their keys.
    pub(super) fn page<T>(
        &self,
        xml: &mut XmlWriter,
        items: impl Iterator<Item = (String, T)>,
    ) -> Result<Vec<T>> {
        let most = self.parameters.number("MaxItems", 1..=1000)?.unwrap_or(100) as usize;
        let after = self.parameters.get("Marker").unwrap_or_default();
        let mut rest = items.filter(|(key, _)| key.as_str() > after);
        let page: Vec<_> = rest.by_ref().take(most).collect();
        let last = rest.next().and(page.last());
        xml.text("IsTruncated", last.is_some());
        if let Some((key, _)) = last {
            xml.text("Marker", key);
        }
        Ok(page.into_iter().map(|(_, item)| item).collect())
    }

    /// Returns a test for whether a path begins with the parameter `PathPrefix`.
    pub(super) fn below_prefix(&self) -> impl Fn(&str) -> bool + use<'a> {
        let prefix = self.parameters.get("PathPrefix").unwrap_or_default();
        move |path| path.starts_with(prefix)
    }
}

/// Writes the XML element `name`, with one `member` element for each item.
pub(super) fn members<T>(
    xml: &mut XmlWriter,
    name: &str,
    items: impl IntoIterator<Item = T>,
    write: impl Fn(&mut XmlWriter, T),
) {
    xml.element(name, |xml| {
        for item in items {
            xml.element("member", |xml| write(xml, item));
        }
    });
}

pub(super) fn write_created(xml: &mut XmlWriter, ms: u64) {
    xml.text("CreateDate", rfc3339(ms));
}

pub(super) fn missing(what: &str, name: &str) -> S3Error {
    S3Error::new(
        Code::NoSuchEntity,
        format!("There is no {what} {}.", shown(name)),
    )
}

pub(super) fn exists(what: &str, name: &str) -> S3Error {
    S3Error::new(
        Code::EntityAlreadyExists,
        format!("The {what} {name} already exists."),
    )
}

/// Fails if `count` exceeds `most`. `what` names the counted things in the message.
pub(super) fn at_most(count: usize, most: usize, what: &str) -> Result<()> {
    if count > most {
        return Err(S3Error::new(
            Code::LimitExceeded,
            format!("The limit is {most} {what}."),
        ));
    }
    Ok(())
}
