//! Identifies the holder of an access key for the admin API.

use std::time::Duration;

use admin_api::caller::{AdminPermission, SignedIn};
use axum::body::Bytes;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use iam::access::survey::permission_in_acl;
use iam::access::{AccessRequest, Budget, Caller, Case, Scope, Verdict, authorize};
use iam::{ADMIN, Identities, operators};
use s3_wire::error::{Code, Result, S3Error};

use super::S3Service;
use super::audit::AuditContext;
use super::context::RequestContext;
use super::operations::identities::{authenticate, signing};
use super::origin::Origin;
use super::signer::Signer;
use crate::subject::Subject;

/// Maximum wait for the newest access keys, in a request that must also work while the metadata has
/// no leader.
const FRESH_WITHIN: Duration = Duration::from_secs(2);

/// The sender of a request for the admin API.
#[derive(Clone)]
pub struct AdminCaller {
    /// The sender's identity in policies. The admin token acts as the account `admin`.
    pub caller: Caller,
    /// The id of its access key. `None` for the admin token.
    pub key: Option<String>,
    /// The sender's admin permission.
    pub permission: AdminPermission,
    /// `None` for the admin token.
    signer: Option<Signer>,
    s3_service: S3Service,
    origin: Origin,
    headers: HeaderMap,
}

impl AdminCaller {
    /// Returns the sender of a request whose admin token was checked.
    pub fn with_token(s3_service: &S3Service, parts: &Parts) -> Self {
        Self {
            caller: Caller::Account(ADMIN.into()),
            key: None,
            permission: AdminPermission::Root,
            signer: None,
            s3_service: s3_service.clone(),
            origin: Origin {
                signing: Some(signing(parts)),
                ..Origin::of(s3_service, parts)
            },
            headers: parts.headers.clone(),
        }
    }

    /// Verifies the signature of a request, unless the web console has verified its session. With
    /// `is_urgent`, the last known access keys are used if the newest ones cannot be read in time.
    pub async fn verify(
        s3_service: &S3Service,
        parts: &Parts,
        body: &Bytes,
        is_urgent: bool,
    ) -> Result<Self> {
        let signer = match parts.extensions.get::<SignedIn>() {
            Some(session) => {
                Signer::verify(
                    s3_service,
                    &session.id,
                    session.token.clone(),
                    |_, _| Ok(()),
                )?
                .0
            }
            None => {
                let hash = parts.headers.get("x-amz-content-sha256");
                if !parts.headers.contains_key("authorization")
                    || hash.is_some_and(|hash| hash.len() != 64)
                {
                    let message =
                        "The admin API needs a signature in a header that covers the body.";
                    return Err(S3Error::new(Code::AccessDenied, message));
                }
                authenticate(s3_service, parts, body, &AuditContext::default()).await?
            }
        };

        let found = Self::with_token(s3_service, parts);
        found.signed_by(signer, is_urgent).await
    }

    /// Checks the credentials again for a later step of the same request, and returns the sender
    /// with its current permission. Fails if its key was revoked or has expired meanwhile.
    pub async fn verify_again(mut self, is_urgent: bool) -> Result<Self> {
        let Some(signer) = self.signer.take() else {
            return Ok(self);
        };
        let now_ms = self.s3_service.clock.wall_ms();
        self.signed_by(signer.at(now_ms), is_urgent).await
    }

    /// Fetches the newest access keys, and gives this sender the identity that `signer` has then.
    async fn signed_by(mut self, signer: Signer, is_urgent: bool) -> Result<Self> {
        let s3_service = self.s3_service.clone();
        let refresh = async {
            s3_service.store.fresh_directory().await?;
            s3_service.store.refresh_root().await
        };
        if is_urgent {
            // Ignore a failed refresh, because `kvfs status` and a recovery are needed most when
            // the metadata has no leader.
            drop(tokio::time::timeout(FRESH_WITHIN, refresh).await);
        } else {
            refresh.await?;
        }

        self.caller = signer.current_caller()?;
        self.permission = if signer.is_root() {
            AdminPermission::Root
        } else {
            operators::permission_of(&self.caller, &|key, _| self.value(key))
        };
        s3_service
            .requests
            .note_use(&signer.id, s3_service.clock.wall_ms());
        self.key = Some(signer.id.clone());
        self.signer = Some(signer);
        Ok(self)
    }

    /// Returns the sender of a signed S3 request, with the policies that this gateway knows now.
    pub(super) fn of_request(call: &RequestContext<'_>) -> Result<Self> {
        let signer = call.signer.as_ref().ok_or(Code::AccessDenied)?;
        let mut found = Self {
            caller: signer.current_caller()?,
            key: Some(signer.id.clone()),
            permission: AdminPermission::Root,
            signer: Some(signer.clone()),
            s3_service: call.s3_service.clone(),
            origin: call.origin,
            headers: call.headers.clone(),
        };
        if !signer.is_root() {
            found.permission = operators::permission_of(&found.caller, &|key, _| found.value(key));
        }
        Ok(found)
    }

    /// Decides whether this caller may perform an S3 or IAM action. Conditions see the values of
    /// the current admin request.
    pub fn decide<'a>(&'a self, scope: Scope<'a>, action: &str, resource: &str) -> Verdict<'a> {
        let acl = match scope {
            Scope::Bucket(rules) => Some(rules.acl),
            Scope::Account | Scope::Role { .. } => None,
        };
        let access = AccessRequest {
            caller: &self.caller,
            action,
            resource,
            grant: acl.zip(permission_in_acl(action)),
            case: Case::Exact,
            values: &|key, _| self.value(key),
            budget: &Budget::default(),
        };
        authorize(scope, &access)
    }

    /// Returns whether this caller may see the setting of a bucket that `action` reads.
    pub(crate) fn sees(&self, subject: &Subject<'_>, action: &str) -> bool {
        let arn = format!("arn:aws:s3:::{}", subject.name);
        let verdict = self.decide(subject.bucket.scope(), action, &arn);
        self.permission >= AdminPermission::Operate || verdict.is_allowed()
    }

    /// Returns whether this caller may see the permissions of other accounts in a bucket.
    pub(crate) fn sees_accounts(&self, subject: &Subject<'_>) -> bool {
        self.sees(subject, "s3:GetBucketPolicy") && self.sees(subject, "s3:GetBucketAcl")
    }

    /// Returns whether this caller may also see the permissions of users and roles.
    pub(crate) fn sees_users(&self, subject: &Subject<'_>) -> bool {
        let is_own = self.caller.account() == Some(&subject.bucket.acl.owner);
        let check = self.decide(Scope::Account, "iam:SimulatePrincipalPolicy", "*");
        self.permission >= AdminPermission::Operate
            || is_own && check.is_allowed() && self.sees_accounts(subject)
    }

    fn value(&self, key: &str) -> Option<Vec<String>> {
        self.origin.value(&self.s3_service, key, &self.headers)
    }
}
