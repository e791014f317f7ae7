//! The condition keys and variables that each kind of policy can use.
//!
//! The table has the keys of S3 and the global keys in AWS's Service Authorization Reference, as of
//! September 2026. A key that kvfs cannot give a value is refused, because a condition on it would
//! always or never hold.

use self::Support::{Everywhere, InIdentityPolicies, InTrustPolicies, OfRequests, Refused};
use super::Kind;
use super::principal::Principal;

/// The claims of an OIDC token that its temporary credentials keep.
pub const SESSION_CLAIMS: [&str; 3] = ["sub", "email", "preferred_username"];

/// The other claims in MinIO's manual ("OpenID Policy Variables"). Temporary credentials keep such
/// a claim only if one of their policies uses it.
#[rustfmt::skip]
pub const FURTHER_CLAIMS: [&str; 19] = [
    "address", "aud", "birthdate", "client_id", "family_name", "gender", "given_name", "groups",
    "iss", "jti", "middle_name", "name", "nickname", "phone_number", "picture", "profile", "scope",
    "upn", "website",
];

/// The condition key for the kind of server-side encryption.
pub const ENCRYPTION: &str = "s3:x-amz-server-side-encryption";

/// The condition key for the KMS key.
pub const KMS_KEY: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";

/// The condition key for the algorithm of SSE-C.
pub const CLIENT_ALGORITHM: &str = "s3:x-amz-server-side-encryption-customer-algorithm";

/// The policies that can use a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Support {
    Everywhere,
    /// Bucket policies and identity policies.
    OfRequests,
    InIdentityPolicies,
    InTrustPolicies,
    /// No policy can use the key, for the given reason.
    Refused(&'static str),
}

/// All condition keys in lower case. An entry that ends with `/` or `-` is a prefix of many keys.
#[rustfmt::skip]
const TABLE: &[(Support, &[&str])] = &[
    (Everywhere, &[
        "aws:currenttime", "aws:epochtime", "aws:principalaccount", "aws:principalarn",
        "aws:principaltype", "aws:sourceip", "aws:userid", "aws:username",
    ]),
    (OfRequests, &[
        "aws:principalisawsservice", "aws:referer", "aws:requestedregion", "aws:resourceaccount",
        "aws:securetransport", "aws:useragent", "aws:viaawsservice", "s3:authtype", "s3:delimiter",
        "s3:existingobjecttag/", "s3:if-match", "s3:if-none-match", "s3:locationconstraint",
        "s3:max-keys", "s3:object-lock-legal-hold", "s3:object-lock-mode",
        "s3:object-lock-remaining-retention-days", "s3:object-lock-retain-until-date",
        "s3:objectcreationoperation", "s3:prefix", "s3:requestobjecttag/",
        "s3:requestobjecttagkeys", "s3:resourceaccount", "s3:signatureage", "s3:signatureversion",
        "s3:tlsversion", "s3:versionid", "s3:x-amz-acl", "s3:x-amz-content-sha256",
        "s3:x-amz-copy-source", "s3:x-amz-grant-", "s3:x-amz-metadata-directive",
        "s3:x-amz-object-ownership", ENCRYPTION, KMS_KEY, CLIENT_ALGORITHM,
        "s3:x-amz-storage-class", "s3:x-amz-website-redirect-location",
    ]),
    (InIdentityPolicies, &[
        "iam:policyarn", "jwt:email", "jwt:preferred_username", "jwt:sub", "kvfs:pairedbucket",
    ]),
    (InTrustPolicies, &["sts:externalid", "sts:rolesessionname"]),
    (Refused("there are no VPCs; use aws:SourceIp"), &[
        "aws:ec2instancesourceprivateipv4", "aws:ec2instancesourcevpc", "aws:sourcevpc",
        "aws:sourcevpcarn", "aws:sourcevpce", "aws:vpceaccount", "aws:vpceorgid",
        "aws:vpceorgpaths", "aws:vpcsourceip",
    ]),
    (Refused("there are no organizations; use aws:PrincipalAccount"), &[
        "aws:assumedroot", "aws:principalorgid", "aws:principalorgpaths", "aws:resourceorgid",
        "aws:resourceorgpaths", "aws:sourceorgid", "aws:sourceorgpaths",
    ]),
    (Refused("no service of AWS calls this store"), &[
        "aws:calledvia", "aws:calledviaawsmcp", "aws:calledviafirst", "aws:calledvialast",
        "aws:chatbotsourcearn", "aws:ismcpserviceaction", "aws:principalservicename",
        "aws:principalservicenameslist", "aws:sourceaccount", "aws:sourcearn", "aws:sourceowner",
        "aws:viaawsmcpservice", "s3:deliverysourcearn", "s3:logtype",
        "s3:resourcearnbeingauthorized",
    ]),
    (Refused("there is no MFA; require it at your OIDC provider"), &[
        "aws:multifactorauthage", "aws:multifactorauthpresent",
    ]),
    (Refused("sessions do not keep it; use the trust policy, or `kvfs user revoke`"), &[
        "aws:federatedprovider", "aws:sourceidentity", "aws:tokenissuetime",
    ]),
    (Refused("only the tags of objects can decide about access"), &[
        "aws:principaltag/", "aws:requesttag/", "aws:resourcetag/", "aws:tagkeys", "s3:buckettag/",
    ]),
    (Refused("there are no access points and no access grants"), &[
        "s3:accessgrantscope", "s3:accessgrantsinstancearn", "s3:accessgrantslocationscope",
        "s3:accesspointnetworkorigin", "s3:accesspointtag/", "s3:dataaccesspointaccount",
        "s3:dataaccesspointarn",
    ]),
    (Refused("this store lacks the feature that it belongs to"), &[
        "s3:annotation-prefix", "s3:destinationregion", "s3:existingjoboperation",
        "s3:existingjobpriority", "s3:inventoryaccessibleoptionalfields",
        "s3:isreplicationpauserequest", "s3:jobsuspendedcause", "s3:max-annotation-results",
        "s3:object-lock-event-hold", "s3:object-lock-event-hold-duration-days",
        "s3:requestjoboperation", "s3:requestjobpriority", "s3:x-amz-bucket-namespace",
        "s3:x-amz-object-annotation-directive", "s3:x-amz-object-if-match",
    ]),
];

/// Returns the usual spelling of a key, if a statement with these principals can use it. That is
/// lower case, except for the names of tags and claims.
pub(super) fn spelling(key: &str, kind: Kind, principals: &[Principal]) -> Option<String> {
    let is_usable = match support(key) {
        Some(Everywhere) => true,
        Some(OfRequests) => kind != Kind::Trust,
        Some(InIdentityPolicies) => kind == Kind::Identity,
        Some(InTrustPolicies) => kind == Kind::Trust,
        Some(Refused(_)) | None => false,
    };
    if is_usable {
        return Some(match key.split_once('/') {
            Some((group, tag)) => format!("{}/{tag}", group.to_ascii_lowercase()),
            None => key.to_ascii_lowercase(),
        });
    }

    // Otherwise the key can be a claim of an OIDC provider, written as `HOST:CLAIM`. The provider
    // must be one of the principals, which is possible only in a trust policy.
    principals.iter().find_map(|principal| {
        let Principal::Provider { host, .. } = principal else {
            return None;
        };
        let claim = key.strip_prefix(host.as_str())?.strip_prefix(':')?;
        (!claim.is_empty()).then(|| key.to_string())
    })
}

/// Returns why a policy cannot use a key.
pub(super) fn problem(key: &str) -> String {
    let why = match support(key) {
        Some(Refused(why)) => why,
        Some(_) => "it belongs in another kind of policy",
        None => "it is unknown",
    };
    format!("the condition key {key} is not supported here: {why}")
}

/// Returns whether an identity policy can have a condition on this key.
pub fn is_key(key: &str) -> bool {
    spelling(key, Kind::Identity, &[]).is_some()
}

/// Returns whether a key of a trust policy is a claim of a token.
pub(super) fn is_claim(key: &str) -> bool {
    support(key) != Some(Everywhere) && !key.starts_with("sts:")
}

/// Returns whether requests for an action can have a value for `key`. If they cannot, a condition
/// on that key holds always or never, which its author does not intend.
pub fn has_value(action: &str, key: &str) -> bool {
    let is_put = action == "s3:PutObject";
    match key.split('/').next().unwrap_or_default() {
        "s3:prefix" | "s3:delimiter" | "s3:max-keys" => action.starts_with("s3:ListBucket"),
        "s3:requestobjecttag" | "s3:requestobjecttagkeys" => is_put || action.ends_with("Tagging"),
        "s3:existingobjecttag" => {
            let others = ["s3:DeleteObject", "s3:DeleteObjectVersion"];
            action.contains("Object") && !is_put && !others.contains(&action)
        }
        "s3:objectcreationoperation" | "s3:if-none-match" => is_put,
        "s3:if-match" => is_put || action.starts_with("s3:DeleteObject"),
        "s3:locationconstraint" | "s3:x-amz-object-ownership" => action == "s3:CreateBucket",
        "s3:object-lock-legal-hold" => is_put || action == "s3:PutObjectLegalHold",
        key if key.starts_with("s3:object-lock-") => is_put || action == "s3:PutObjectRetention",
        _ => true,
    }
}

/// Returns the claim that a key in lower case names, if that is one of the [`FURTHER_CLAIMS`].
pub(super) fn further_claim(key: &str) -> Option<&'static str> {
    let name = key.strip_prefix("jwt:")?;
    FURTHER_CLAIMS.into_iter().find(|claim| *claim == name)
}

fn support(key: &str) -> Option<Support> {
    let key = key.to_ascii_lowercase();
    if further_claim(&key).is_some() {
        return Some(InIdentityPolicies);
    }
    let fits = |name: &&str| key == *name || name.ends_with(['/', '-']) && key.starts_with(name);
    let row = TABLE.iter().find(|(_, names)| names.iter().any(fits));
    row.map(|(support, _)| *support)
}
