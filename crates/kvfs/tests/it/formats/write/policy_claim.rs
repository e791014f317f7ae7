//! The example of a role whose sessions get their policies from a claim.

use harness::RoleCluster;

use super::{Request, User};

pub(super) fn write(store: &RoleCluster) -> Request {
    let owner = User::create(store, "claims");
    let trust = serde_json::json!({"Statement": {
        "Effect": "Allow",
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Principal": {"Federated": "arn:aws:iam::claims:oidc-provider/id.invalid"},
        "Condition": {"StringEquals": {"id.invalid:aud": "kvfs"}},
    }});
    let role = "RoleName=people&KvfsPolicyClaim=policy";
    owner.send(
        "POST ",
        &[],
        &format!("Action=CreateRole&{role}&AssumeRolePolicyDocument={trust}"),
    );
    Request::S3(owner.request("POST ", &[], "Action=ListRoles"))
}
