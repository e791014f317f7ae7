//! All actions of IAM and STS, and the check of their permission.
//!
//! `RevokeUserSessions` and `RevokeRoleSessions` exist only in kvfs.
//! `AssumeRoleWithClientGrants` comes from MinIO.

mod absent;
pub(crate) mod attachments;
pub(crate) mod entities;
mod keys;
mod managed;
mod profiles;
mod removal;
mod simulation;
mod tagging;

use s3_wire::error::Result;
use s3_wire::xml::XmlWriter;

use super::request::On::{
    self, Account, Entity, Policy, Profile, Provider, Session, Source, UserOrSelf,
};
use super::request::{Request, Rows};
use super::rows::Kind::{Group, Role, User};
use super::rows::{Row, host_of};
use super::{providers, sts};

/// An action.
pub struct Action {
    /// Its name in a request, such as `CreateUser`.
    pub name: &'static str,
    /// Its name in a policy, such as `iam:CreateUser`.
    pub permission: &'static str,
    /// Its name in metrics and logs, such as `iam.CreateUser`.
    pub operation: &'static str,
    on: On,
    run: fn(&Request<'_>, &mut XmlWriter) -> Rows,
}

macro_rules! actions {
    ($($service:literal $name:ident $on:expr, $run:expr;)*) => {
        /// All actions.
        pub static ALL: &[Action] = &[$(Action {
            name: stringify!($name),
            permission: concat!($service, ":", stringify!($name)),
            operation: concat!($service, ".", stringify!($name)),
            on: $on,
            run: $run,
        },)*];
    };
}

actions! {
    "iam" CreateUser Entity(User), |r, xml| entities::create(r, User, xml);
    "iam" GetUser UserOrSelf, entities::get_user;
    "iam" ListUsers Account, |r, xml| entities::list(r, User, xml);
    "iam" UpdateUser Entity(User), |r, _| entities::rename(r, User);
    "iam" DeleteUser Entity(User), |r, xml| removal::delete(r, User, xml);
    "iam" PutUserPolicy Entity(User), |r, _| attachments::put(r, User);
    "iam" GetUserPolicy Entity(User), |r, xml| attachments::get(r, User, xml);
    "iam" ListUserPolicies Entity(User), |r, xml| attachments::list(r, User, xml);
    "iam" DeleteUserPolicy Entity(User), |r, _| attachments::delete(r, User);
    "iam" AttachUserPolicy Entity(User), |r, _| attachments::attach(r, User);
    "iam" DetachUserPolicy Entity(User), |r, _| attachments::detach(r, User);
    "iam" ListAttachedUserPolicies Entity(User), |r, xml| attachments::attached(r, User, xml);
    "iam" RevokeUserSessions Entity(User), |r, _| entities::revoke(r, User);

    "iam" CreateGroup Entity(Group), |r, xml| entities::create(r, Group, xml);
    "iam" GetGroup Entity(Group), entities::get_group;
    "iam" ListGroups Account, |r, xml| entities::list(r, Group, xml);
    "iam" UpdateGroup Entity(Group), |r, _| entities::rename(r, Group);
    "iam" DeleteGroup Entity(Group), |r, xml| removal::delete(r, Group, xml);
    "iam" PutGroupPolicy Entity(Group), |r, _| attachments::put(r, Group);
    "iam" GetGroupPolicy Entity(Group), |r, xml| attachments::get(r, Group, xml);
    "iam" ListGroupPolicies Entity(Group), |r, xml| attachments::list(r, Group, xml);
    "iam" DeleteGroupPolicy Entity(Group), |r, _| attachments::delete(r, Group);
    "iam" AttachGroupPolicy Entity(Group), |r, _| attachments::attach(r, Group);
    "iam" DetachGroupPolicy Entity(Group), |r, _| attachments::detach(r, Group);
    "iam" ListAttachedGroupPolicies Entity(Group), |r, xml| attachments::attached(r, Group, xml);

    "iam" CreateRole Entity(Role), |r, xml| entities::create(r, Role, xml);
    "iam" GetRole Entity(Role), entities::get_role;
    "iam" ListRoles Account, |r, xml| entities::list(r, Role, xml);
    "iam" UpdateRole Entity(Role), entities::update_role;
    "iam" DeleteRole Entity(Role), |r, _| entities::delete(r, Role);
    "iam" PutRolePolicy Entity(Role), |r, _| attachments::put(r, Role);
    "iam" GetRolePolicy Entity(Role), |r, xml| attachments::get(r, Role, xml);
    "iam" ListRolePolicies Entity(Role), |r, xml| attachments::list(r, Role, xml);
    "iam" DeleteRolePolicy Entity(Role), |r, _| attachments::delete(r, Role);
    "iam" AttachRolePolicy Entity(Role), |r, _| attachments::attach(r, Role);
    "iam" DetachRolePolicy Entity(Role), |r, _| attachments::detach(r, Role);
    "iam" ListAttachedRolePolicies Entity(Role), |r, xml| attachments::attached(r, Role, xml);
    "iam" RevokeRoleSessions Entity(Role), |r, _| entities::revoke(r, Role);

    "iam" AddUserToGroup Entity(Group), entities::join;
    "iam" RemoveUserFromGroup Entity(Group), entities::leave;
    "iam" ListGroupsForUser Entity(User), entities::list_groups;
    "iam" UpdateRoleDescription Entity(Role), entities::update_role;
    "iam" UpdateAssumeRolePolicy Entity(Role), entities::update_trust;
    "iam" GetAccountSummary Account, entities::summary;
    "iam" SimulatePrincipalPolicy Source, simulation::simulate;

    "iam" CreateAccessKey UserOrSelf, keys::create;
    "iam" ListAccessKeys UserOrSelf, keys::list;
    "iam" UpdateAccessKey UserOrSelf, keys::update;
    "iam" DeleteAccessKey UserOrSelf, keys::delete;

    "iam" GetLoginProfile UserOrSelf, absent::login_profile;
    "iam" DeleteLoginProfile UserOrSelf, absent::login_profile;
    "iam" ListMFADevices UserOrSelf, |r, xml| absent::list(r, "MFADevices", xml);
    "iam" ListVirtualMFADevices Account, absent::list_virtual_devices;
    "iam" ListSSHPublicKeys UserOrSelf, |r, xml| absent::list(r, "SSHPublicKeys", xml);
    "iam" ListSigningCertificates UserOrSelf, |r, xml| absent::list(r, "Certificates", xml);
    "iam" ListServiceSpecificCredentials UserOrSelf, absent::list_service_credentials;

    "iam" CreateInstanceProfile Profile, profiles::create;
    "iam" GetInstanceProfile Profile, profiles::get;
    "iam" ListInstanceProfiles Account, profiles::list;
    "iam" ListInstanceProfilesForRole Entity(Role), profiles::list_for_role;
    "iam" DeleteInstanceProfile Profile, profiles::delete;
    "iam" AddRoleToInstanceProfile Profile, profiles::add_role;
    "iam" RemoveRoleFromInstanceProfile Profile, profiles::remove_role;

    "iam" CreatePolicy Policy, managed::create;
    "iam" GetPolicy Policy, managed::get;
    "iam" ListPolicies Account, managed::list;
    "iam" DeletePolicy Policy, managed::delete;
    "iam" CreatePolicyVersion Policy, managed::create_version;
    "iam" GetPolicyVersion Policy, managed::get_version;
    "iam" ListPolicyVersions Policy, managed::list_versions;
    "iam" SetDefaultPolicyVersion Policy, managed::set_default;
    "iam" DeletePolicyVersion Policy, managed::delete_version;
    "iam" ListEntitiesForPolicy Policy, managed::list_holders;

    "iam" CreateOpenIDConnectProvider Provider, providers::create;
    "iam" GetOpenIDConnectProvider Provider, providers::get;
    "iam" ListOpenIDConnectProviders Account, providers::list;
    "iam" DeleteOpenIDConnectProvider Provider, providers::delete;
    "iam" AddClientIDToOpenIDConnectProvider Provider, providers::add_client;
    "iam" RemoveClientIDFromOpenIDConnectProvider Provider, providers::remove_client;
    "iam" UpdateOpenIDConnectProviderThumbprint Provider, providers::set_thumbprints;

    "iam" TagUser Entity(User), |r, _| tagging::add(r, Entity(User));
    "iam" UntagUser Entity(User), |r, _| tagging::remove(r, Entity(User));
    "iam" ListUserTags Entity(User), |r, xml| tagging::list(r, Entity(User), xml);
    "iam" TagRole Entity(Role), |r, _| tagging::add(r, Entity(Role));
    "iam" UntagRole Entity(Role), |r, _| tagging::remove(r, Entity(Role));
    "iam" ListRoleTags Entity(Role), |r, xml| tagging::list(r, Entity(Role), xml);
    "iam" TagPolicy Policy, |r, _| tagging::add(r, Policy);
    "iam" UntagPolicy Policy, |r, _| tagging::remove(r, Policy);
    "iam" ListPolicyTags Policy, |r, xml| tagging::list(r, Policy, xml);
    "iam" TagInstanceProfile Profile, |r, _| tagging::add(r, Profile);
    "iam" UntagInstanceProfile Profile, |r, _| tagging::remove(r, Profile);
    "iam" ListInstanceProfileTags Profile, |r, xml| tagging::list(r, Profile, xml);
    "iam" TagOpenIDConnectProvider Provider, |r, _| tagging::add(r, Provider);
    "iam" UntagOpenIDConnectProvider Provider, |r, _| tagging::remove(r, Provider);
    "iam" ListOpenIDConnectProviderTags Provider, |r, xml| tagging::list(r, Provider, xml);

    "sts" AssumeRole Session, sts::assume_role;
    "sts" AssumeRoleWithClientGrants Session, sts::assume_with_token;
    "sts" AssumeRoleWithWebIdentity Session, sts::assume_with_token;
    "sts" GetCallerIdentity Session, sts::caller_identity;
    "sts" GetSessionToken Session, sts::session_token;
}

impl Action {
    /// Returns the action with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|action| action.name == name)
    }

    /// Returns the XML namespace of its responses.
    pub fn namespace(&self) -> &'static str {
        match self.on {
            Session => "https://sts.amazonaws.com/doc/2011-06-15/",
            _ => "https://iam.amazonaws.com/doc/2010-05-08/",
        }
    }

    /// Returns the ARN against which the action's permission is checked. For an existing entity,
    /// the ARN has the stored name and path, so that another spelling cannot evade a `Deny`.
    pub fn resource(&self, request: &Request<'_>) -> String {
        let given = |name: &str| request.parameters.get(name).unwrap_or_default();
        let creates = self.name.starts_with("Create");
        let path = creates.then(|| request.parameters.get("Path")).flatten();
        let new = |kind: &str, name| {
            request.arn(&format!("{kind}{}{}", path.unwrap_or("/"), given(name)))
        };
        match self.on {
            Entity(kind) => match request.entity(kind) {
                Ok(found) => request.arn_of(&found.entity),
                Err(_) => new(kind.word(), &format!("{}Name", kind.title())),
            },
            UserOrSelf => match request.user_or_self() {
                Ok(Some(found)) => request.arn_of(&found.entity),
                Ok(None) => request.arn("root"),
                Err(_) => new("user", "UserName"),
            },
            Policy if self.name == "CreatePolicy" => new("policy", "PolicyName"),
            Policy => match request.policy() {
                Ok((key, found)) => request.arn_of_policy(&key, found),
                Err(_) => given("PolicyArn").into(),
            },
            Profile => match profiles::named(request) {
                Ok(found) => profiles::arn(request, found),
                Err(_) => new("instance-profile", "InstanceProfileName"),
            },
            Provider if creates => request.arn(&format!("oidc-provider/{}", host_of(given("Url")))),
            Provider => match request.provider() {
                Ok(found) => request.arn(&format!("oidc-provider/{}", host_of(&found.url))),
                Err(_) => given("OpenIDConnectProviderArn").into(),
            },
            Source => match request.source() {
                Ok(found) => request.arn_of(&found.entity),
                Err(_) => given("PolicySourceArn").into(),
            },
            Session if self.name.starts_with("AssumeRole") => given("RoleArn").into(),
            Account | Session => "*".into(),
        }
    }

    /// Checks the permission and runs the action. Returns the rows to commit, and the response to
    /// send after the commit.
    pub fn run(&self, request: &Request<'_>, request_id: &str) -> Result<(Vec<Row>, String)> {
        if self.on != Session {
            request.authorize(self.permission, &self.resource(request))?;
        }
        let mut rows = Ok(Vec::new());
        let root = format!("{}Response", self.name);
        let response = XmlWriter::document(&root, self.namespace(), |xml| {
            xml.element(&format!("{}Result", self.name), |xml| {
                rows = (self.run)(request, xml)
            });
            xml.element("ResponseMetadata", |xml| xml.text("RequestId", request_id));
        });
        let rows = rows?;
        request.parameters.check_all_read()?;
        Ok((rows, response))
    }
}
