//! `kvfs doctor`: finds conditions that are harmless today, but can cause a failure later.
//! `health::doctor` writes the report.

mod parity;
mod rewrite;
mod settings;

use admin_api::buckets::summary::Reach;
use admin_api::caller::AdminPermission;
use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{HISTORIES, STATUS};
use admin_api::status::ClusterStatus;
use admin_api::status::doctor::Findings;
use admin_api::status::warning::WarningCode;
use domain::timestamp::rfc3339;
use health::Problem;
use health::facts::GatewayFacts;
use iam::Identities;
use iam::oidc::{discovery, issuers};
use iam::operators::user_keys;
use s3::diagnostics::is_word;
use s3::diagnostics::summary::Subject;
use s3::model::Versioning;

use crate::context::{Call, Outcome, failed};
use crate::local::{Setup, Topic};

/// How long before its expiry a certificate or access key is reported. ACME clients renew
/// certificates earlier, so they cause no report.
const NOTICE_MS: u64 = 21 * 86_400_000;

pub async fn findings(call: Call, _: Nothing, _: Nothing) -> Outcome<Findings> {
    let mut found = of_servers(&call).await;
    found.extend(of_keys(&call));
    found.extend(of_providers(&call));
    found.extend(parity::problem(&call));
    if may_see_settings(&call) {
        found.extend(settings::of_identities(&call).await);
    }
    let mut status = None;
    let with_leader = async {
        let current = status.insert(current_status(&call).await?);
        // A backup that is registered, but has never completed a run, can restore nothing.
        let mut backups = current.offsite.iter();
        if backups.all(|backup| backup.point_age_seconds.is_none()) && call.others.is_some() {
            found.push(Problem::NoOffsiteBackup);
        }
        found.extend(of_buckets(&call).await?);
        found.extend(rewrite::problem(&call).await?);
        Outcome::Ok(())
    };
    if let Err(error) = with_leader.await {
        found.push(Problem::BucketsNotChecked(error.to_string()));
    }
    Ok(health::doctor::report(found, status))
}

/// Returns whether the caller gets the notes about policies, rules and passwords. They show weak
/// points in settings that a monitor may not read.
fn may_see_settings(call: &Call) -> bool {
    call.who.permission >= AdminPermission::Operate
}

/// Returns the status, after each server has checked again whether it could restart.
async fn current_status(call: &Call) -> Outcome<ClusterStatus> {
    let mut status = call.admin.fetch(&STATUS).await?;
    if let Some(servers) = &call.others {
        let tried = servers.try_starts().await;
        let before = status.warnings.clone();
        status.warnings.retain(|old| {
            old.code != WarningCode::StartWouldFail || !tried.contains_key(&old.subject)
        });
        status.warnings.extend(tried.into_values().flatten());
        // The advice in the summary depends on whether there are warnings.
        status.health.take_if(|_| status.warnings != before);
    }
    let facts = GatewayFacts {
        keys: call.named_keys.for_status().await,
        ..GatewayFacts::default()
    };
    health::complete(&mut status, &facts);
    Ok(status)
}

async fn of_servers(call: &Call) -> Vec<Problem> {
    let now_ms = call.s3_service.clock.wall_ms();
    let (setups, unreachable) = call.ask_all::<Setup>(|_| Topic::Setup).await;
    let mut found = Vec::from_iter(unreachable.into_iter().map(Problem::SettingsNotChecked));
    for (server, setup) in setups {
        for text in setup.ignored {
            let server = server.clone();
            found.push(Problem::SettingIgnored { server, text });
        }
        let end_ms = setup.certificate_expires_s.map(|seconds| seconds * 1000);
        if let Some(at_ms) = end_ms.filter(|end| *end < now_ms + NOTICE_MS) {
            found.push(Problem::CertificateExpires {
                server,
                at_ms,
                has_expired: at_ms < now_ms,
            });
        }
    }
    found
}

fn of_keys(call: &Call) -> Vec<Problem> {
    let now_ms = call.s3_service.clock.wall_ms();
    let soon = rfc3339(now_ms + NOTICE_MS);
    let keys = user_keys::list(&call.s3_service.store.directory(), now_ms).into_iter();
    keys.filter(|key| key.is_enabled)
        .filter_map(|key| {
            let at = key.expires_at.filter(|expiry| *expiry < soon)?;
            let user = key.user?;
            Some(Problem::AccessKeyExpires {
                id: key.id,
                is_shell_safe: is_word(&user),
                user,
                at,
            })
        })
        .collect()
}

fn of_providers(call: &Call) -> Vec<Problem> {
    let directory = call.s3_service.store.directory();
    let mut found = Vec::new();
    for issuer in issuers::with_plain_http(&directory) {
        let address = discovery::address_of(issuer);
        found.push(Problem::OidcPlainHttp {
            issuer: issuer.url.clone(),
            address: address.into(),
            is_discovery_plain: discovery::is_unprotected(issuer, address),
        });
    }
    found
}

async fn of_buckets(call: &Call) -> Outcome<Vec<Problem>> {
    let histories = call.admin.fetch(&HISTORIES).await?;
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = call
            .s3_service
            .store
            .bucket_page(after)
            .await
            .map_err(failed)?;
        let Some((last, _)) = page.last() else {
            return Ok(found);
        };
        after = Some(last.to_string());
        for (name, bucket) in &page {
            let name = name.as_str();
            let subject = Subject::new(name, bucket);
            if let Some(public) = subject.public() {
                let permissions = &public.permissions;
                found.push(Problem::BucketPublic {
                    bucket: name.into(),
                    is_writable: permissions.write.max(permissions.delete) > Reach::None,
                    access: public.text,
                    step: subject.step_to_private(),
                });
            }
            if bucket.versioning != Versioning::Enabled
                && histories.iter().all(|other| other != name)
            {
                found.push(Problem::BucketNotRestorable {
                    bucket: name.into(),
                    is_shell_safe: is_word(name),
                });
            }
            if may_see_settings(call) {
                found.extend(settings::of_bucket(name, bucket));
            }
            tokio::task::yield_now().await;
        }
    }
}
