//! TLS configurations for servers and clients. They are read from files, and can be reloaded while
//! the process runs.
//!
//! A server has a certificate and its key. With a client CA, it also requires a certificate from
//! each client (mutual TLS). A client has the CA that signed the server's certificate, and
//! optionally its own certificate. It trusts the CAs of the system only if it has no certificate of
//! its own, and its CA path is a directory.
//!
//! [`ServerTls::reload`] and [`ClientTls::reload`] read the files again. New connections use the
//! new configuration. If the new files are invalid, the old configuration stays in use, because a
//! server without a certificate could not accept connections.
//!
//! Requests between processes are also signed with the cluster secret. The certificate identifies
//! the machine, and the secret proves that it belongs to this cluster. Revocation lists are not
//! supported. If a key leaks, create a new CA.

mod authorities;
mod pinned;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platform::sync::RwLock;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

pub use self::authorities::{Authorities, only_certificates, read_certificates};
pub use self::pinned::MarkedAsCa;

/// The size of the read buffer between the socket and TLS. Without one, rustls makes a system call
/// for each 4 KiB.
pub const READ_BYTES: usize = 64 << 10;

/// Paths of a certificate and its private key, as PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The certificate, followed by the intermediate certificates up to the CA.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// Files of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFiles {
    /// Certificate of the server.
    pub pair: Pair,
    /// CA of the clients. If `None`, clients need no certificate.
    pub client_ca: Option<PathBuf>,
}

/// Files of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// CA that signed the server's certificate.
    pub ca: PathBuf,
    /// Certificate of the client, if servers require one.
    pub pair: Option<Pair>,
}

/// Why a configuration could not be read. Each error names the file and what was expected.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file cannot be read or is not a valid PEM file.
    #[error("{}: {reason}; expected {expected} in PEM", path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// Expected content.
        expected: &'static str,
        /// Cause.
        reason: String,
    },
    /// The key does not belong to the certificate.
    #[error("{} is not the key of the certificate in {}", key.display(), cert.display())]
    Mismatch {
        /// Path of the key.
        key: PathBuf,
        /// Path of the certificate.
        cert: PathBuf,
    },
    /// The certificate or key in the file cannot be used.
    #[error("{}: {reason}", path.display())]
    Unusable {
        /// Path of the file.
        path: PathBuf,
        /// Cause.
        reason: String,
    },
}

/// A configuration that can be reloaded from its files.
#[derive(Debug)]
pub struct Reloadable<F, C> {
    /// `None` if the configuration was made in memory.
    files: Option<F>,
    current: RwLock<Arc<C>>,
    /// Hash of the files, from just before they were last loaded.
    loaded: AtomicU64,
}

/// TLS configuration of a server.
pub type ServerTls = Reloadable<ServerFiles, ServerConfig>;

/// TLS configuration of a client.
pub type ClientTls = Reloadable<ClientFiles, ClientConfig>;

/// Files from which a configuration can be created.
pub trait Files<C> {
    /// Reads the files and creates the configuration.
    fn load(&self) -> Result<C, TlsError>;

    /// Returns the files that [`Files::load`] reads.
    fn paths(&self) -> Vec<&PathBuf>;
}

impl<C, F: Files<C>> Reloadable<F, C> {
    /// Reads `files` for the first time.
    pub fn open(files: F) -> Result<Self, TlsError> {
        let loaded = AtomicU64::new(hash_of(&files.paths()));
        let current = RwLock::new(Arc::new(files.load()?));
        Ok(Self {
            loaded,
            files: Some(files),
            current,
        })
    }

    /// Uses a configuration that has no files.
    pub fn fixed(config: C) -> Self {
        Self {
            files: None,
            loaded: AtomicU64::new(0),
            current: RwLock::new(Arc::new(config)),
        }
    }

    /// Returns the configuration for new connections.
    pub fn current(&self) -> Arc<C> {
        self.current.read().clone()
    }

    /// Returns whether the files differ from those that were last loaded or refused. Blocks.
    pub fn has_changed(&self) -> bool {
        self.files
            .as_ref()
            .is_some_and(|files| hash_of(&files.paths()) != self.loaded.load(Ordering::Relaxed))
    }

    /// Reads the files again. After an error, the old configuration stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        if let Some(files) = &self.files {
            self.loaded
                .store(hash_of(&files.paths()), Ordering::Relaxed);
            let fresh = Arc::new(files.load()?);
            *self.current.write() = fresh;
        }
        Ok(())
    }
}

impl ServerTls {
    /// Returns when the certificate in its file expires, in Unix seconds. Blocks.
    pub fn expires_s(&self) -> Option<u64> {
        self.date_that_excludes(std::time::Duration::MAX)
    }

    /// Returns when the certificate becomes valid, in Unix seconds. Also returns `None` if it has
    /// been valid since 1970. Blocks.
    pub fn begins_s(&self) -> Option<u64> {
        self.date_that_excludes(std::time::Duration::ZERO)
    }

    /// Verifies the certificate as of the Unix time `time`. Returns its expiry if it has expired by
    /// then, or the start of its validity if it is not valid yet.
    fn date_that_excludes(&self, time: std::time::Duration) -> Option<u64> {
        let chain = certificates(&self.files.as_ref()?.pair.cert).ok()?;
        let own = webpki::EndEntityCert::try_from(chain.first()?).ok()?;
        // webpki exposes the validity dates only in these errors. It checks the dates before the
        // issuer, so no trust anchors are needed.
        let time = UnixTime::since_unix_epoch(time);
        let usage = webpki::KeyUsage::server_auth();
        match own.verify_for_usage(&[], &[], &[], time, usage, None, None) {
            Err(webpki::Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
            Err(webpki::Error::CertNotValidYet { not_before, .. }) => Some(not_before.as_secs()),
            _ => None,
        }
    }
}

impl Files<ServerConfig> for ServerFiles {
    fn paths(&self) -> Vec<&PathBuf> {
        [&self.pair.cert, &self.pair.key]
            .into_iter()
            .chain(&self.client_ca)
            .collect()
    }

    fn load(&self) -> Result<ServerConfig, TlsError> {
        let (certs, key) = self.pair.read()?;
        let builder = ServerConfig::builder_with_provider(provider());
        let builder = builder
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&self.pair.cert, &error))?;
        let builder = match &self.client_ca {
            None => builder.with_no_client_auth(),
            Some(ca) => {
                let roots = Arc::new(Authorities::read_file(ca)?.roots());
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
                builder.with_client_cert_verifier(verifier.map_err(|error| unusable(ca, &error))?)
            }
        };

        let mut config = builder
            .with_single_cert(certs, key)
            .map_err(|error| self.pair.explain(&error))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

impl Files<ClientConfig> for ClientFiles {
    fn paths(&self) -> Vec<&PathBuf> {
        let pair = self.pair.iter().flat_map(|pair| [&pair.cert, &pair.key]);
        pair.chain([&self.ca]).collect()
    }

    fn load(&self) -> Result<ClientConfig, TlsError> {
        let authorities = if self.pair.is_none() {
            Authorities::read(&self.ca)?
        } else {
            Authorities::read_file(&self.ca)?
        };
        let builder = authorities
            .builder()
            .map_err(|error| unusable(&self.ca, &error))?;
        let mut config = match &self.pair {
            None => builder.with_no_client_auth(),
            Some(pair) => {
                let (certs, key) = pair.read()?;
                builder
                    .with_client_auth_cert(certs, key)
                    .map_err(|error| pair.explain(&error))?
            }
        };

        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

impl Pair {
    fn read(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let expected = "a private key";
        let text = pem_text(&self.key, expected)?;
        if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
            let reason = "the key is encrypted with a passphrase; write it without one with \
                          `openssl pkey -in FILE -out NEW-FILE`";
            return Err(unusable(&self.key, &reason));
        }
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
            .map_err(|error| file(&self.key, expected, &error))?;
        Ok((certificates(&self.cert)?, key))
    }

    fn explain(&self, error: &rustls::Error) -> TlsError {
        match error {
            rustls::Error::InconsistentKeys(_) => TlsError::Mismatch {
                key: self.key.clone(),
                cert: self.cert.clone(),
            },
            rustls::Error::InvalidCertificate(_) => unusable(
                &self.cert,
                &"the first certificate is damaged, or not of X.509 version 3; create it with a \
                  subjectAltName",
            ),
            _ => unusable(
                &self.key,
                &"the key is damaged, or not supported; expected RSA with 2,048 to 8,192 bits, \
                  ECDSA or Ed25519",
            ),
        }
    }
}

/// Returns both sides of mutual TLS for a certificate and its PKCS #8 key, all in DER.
pub fn mutual(
    ca: &[u8],
    cert: &[u8],
    key: &[u8],
) -> Result<(ServerConfig, ClientConfig), rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(ca.into())?;
    let roots = Arc::new(roots);
    let certs = vec![CertificateDer::from(cert.to_vec())];
    let key = PrivateKeyDer::Pkcs8(key.to_vec().into());

    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build();
    let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certs.clone(), key.clone_key())?;
    // AES-128 takes a quarter less time than AES-256, and is as strong as the certificates.
    let mut fastest = aws_lc_rs::default_provider();
    let suites = &mut fastest.cipher_suites;
    suites.sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    let mut client = ClientConfig::builder_with_provider(fastest.into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(certs, key)?;
    server.alpn_protocols = vec![b"http/1.1".to_vec()];
    client.alpn_protocols = server.alpn_protocols.clone();
    Ok((server, client))
}

/// Returns the file with the certificates of public authorities: `SSL_CERT_FILE`, or else the
/// bundle of the operating system.
///
/// `rustls-native-certs` does not follow the precedence that the manual promises. It adds the
/// certificates of `SSL_CERT_DIR` to those of `SSL_CERT_FILE`, and it drops the system's bundle if
/// `SSL_CERT_DIR` is set or `SSL_CERT_FILE` is empty.
pub fn system_cas() -> Option<PathBuf> {
    let named = crate::text::variable("SSL_CERT_FILE").map(PathBuf::from);
    named.or_else(crate::os::ca_bundle)
}

/// Hashes the contents of the files. Their sizes and modification times would not do, because a
/// replaced file can keep both.
fn hash_of(paths: &[&PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in paths {
        // Ignore a read error here, because loading the file will report it.
        crate::key_files::read(path).ok().hash(&mut hasher);
    }
    hasher.finish()
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Returns the certificates in the files of a directory, together with those of the system. MinIO
/// treats its directory `CAs` in the same way.
fn with_system_cas(directory: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let entries = std::fs::read_dir(directory).map_err(|error| unusable(directory, &error))?;
    // Such a directory can also contain keys and subdirectories, which have no certificate.
    let read = |path: PathBuf| certificates(&path).unwrap_or_default();
    let mut all: Vec<_> = entries
        .flatten()
        .flat_map(|entry| read(entry.path()))
        .collect();
    if all.is_empty() {
        return Err(unusable(
            directory,
            &"it is a directory without any certificate",
        ));
    }
    all.extend(system_cas().into_iter().flat_map(read));
    Ok(all)
}

fn pem_text(path: &Path, expected: &'static str) -> Result<String, TlsError> {
    let bytes = crate::key_files::read(path)
        .map_err(|error| file(path, expected, &pem::Error::Io(error)))?;
    // Tolerate text that is not valid UTF-8, because the comments in a CA bundle can have any
    // encoding.
    Ok(crate::text::decode_lossy(&bytes))
}

/// Reads all certificates in a file. There must be at least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let expected = "at least one certificate";
    let text = pem_text(path, expected)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found.map_err(|error| file(path, expected, &error))? {
        none if none.is_empty() => Err(file(path, expected, &pem::Error::NoItemsFound)),
        some => Ok(some),
    }
}

fn file(path: &Path, expected: &'static str, error: &pem::Error) -> TlsError {
    let reason = match error {
        pem::Error::Io(error) if error.kind() == io::ErrorKind::NotFound => {
            "there is no such file".to_owned()
        }
        pem::Error::Io(error) => error.to_string(),
        pem::Error::NoItemsFound => "it does not contain one".to_owned(),
        pem::Error::MissingSectionEnd { .. } => "a line -----END is missing".to_owned(),
        _ => "the text from -----BEGIN to -----END is damaged".to_owned(),
    };
    TlsError::File {
        path: path.to_path_buf(),
        expected,
        reason,
    }
}

fn unusable(path: &Path, error: &dyn std::fmt::Display) -> TlsError {
    TlsError::Unusable {
        path: path.to_path_buf(),
        reason: error.to_string(),
    }
}
