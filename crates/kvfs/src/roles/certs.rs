//! `kvfs certs dev`: creates a CA and certificates for trying TLS, and prints the settings that use
//! them.
//!
//! For development only. The unencrypted key of the CA is next to the certificates, and all
//! processes share one certificate. In production, each process has its own key, and the CA's key
//! is kept elsewhere.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use bootstrap::shell;
use cli::Session;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

/// Names of this machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Creates `ca.pem`, `ca.key`, and a certificate and a key for servers and for clients in `dir`.
///
/// The server's certificate is valid for `hosts` and for this machine. It is also valid as a client
/// certificate, because processes of a cluster are both. Fails if one of the files exists.
pub fn dev(session: &mut Session<'_>, dir: &Path, hosts: &[String]) -> Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
    let ca_key = KeyPair::generate()?;
    // Make the CA's name unique. If two CAs had the same name, a certificate from the wrong one
    // would be reported as a bad signature, and not as an unknown issuer.
    let public_key = ca_key.public_key_raw();
    let number = domain::id::hex(&public_key[public_key.len() - 4..]);
    let mut ca = named(&format!("kvfs development CA {number}"), Vec::new())?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    write_new(dir, "ca.pem", &ca.self_signed(&ca_key)?.pem())?;
    write_new(dir, "ca.key", &ca_key.serialize_pem())?;
    let issuer = Issuer::new(ca, ca_key);
    let mut names: Vec<String> = LOCAL.map(str::to_owned).to_vec();
    names.extend(
        hosts
            .iter()
            .filter(|host| !LOCAL.contains(&host.as_str()))
            .cloned(),
    );
    let both = [
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    signed(dir, "server", names.clone(), &both, &issuer)?;
    signed(dir, "client", Vec::new(), &both[1..], &issuer)?;
    for (from, to) in [("server.pem", "public.crt"), ("server.key", "private.key")] {
        write_new(dir, to, &std::fs::read_to_string(dir.join(from))?)?;
    }
    say(session, dir, &names)
}

fn signed(
    dir: &Path,
    name: &str,
    hosts: Vec<String>,
    usages: &[ExtendedKeyUsagePurpose],
    issuer: &Issuer<'_, KeyPair>,
) -> Result<()> {
    let key = KeyPair::generate()?;
    let mut params = named(&format!("kvfs development {name}"), hosts)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages.to_vec();
    write_new(
        dir,
        &format!("{name}.pem"),
        &params.signed_by(&key, issuer)?.pem(),
    )?;
    write_new(dir, &format!("{name}.key"), &key.serialize_pem())
}

fn named(name: &str, hosts: Vec<String>) -> Result<CertificateParams> {
    let expected = || format!("{hosts:?}: expected host names and IP addresses");
    let mut params = CertificateParams::new(hosts.clone()).with_context(expected)?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn write_new(dir: &Path, name: &str, text: &str) -> Result<()> {
    let path = dir.join(name);
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("writing {}", path.display()))
}

fn say(session: &mut Session<'_>, dir: &Path, names: &[String]) -> Result<()> {
    let dir = std::path::absolute(dir)?;
    let file = |name: &str| dir.join(name).display().to_string();
    let mut settings = Vec::new();
    for role in ["DN", "COORD"] {
        settings.push((format!("{role}_TLS_CERT"), file("server.pem")));
        settings.push((format!("{role}_TLS_KEY"), file("server.key")));
        settings.push((format!("{role}_TLS_CLIENT_CA"), file("ca.pem")));
    }

    settings.push(("EDGE_TLS_CERT".into(), file("server.pem")));
    settings.push(("EDGE_TLS_KEY".into(), file("server.key")));
    settings.push(("KVFS_TLS_CA".into(), file("ca.pem")));
    settings.push(("KVFS_TLS_CERT".into(), file("client.pem")));
    settings.push(("KVFS_TLS_KEY".into(), file("client.key")));
    let by_name: BTreeMap<_, _> = settings.iter().cloned().collect();
    let json = serde_json::json!({ "for": "development", "hosts": names, "settings": by_name });
    session.show(&json, |out, _| {
        writeln!(
            out,
            "# For development: the CA's key is in {}, unprotected.",
            file("ca.key")
        )?;
        writeln!(
            out,
            "# Start with: kvfs server --tls-dir {}",
            shell::quote(&dir.to_string_lossy())
        )?;
        writeln!(
            out,
            "# Sign in with: kvfs login URL --ca {}",
            shell::quote(&file("ca.pem"))
        )?;
        writeln!(out, "# The certificate is valid for {}.", names.join(", "))?;
        write_variables(out, &settings, io::stdout().is_terminal())
    })
}

/// Writes the TLS variables of `dn`, `coord` and `edge` for a script that evaluates the output. A
/// person at a terminal usually runs `kvfs server`, which needs none of them.
fn write_variables(
    out: &mut dyn Write,
    settings: &[(String, String)],
    is_terminal: bool,
) -> io::Result<()> {
    if is_terminal {
        return Ok(());
    }
    writeln!(out, "# Only the separate roles need these settings:")?;
    settings
        .iter()
        .try_for_each(|(name, value)| writeln!(out, "export {name}={}", shell::quote(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scripts_get_the_variables_of_the_separate_roles() {
        let settings = [("DN_TLS_KEY".to_owned(), "/a b".to_owned())];
        let mut out = Vec::new();
        write_variables(&mut out, &settings, true).unwrap();
        assert!(out.is_empty());
        write_variables(&mut out, &settings, false).unwrap();
        assert!(out.ends_with(b"\nexport DN_TLS_KEY='/a b'\n"));
    }
}
