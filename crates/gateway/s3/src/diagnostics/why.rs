//! Explains why a recorded request has failed and how to fix that, for `kvfs why`.

use admin_api::caller::AdminPermission;
use admin_api::status::warning::Step;
use admin_api::trace::{Denial, Explanation, TracedRequest};
use domain::BucketName;
use iam::Identities;
use iam::access::Caller;
use iam::access::policy::{READER_ACTIONS, WRITER_ACTIONS};
use iam::operators::user_keys;
use s3_wire::error::{Code, S3Error};
use s3_wire::signature::signed_method;

use super::is_word;
use super::summary::Subject;
use crate::service::AdminCaller;
use crate::store::Store;

/// Explains a request that `who` may see.
pub async fn explain(store: &Store, who: &AdminCaller, mut request: TracedRequest) -> Explanation {
    if who.permission < AdminPermission::Operate {
        hide_policies(who, &mut request);
    }
    let own_account = who.caller.account().unwrap_or_default();
    let (text, fix) = match &request.denial {
        Some(denial) if denial.is_user_disabled => of_disabled_user(&request, own_account),
        Some(denial) => {
            let permissions = current_permissions(store, &request, denial)
                .await
                .unwrap_or_default();
            let step = fix(&request, denial, own_account);
            (of_denial(&request, denial) + &permissions, step)
        }
        None => of_error(store, &request),
    };
    Explanation { request, text, fix }
}

/// Removes the details of a denial that only callers who may read the policies are allowed to see.
fn hide_policies(who: &AdminCaller, request: &mut TracedRequest) {
    // The error has already told the caller if a request is reserved for the owner.
    if request
        .denial
        .take_if(|denial| !denial.is_own_account && denial.kind != "owner")
        .is_some()
    {
        request.reason = Some(S3Error::from(Code::AccessDenied).message.into());
    }
    if let Some(denial) = &mut request.denial
        && !matches!(who.caller, Caller::Account(_))
    {
        denial.statement = None;
    }
}

/// Explains a request of a disabled user. A command would act in `own_account`, so it is offered
/// only for the users of that account.
fn of_disabled_user(request: &TracedRequest, own_account: &str) -> (String, Option<Step>) {
    let TracedRequest { user, account, .. } = request;
    let step = if account == own_account && is_word(user) {
        Step::run(
            "to accept its requests again, run",
            format!("kvfs user enable {user}"),
        )
    } else {
        Step::by_hand(format!(
            "with a key of the account {account}, enable {user} with `kvfs user enable`"
        ))
    };
    let text = format!(
        "The user {} was disabled at that time, so all its requests were refused.",
        request.caller()
    );
    (text, Some(step))
}

fn of_denial(request: &TracedRequest, denial: &Denial) -> String {
    let who = if request.user.is_empty() {
        "The public".to_string()
    } else {
        request.caller()
    };
    let reason = request.reason.as_deref().unwrap_or_default();
    let text = format!(
        "{who} lacks {} on {}: {reason}.",
        denial.action,
        place(denial)
    );
    if denial.action == "s3:ListBucket" && !request.key.is_empty() {
        return text
            + " The object does not exist, and without that permission the response is 403.";
    }
    text
}

/// Returns a sentence with the permissions that a user has in the bucket.
async fn current_permissions(
    store: &Store,
    request: &TracedRequest,
    denial: &Denial,
) -> Option<String> {
    let user = store
        .directory()
        .user(&request.account, user(request, denial)?)?;
    let name = BucketName::parse(bucket(denial)).ok()?;
    let bucket = store.bucket(&name).await.ok()?;
    let permissions = Subject::new(name.as_str(), &bucket).holder(&user).text;
    let who = request.caller();
    Some(match &*permissions {
        "" => format!(" Currently, {who} has no permission in {name}."),
        _ => format!(" Currently, {who} has these permissions in {name}: {permissions}."),
    })
}

/// Returns advice on how to allow the denied request. `own_account` is the account of the person
/// who asks, in which any suggested command would act.
fn fix(request: &TracedRequest, denial: &Denial, own_account: &str) -> Option<Step> {
    let action = denial.action.as_str();
    let bucket = bucket(denial);
    let flags = [("--read", READER_ACTIONS), ("--write", WRITER_ACTIONS)];
    let flag = flags
        .iter()
        .find(|flag| flag.1.contains(&action))
        .map(|flag| flag.0);
    // People paste the command into a shell, so offer it only if none of its names needs quotes.
    let flag = flag.filter(|_| {
        [bucket, &request.user, &request.account]
            .into_iter()
            .all(is_word)
    });
    let folder = folder(denial);
    Some(match (&*denial.kind, flag, user(request, denial)) {
        ("explicit", ..) => Step::by_hand("change or remove that statement: no Allow overrides it"),
        ("forwarded", ..) => Step::by_hand(
            "if this client should have access, name all your proxies in KVFS_TRUSTED_PROXIES, \
             and let them set X-Forwarded-For",
        ),
        ("owner", ..) => Step::by_hand("use a key of the account that owns the bucket"),
        ("session", ..) => {
            Step::by_hand(format!("use credentials whose own policy allows {action}"))
        }
        // Suggest no command here. It would act in the asker's own account, and give the permission
        // to a different user with the same name.
        ("member", ..) if request.account != own_account => Step::by_hand(format!(
            "with a key of the account {}, give its {} a policy that allows {action} on {}",
            request.account, request.user, denial.resource
        )),
        ("member", Some(flag), Some(user)) if !folder.is_empty() => Step::run(
            "to allow it in this folder, run",
            format!("kvfs user add {user} {flag} {bucket}/{folder}/"),
        ),
        ("member", Some(flag), Some(user)) => Step::run(
            "to allow it in the whole bucket, run",
            format!("kvfs user add {user} {flag} {bucket}"),
        ),
        ("member", ..) => Step::by_hand(format!(
            "give {} a policy that allows {action} on {}",
            request.user, denial.resource
        )),
        ("account", Some(_), _) if request.user.is_empty() && action == "s3:GetObject" => {
            let (what, only) = match folder {
                "" => ("all objects", String::new()),
                _ => ("this folder", format!(" --folder {folder}/")),
            };
            Step::run(
                format!(
                    "give the client a key, or a URL from `kvfs share`. To publish {what}, run"
                ),
                format!("kvfs bucket access {bucket} --read public{only}"),
            )
        }
        ("account", ..) if request.user.is_empty() => {
            Step::by_hand("give the client an access key")
        }
        ("account", ..) if denial.is_own_account => Step::by_hand(
            "the object belongs to the account that wrote it: set the object ownership of \
             the bucket to BucketOwnerEnforced",
        ),
        ("account", Some(flag), _) => Step::run(
            "to allow it in the whole bucket, its owner runs",
            format!("kvfs bucket access {bucket} {flag} {}", request.account),
        ),
        ("fork", Some(flag), Some(user)) => Step::run(
            "to allow it in the whole bucket, its owner runs",
            format!("kvfs bucket access {bucket} {flag} user/{user}"),
        ),
        ("account" | "fork", ..) => {
            Step::by_hand(format!("allow {action} in the policy of the bucket"))
        }
        _ => return None,
    })
}

fn of_error(store: &Store, request: &TracedRequest) -> (String, Option<Step>) {
    if let Some(method) = &request.signed_method {
        let text = format!(
            "The secret key is right, but the signature fits a {method} request, and the request \
             has arrived with another method."
        );
        return (text, Some(Step::by_hand(signed_method::remedy(method))));
    }

    let id = &request.access_key;
    let key = user_keys::find(&store.directory(), id, request.time_ms);
    let time = domain::timestamp::rfc3339(request.time_ms);
    let end = key
        .as_ref()
        .and_then(|key| key.expires_at.as_ref())
        .filter(|end| **end <= time);
    let reason = request.reason.clone().unwrap_or_default();
    let list = Step::run("to see the keys, run", "kvfs keys list");
    match (request.error.as_deref(), end) {
        (None, _) => ("The request succeeded.".into(), None),
        (Some("InvalidAccessKeyId"), Some(end)) => (
            format!("The key {id} expired at {end}."),
            Some(Step::by_hand("create a new one with `kvfs user key USER`")),
        ),
        (Some("InvalidAccessKeyId"), _) if key.is_some() => (
            format!("The key {id} was disabled, or its account was."),
            Some(list),
        ),
        (Some("InvalidAccessKeyId"), _) => (
            "The access key id is unknown or disabled.".into(),
            Some(list),
        ),
        (Some("SignatureDoesNotMatch"), _) => (
            "The access key exists, but the signature does not match.".into(),
            Some(Step::by_hand(
                "check the secret key. A proxy must not change the header Host or the path",
            )),
        ),
        (Some("RequestTimeTooSkewed"), _) => (
            reason,
            Some(Step::by_hand(
                "correct the clock of the client or of the server",
            )),
        ),
        (Some("QuotaExceeded"), _) => (
            reason,
            Some(Step::run("to see the quotas, run", "kvfs usage")),
        ),
        _ if request.status >= 500 && request.status != 501 => (
            reason,
            Some(Step::run("to find the cause, run", "kvfs status")),
        ),
        _ => (reason, None),
    }
}

fn user<'a>(request: &'a TracedRequest, denial: &Denial) -> Option<&'a str> {
    denial
        .principal
        .as_ref()?
        .starts_with("user/")
        .then_some(&request.user)
}

fn place(denial: &Denial) -> &str {
    denial
        .resource
        .strip_prefix("arn:aws:s3:::")
        .unwrap_or(&denial.resource)
}

fn bucket(denial: &Denial) -> &str {
    place(denial).split('/').next().unwrap_or_default()
}

/// Returns the object's deepest folder whose path needs no quotes in a shell, without the trailing
/// slash. Returns an empty text if there is none.
fn folder(denial: &Denial) -> &str {
    let (_, key) = place(denial).split_once('/').unwrap_or_default();
    let mut folders = key.rmatch_indices('/').map(|(end, _)| &key[..end]);
    let found = folders.find(|folder| is_word(folder) && !folder.split('/').any(str::is_empty));
    found.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fix_opens_only_the_folder() {
        for (kind, user, key, end) in [
            ("member", "app", "a/b/c", "--read docs/a/b/"),
            ("member", "app", "a/$(b)/c", "--read docs/a/"),
            ("member", "app", "c", "--read docs"),
            ("account", "", "a/c", "--read public --folder a/"),
            ("account", "", "/c", "--read public"),
        ] {
            let request = TracedRequest {
                user: user.into(),
                ..TracedRequest::default()
            };
            let denial = Denial {
                kind: kind.into(),
                principal: Some("user/app".into()),
                action: "s3:GetObject".into(),
                resource: format!("arn:aws:s3:::docs/{key}"),
                ..Denial::default()
            };
            let command = fix(&request, &denial, "").unwrap().command.unwrap();
            assert!(command.ends_with(end), "{command}");
        }
    }

    #[test]
    fn a_disabled_user_is_enabled_in_its_own_account() {
        for (account, command) in [("admin", Some("kvfs user enable loki")), ("shop", None)] {
            let request = TracedRequest {
                user: "loki".into(),
                account: account.into(),
                ..TracedRequest::default()
            };
            let (_, step) = of_disabled_user(&request, "admin");
            assert_eq!(step.unwrap().command.as_deref(), command);
        }
    }

    #[test]
    fn a_fix_opens_nothing_to_a_refused_address() {
        let denial = Denial {
            kind: "forwarded".into(),
            action: "s3:GetObject".into(),
            resource: "arn:aws:s3:::docs/a".into(),
            ..Denial::default()
        };
        let step = fix(&TracedRequest::default(), &denial, "").unwrap();
        assert!(step.command.is_none());
    }

    #[test]
    fn a_fix_never_names_a_namesake_in_another_account() {
        for (account, action, name) in [
            ("admin", "s3:GetObject", "app"),
            ("shop", "s3:GetObject", "shop/app"),
            ("lab", "s3:PutObject", "lab/app"),
        ] {
            let request = TracedRequest {
                user: "app".into(),
                account: account.into(),
                ..TracedRequest::default()
            };
            let denial = Denial {
                kind: "member".into(),
                principal: Some("user/app".into()),
                action: action.into(),
                resource: "arn:aws:s3:::docs/a".into(),
                ..Denial::default()
            };
            assert!(of_denial(&request, &denial).starts_with(name));
            let step = fix(&request, &denial, "admin").unwrap();
            assert_eq!(step.command.is_some(), account == "admin");
        }
    }
}
