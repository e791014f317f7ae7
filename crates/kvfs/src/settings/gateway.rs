//! The settings of a gateway's listener: the S3 API, the console, and proxies in front of it.

use std::path::PathBuf;
use std::time::Duration;

use bootstrap::proxies::TrustedProxies;
use bootstrap::tls::{ClientFiles, ClientTls, system_cas};
use s3_wire::address::is_region;
use s3_wire::settings::cors;
use server::config::GatewayConfig;

use crate::settings::role_reader::RoleReader;

/// Reads the settings. `is_tls` tells whether the listener has a certificate.
pub fn gateway(reader: &mut RoleReader, is_tls: bool) -> GatewayConfig {
    let day = reader.duration("S3_DAY");
    if day < Duration::from_secs(1) {
        let value = reader.text("S3_DAY");
        reader.problem("S3_DAY", &value, "at least 1s");
    }
    let audit_log = Some(reader.text("S3_AUDIT_LOG")).filter(|path| !path.is_empty());
    let is_audit_required = reader.switch("S3_AUDIT_REQUIRED");
    if is_audit_required && audit_log.is_none() {
        reader.problem("S3_AUDIT_REQUIRED", "true", "S3_AUDIT_LOG as well");
    }
    let mut timeout = |name, least_s| {
        let timeout = reader.duration(name);
        if !(least_s..=24 * 3600).contains(&timeout.as_secs()) {
            let value = bootstrap::durations::show(timeout);
            reader.problem(name, &value, &format!("{least_s}s to 24h"));
        }
        timeout
    };
    let idle_timeout = timeout("IDLE_TIMEOUT", 1);
    let send_timeout = timeout("SEND_TIMEOUT", 30);
    let max_connections = reader.optional("MAX_CONNECTIONS", "a number above 0", |text| {
        text.trim().parse::<usize>().ok().filter(|count| *count > 0)
    });
    let region = reader.optional("S3_REGION", "a name such as eu-west-1", |text| {
        is_region(text).then(|| text.to_string())
    });
    let names = "names such as s3.example.org, separated by commas";
    let domain = reader.optional("S3_DOMAIN", names, |text| {
        let all: Option<Vec<_>> = text.split(',').map(str::trim).map(domain_of).collect();
        Some(all?.join(","))
    });
    let networks = "addresses or networks such as 10.0.0.7,10.1.0.0/16";
    let proxies = reader.optional("TRUSTED_PROXIES", networks, TrustedProxies::parse);
    let sites = "* or origins such as https://app.example.org, separated by commas";
    let cors = reader.optional("CORS_ORIGINS", sites, |text| {
        let origins = text
            .split(',')
            .map(|origin| origin.trim().trim_end_matches('/'));
        cors::Rule::for_sites(
            &origins
                .filter(|origin| !origin.is_empty())
                .collect::<Vec<_>>(),
        )
    });
    let origins = cors.iter().flat_map(|rule| &rule.origins);
    for origin in origins.filter(|origin| !cors::can_match(origin)) {
        tracing::warn!(
            name = reader.role.variable("CORS_ORIGINS"),
            origin,
            "no browser sends this origin; expected SCHEME://HOST or SCHEME://HOST:PORT, without \
             quotes, and an international name in its form with xn--"
        );
    }
    GatewayConfig {
        s3_service: s3::service::Settings {
            region,
            domain,
            is_tls,
            cors: cors.into_iter().collect(),
            ignores_acl_headers: reader.switch("IGNORE_ACL_HEADERS"),
            allows_acl_grants: reader.switch("ACL_GRANTS"),
            min_part_bytes: s3::service::MIN_PART_BYTES,
        },
        day,
        audit_log: audit_log.map(PathBuf::from),
        is_audit_required,
        oidc_ca: authorities(reader, "OIDC_CA_FILE"),
        oidc_token: reader.path("OIDC_TOKEN_FILE"),
        webhook_ca: authorities(reader, "WEBHOOK_CA_FILE"),

        public_url: reader.optional(
            "PUBLIC_URL",
            "a URL such as https://s3.example.org",
            |text| Some(client::Endpoint::parse(text)?.url()),
        ),
        has_console: reader.switch("UI"),
        allows_plain_sign_in: reader.switch("UI_PLAIN_HTTP"),
        proxies: proxies.unwrap_or_default(),
        idle_timeout,
        send_timeout,
        max_connections,
        ..GatewayConfig::default()
    }
}

/// Returns the CA file that a setting names, or else the system's CA file. Without an explicit
/// file, the HTTP client would prefer `AWS_CA_BUNDLE`, which is meant only for S3 stores.
fn authorities(reader: &mut RoleReader, name: &str) -> Option<PathBuf> {
    let Some(ca) = reader.path(name) else {
        return system_cas();
    };
    // Check the file now, because the client would only read it at its first request.
    let files = ClientFiles {
        ca: ca.clone(),
        pair: None,
    };
    if let Err(error) = ClientTls::open(files) {
        let expected = format!("a file with certificates ({error})");
        reader.problem(name, &ca.to_string_lossy(), &expected);
    }
    Some(ca)
}

/// Returns the domain in `s3.example.org`, and in spellings such as
/// `https://*.s3.example.org:9000/`.
pub(super) fn domain_of(text: &str) -> Option<String> {
    let host = text.split_once("://").map_or(text, |(_, rest)| rest);
    let host = host.trim_end_matches('/');
    let host = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => host,
    };
    let name = host.trim_start_matches("*.").trim_matches('.');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    let is_name = name.split('.').all(is_label) && name.parse::<std::net::IpAddr>().is_err();
    is_name.then(|| name.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_are_understood_or_refused() {
        for text in ["s3.test", "S3.test:8000", "https://*.s3.test/", ".s3.test."] {
            assert_eq!(domain_of(text).as_deref(), Some("s3.test"), "{text}");
        }
        for text in ["a.test,b.test", "s3.test/path", "s3 .test", "10.0.0.1", "*"] {
            assert_eq!(domain_of(text), None, "{text}");
        }
    }
}
