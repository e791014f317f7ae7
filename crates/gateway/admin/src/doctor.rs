//! `kvfs doctor`: finds conditions that are harmless today, but can cause a failure later.

mod parity;
mod rewrite;
mod settings;

use admin_api::buckets::summary::Reach;
use admin_api::caller::AdminPermission;
use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{HISTORIES, STATUS};
use admin_api::status::data_health::HealthCode;
use admin_api::status::doctor::{Finding, Findings};
use admin_api::status::health::HealthSummary;
use admin_api::status::warning::{Step, WarningCode};
use domain::timestamp::rfc3339;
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

/// Maximum number of findings of the same kind that are reported.
const MAX_OF_KIND: usize = 100;

pub async fn findings(call: Call, _: Nothing, _: Nothing) -> Outcome<Findings> {
    let mut found = of_servers(&call).await;
    found.extend(of_keys(&call));
    found.extend(of_providers(&call));
    found.extend(parity::finding(&call));
    if may_see_settings(&call) {
        found.extend(settings::of_identities(&call).await);
    }
    let mut health = None;
    let with_leader = async {
        let (summary, of_status) = of_status(&call).await?;
        health = Some(summary);
        found.extend(of_status);
        found.extend(of_buckets(&call).await?);
        found.extend(rewrite::finding(&call).await?);
        Outcome::Ok(())
    };
    if let Err(error) = with_leader.await {
        found.push(not_checked(
            "",
            format!("the buckets were not checked: {error}"),
        ));
    }

    found.sort_by(|a, b| (!a.is_warning, &a.code).cmp(&(!b.is_warning, &b.code)));
    let mut findings = Vec::new();
    for kind in found.chunk_by(|a, b| a.code == b.code) {
        findings.extend(kind.iter().take(MAX_OF_KIND).cloned());
        if let Some(next) = kind.get(MAX_OF_KIND) {
            let text = format!("and {} more of this kind", kind.len() - MAX_OF_KIND);
            findings.push(Finding {
                is_warning: next.is_warning,
                ..warning(&next.code, "", text, None)
            });
        }
    }
    Ok(Findings { findings, health })
}

/// Returns whether the caller gets the notes about policies, rules and passwords. They show weak
/// points in settings that a monitor may not read.
fn may_see_settings(call: &Call) -> bool {
    call.who.permission >= AdminPermission::Operate
}

async fn of_status(call: &Call) -> Outcome<(HealthSummary, Vec<Finding>)> {
    let mut status = call.admin.fetch(&STATUS).await?;
    if let Some(servers) = &call.others {
        let tried = servers.try_starts().await;
        status.warnings.retain(|old| {
            old.code != WarningCode::StartWouldFail || !tried.contains_key(&old.subject)
        });
        status.warnings.extend(tried.into_values().flatten());
    }
    let mut found = Vec::new();
    health::complete(&mut status, call.named_keys.for_status().await.as_ref());
    let summary = status.health.take().unwrap_or_default();
    if !matches!(summary.code, HealthCode::Safe | HealthCode::Checking) {
        let text = format!("{}: {}", summary.code.name(), summary.data.join("; "));
        let fix = summary
            .advice
            .clone()
            .map(Step::by_hand)
            .or(summary.next.clone());
        found.push(Finding {
            is_warning: summary.code != HealthCode::Unprotected,
            ..warning("data", "", text, fix)
        });
    }
    if status.offsite.is_empty() && call.others.is_some() {
        let text = "the store has no backup at another site, so a fire or a theft could destroy \
            all of its data"
            .into();
        let fix = Step::run("to learn how to set up a backup, run", "kvfs backup --help");
        found.push(Finding {
            is_warning: false,
            ..warning("no-backup", "", text, Some(fix))
        });
    }
    for reported in status.warnings {
        let text = reported.problem().to_string();
        found.push(warning(
            reported.code.name(),
            &reported.subject,
            text,
            reported.next,
        ));
    }
    Ok((summary, found))
}

async fn of_servers(call: &Call) -> Vec<Finding> {
    let now_ms = call.s3_service.clock.wall_ms();
    let (setups, unreachable) = call.ask_all::<Setup>(|_| Topic::Setup).await;
    let silent = |name: &String| {
        not_checked(
            name,
            format!("the settings of server {name} were not checked, because it does not respond"),
        )
    };
    let mut found: Vec<_> = unreachable.iter().map(silent).collect();
    for (name, setup) in setups {
        let server = if name.is_empty() {
            "this gateway".into()
        } else {
            format!("server {name}")
        };
        for text in setup.ignored {
            let fix = Step::by_hand("correct or remove the setting, and restart the server");
            found.push(warning(
                "server-settings",
                &name,
                format!("{server}: {text}"),
                Some(fix),
            ));
        }
        let end_ms = setup.certificate_expires_s.map(|seconds| seconds * 1000);
        if let Some(end_ms) = end_ms.filter(|end| *end < now_ms + NOTICE_MS) {
            let verb = if end_ms < now_ms {
                "expired"
            } else {
                "expires"
            };
            let text = format!(
                "the certificate of {server} {verb} at {}, and clients refuse an expired \
                 certificate",
                rfc3339(end_ms)
            );
            let fix = Step::by_hand("replace the files in KVFS_TLS_DIR. No restart is needed");
            found.push(warning("certificate-expires", &name, text, Some(fix)));
        }
    }
    found
}

fn of_keys(call: &Call) -> Vec<Finding> {
    let now_ms = call.s3_service.clock.wall_ms();
    let soon = rfc3339(now_ms + NOTICE_MS);
    let keys = user_keys::list(&call.s3_service.store.directory(), now_ms).into_iter();
    keys.filter(|key| key.is_enabled)
        .filter_map(|key| {
            let end = key.expires_at.filter(|expiry| *expiry < soon)?;
            let user = key.user?;
            let text = format!("the key {} of {user} expires at {end}", key.id);
            let fix = is_word(&user).then(|| {
                Step::run(
                    "if the user still needs access, create a new key with",
                    format!("kvfs user key {user}"),
                )
            });
            Some(Finding {
                is_warning: false,
                ..warning("key-expires", &key.id, text, fix)
            })
        })
        .collect()
}

fn of_providers(call: &Call) -> Vec<Finding> {
    let directory = call.s3_service.store.directory();
    let mut found = Vec::new();
    for issuer in issuers::with_plain_http(&directory) {
        let address = discovery::address_of(issuer);
        let (cause, advice) = if discovery::is_unprotected(issuer, address) {
            (
                format!("the servers reach the OIDC provider at {address} over plain HTTP"),
                "give the provider a certificate, and use its https URL in `kvfs oidc add` or in \
                 MINIO_IDENTITY_OPENID_CONFIG_URL",
            )
        } else {
            (
                format!(
                    "the discovery document of the OIDC provider at {address} lists an endpoint \
                     with plain HTTP"
                ),
                "let the provider list only https endpoints, and then repeat `kvfs oidc add` \
                 without --allow-http",
            )
        };
        let text =
            format!("{cause}, so anybody who can change that traffic can sign in as any person");
        let fix = Step::by_hand(advice);
        found.push(warning("oidc-plain-http", &issuer.url, text, Some(fix)));
    }
    found
}

async fn of_buckets(call: &Call) -> Outcome<Vec<Finding>> {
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
            let word = if is_word(name) { name } else { "BUCKET" };
            let subject = Subject::new(name, bucket);
            if let Some(public) = subject.public() {
                let text = format!("bucket {name} is public: {}", public.text);
                let fix = subject.step_to_private();
                let is_warning =
                    public.permissions.write.max(public.permissions.delete) > Reach::None;
                found.push(Finding {
                    is_warning,
                    ..warning("bucket-public", name, text, Some(fix))
                });
            }
            if bucket.versioning != Versioning::Enabled
                && histories.iter().all(|other| other != name)
            {
                let text = format!("a delete or an overwrite in bucket {name} cannot be undone");
                let fix = Step::run(
                    "to be able to undo the changes of the last seven days, run",
                    format!("kvfs bucket history {word} --keep 7d"),
                );
                found.push(Finding {
                    is_warning: false,
                    ..warning("bucket-not-restorable", name, text, Some(fix))
                });
            }
            if may_see_settings(call) {
                found.extend(settings::of_bucket(name, bucket));
            }
            tokio::task::yield_now().await;
        }
    }
}

fn warning(code: &str, subject: &str, text: String, fix: Option<Step>) -> Finding {
    Finding {
        code: code.into(),
        is_warning: true,
        subject: subject.into(),
        text,
        fix,
    }
}

fn not_checked(subject: &str, text: String) -> Finding {
    warning(
        "not-checked",
        subject,
        text,
        Some(Step::run(
            "for the cause and the next step, run",
            "kvfs status",
        )),
    )
}
