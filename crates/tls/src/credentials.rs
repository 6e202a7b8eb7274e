//! Loads a folder's certificates and reloads them when the files change.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, ParsedCertificate};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore,
    ServerConfig, SignatureScheme,
};

use crate::TlsError;

pub(crate) const CERTIFICATE: &str = "tls.crt";
pub(crate) const KEY: &str = "tls.key";
pub(crate) const AUTHORITIES: &str = "ca.crt";

/// Interval between checks for changed files. Certificates are renewed days before they expire, so
/// seconds do not matter.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// How long before its expiry a certificate causes a daily warning: enough time to replace it, and
/// never reached by certificates that live for 90 days and are renewed after 60.
const WARN_BEFORE: Duration = DAY.saturating_mul(25);

/// The latest expiry that a certificate can have: 9999-12-31 23:59:59.
const LAST_SECOND: Duration = Duration::from_secs(253_402_300_799);

/// Whether a server requests a certificate from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    No,
    /// A certificate is requested but not required. An invalid one ends the connection.
    Optional,
    /// A valid certificate is required.
    Required,
}

/// Where a process' certificate, key and trusted authorities are.
#[derive(Clone, Debug)]
pub struct CredentialFiles {
    /// The certificate, followed by intermediate certificates.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The trusted authorities, each a file or a folder of files. None: only the certificate itself is
    /// trusted.
    pub authorities: Vec<PathBuf>,
    /// Whether clients with TLS 1.2 are refused.
    pub refuses_tls12: bool,
}

impl CredentialFiles {
    /// The files of a folder; see the crate's documentation.
    fn in_folder(dir: &Path) -> CredentialFiles {
        CredentialFiles {
            certificate: dir.join(CERTIFICATE),
            key: dir.join(KEY),
            authorities: vec![dir.join(AUTHORITIES)],
            refuses_tls12: false,
        }
    }
}

/// A process' certificate, key and trusted authorities; can be reloaded at runtime.
pub struct Credentials {
    files: CredentialFiles,
    current: RwLock<Arc<Loaded>>,
}

struct Loaded {
    contents: Contents,
    client: Arc<ClientConfig>,
    /// By [`ClientAuth`].
    servers: [Arc<ServerConfig>; 3],
    /// The earliest expiry of the certificates in `tls.crt`, in Unix time.
    ends_at_s: Option<u64>,
}

#[derive(PartialEq, Eq)]
struct Contents {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authorities: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Loads the folder `dir`; see the crate's documentation for its files.
    pub fn load(dir: &Path) -> Result<Arc<Credentials>, TlsError> {
        Credentials::load_files(CredentialFiles::in_folder(dir))
    }

    /// Loads files with any names.
    pub fn load_files(files: CredentialFiles) -> Result<Arc<Credentials>, TlsError> {
        let loaded = Loaded::new(&files, Contents::read(&files)?)?;
        let current = RwLock::new(Arc::new(loaded));
        Ok(Arc::new(Credentials { files, current }))
    }

    /// Loads credentials from memory, for callers that do not store them in files.
    pub fn of_pem(
        certificate: &[u8],
        key: &[u8],
        authorities: &[u8],
    ) -> Result<Arc<Credentials>, TlsError> {
        let contents = Contents {
            certificate: certificate.into(),
            key: key.into(),
            authorities: authorities.into(),
        };
        let files = CredentialFiles::in_folder(Path::new(""));
        let current = RwLock::new(Arc::new(Loaded::new(&files, contents)?));
        Ok(Arc::new(Credentials { files, current }))
    }

    /// Reloads the files; returns whether anything has changed. Existing connections are not
    /// affected. After an error the old credentials stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let contents = Contents::read(&self.files)?;
        if contents == self.current.read().contents {
            return Ok(false);
        }
        let loaded = Arc::new(Loaded::new(&self.files, contents)?);
        *self.current.write() = loaded;
        Ok(true)
    }

    /// Whether both trust the same authorities, and so accept the same certificates.
    pub fn trusts_the_same(&self, other: &Credentials) -> bool {
        let trusted = |own: &Credentials| -> std::collections::BTreeSet<Vec<u8>> {
            let loaded = own.current.read();
            let all = CertificateDer::pem_slice_iter(&loaded.contents.authorities);
            all.flatten().map(|authority| authority.to_vec()).collect()
        };
        trusted(self) == trusted(other)
    }

    /// Whether clients with TLS 1.2 are refused.
    pub fn refuses_tls12(&self) -> bool {
        self.files.refuses_tls12
    }

    /// When the certificate or an intermediate one expires, in Unix time; `None`: never.
    pub fn ends_at_s(&self) -> Option<u64> {
        self.current.read().ends_at_s
    }

    /// The cluster in which the certificate permits acting as any node.
    pub fn cluster_of_any_node(&self) -> Option<String> {
        let first =
            CertificateDer::from_pem_slice(&self.current.read().contents.certificate).ok()?;
        crate::names::cluster_of_any_node(&first)
    }

    /// A warning if the certificate expires soon.
    fn expiry_warning(&self, now_s: u64) -> Option<String> {
        let warning = expiry_warning(self.ends_at_s()?, now_s)?;
        Some(format!("{} {warning}", self.files.certificate.display()))
    }

    /// Reloads the files every [`CHECK_INTERVAL`] until nobody else uses these credentials; warns
    /// daily about a certificate that expires soon.
    pub async fn follow(these: Weak<Credentials>) {
        let mut last = String::new();
        let mut warned_at: Option<Instant> = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(these) = these.upgrade() else { return };
            if warned_at.is_none_or(|at| at.elapsed() >= DAY)
                && let Some(expiry_warning) = these.expiry_warning(UnixTime::now().as_secs())
            {
                tracing::warn!("{expiry_warning}");
                warned_at = Some(Instant::now());
            }
            match these.reload() {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(
                        "loaded new certificates: {}",
                        these.files.certificate.display()
                    );
                }
                // Log each error once: while files are replaced one by one, they do not match for a
                // moment.
                Err(error) if error.0 == last => {}
                Err(error) => {
                    tracing::warn!("the old certificates stay in use: {error}");
                    last = error.0;
                }
            }
        }
    }

    /// The TLS configuration for accepting connections.
    pub fn server(&self, asked: ClientAuth) -> Arc<ServerConfig> {
        self.current.read().servers[asked as usize].clone()
    }

    /// The TLS configuration for connecting to nodes. Accepts any certificate that the authorities
    /// have signed; the caller has to check what it names.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        self.current.read().client.clone()
    }
}

/// What to say of a certificate that has expired or soon will, as the rest of a sentence. Times are Unix seconds.
pub fn expiry_warning(ends_at_s: u64, now_s: u64) -> Option<String> {
    let Some(left) = ends_at_s.checked_sub(now_s).map(Duration::from_secs) else {
        return Some("has expired: replace it, since new connections fail".into());
    };
    let when = match left.as_secs() / DAY.as_secs() {
        0 => "within a day".into(),
        1 => "within two days".into(),
        days => format!("in {days} days"),
    };
    (left < WARN_BEFORE).then(|| format!("expires {when}: replace it, or connections will fail"))
}

impl Contents {
    fn read(files: &CredentialFiles) -> Result<Contents, TlsError> {
        let mut authorities = Vec::new();
        for path in &files.authorities {
            authorities.extend(read_all(path)?);
        }
        Ok(Contents { certificate: read(&files.certificate)?, key: read(&files.key)?, authorities })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|error| cannot_read(path, &error))
}

fn cannot_read(path: &Path, error: &io::Error) -> TlsError {
    TlsError(format!("cannot read {}: {error}", path.display()))
}

/// The content of a file, or of all files in a folder.
fn read_all(path: &Path) -> Result<Vec<u8>, TlsError> {
    if !path.is_dir() {
        return read(path);
    }
    let cannot = |error| cannot_read(path, &error);
    let mut inside = Vec::new();
    for entry in std::fs::read_dir(path).map_err(cannot)? {
        inside.push(entry.map_err(cannot)?.path());
    }
    inside.sort();
    let files = inside.iter().filter(|path| path.is_file());
    let contents: Result<Vec<_>, _> = files.map(|path| read(path)).collect();
    Ok(contents?.join(&b'\n'))
}

impl Loaded {
    fn new(files: &CredentialFiles, contents: Contents) -> Result<Loaded, TlsError> {
        let chain = certificates(&files.certificate, &contents.certificate)?;
        let ends_at_s = chain.iter().filter_map(expiry_of).min();
        let key = PrivateKeyDer::from_pem_slice(&contents.key)
            .map_err(|error| error_in(&files.key, &error))?;
        let (trusted, authorities) = match files.authorities.first() {
            Some(path) => (path, certificates(path, &contents.authorities)?),
            None => (&files.certificate, chain[..1].to_vec()),
        };
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority).map_err(|error| error_in(trusted, &error))?;
        }
        let provider = Arc::new(provider());
        let roots = Arc::new(roots);
        let mismatch = |error: rustls::Error| error_in(&files.certificate, &error);
        let versions = match files.refuses_tls12 {
            true => &[&rustls::version::TLS13][..],
            false => rustls::DEFAULT_VERSIONS,
        };
        let server = |verifier: Arc<dyn ClientCertVerifier>| {
            let config = ServerConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(versions)
                .expect("the provider supports these versions")
                .with_client_cert_verifier(verifier)
                .with_single_cert(chain.clone(), key.clone_key())
                .map_err(mismatch)?;
            Ok::<_, TlsError>(Arc::new(config))
        };
        let verifier =
            || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let built = |error: rustls::server::VerifierBuilderError| error_in(trusted, &error);
        let servers = [
            server(Arc::new(NoClientAuth))?,
            server(verifier().allow_unauthenticated().build().map_err(built)?)?,
            server(verifier().build().map_err(built)?)?,
        ];
        let signed_by_authority = Arc::new(SignedByAuthority { roots, provider: provider.clone() });
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(signed_by_authority)
            .with_client_auth_cert(chain, key)
            .map_err(mismatch)?;
        Ok(Loaded { contents, client: Arc::new(client), servers, ends_at_s })
    }
}

fn error_in(path: &Path, why: &dyn std::fmt::Display) -> TlsError {
    TlsError(format!("{}: {why}", path.display()))
}

/// The certificates in the text of a file.
fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match read {
        Ok(found) if found.is_empty() => Err(error_in(path, &"the file contains no certificate")),
        Ok(found) => Ok(found),
        Err(error) => Err(error_in(path, &error)),
    }
}

/// A certificate's expiry in Unix time. rustls reveals it only in the error for an expired
/// certificate, so this verifies the certificate as of the latest possible time. The validity is
/// checked before the signature, so no trusted root is needed.
fn expiry_of(certificate: &CertificateDer<'_>) -> Option<u64> {
    let certificate = ParsedCertificate::try_from(certificate).ok()?;
    let (no_roots, latest) = (RootCertStore::empty(), UnixTime::since_unix_epoch(LAST_SECOND));
    match verify_server_cert_signed_by_trust_anchor(&certificate, &no_roots, &[], latest, &[]) {
        Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
            not_after,
            ..
        })) => Some(not_after.as_secs()),
        _ => None,
    }
}

#[allow(
    deprecated,
    reason = "it lacks post-quantum key exchange, whose provider takes minutes to build"
)]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Accepts every certificate that a trusted authority has signed, whatever it names.
#[derive(Debug)]
struct SignedByAuthority {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for SignedByAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    #[test]
    fn a_certificate_that_expires_soon_causes_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("kv").unwrap();
        let now_s = UnixTime::now().as_secs();
        authority
            .issue_to_folder(dir.path(), "a test", &["kv.ringfort".into()], 100 * DAY)
            .unwrap();
        let credentials = Credentials::load(dir.path()).unwrap();
        let left_s = credentials.ends_at_s().unwrap() - now_s;
        assert!((100 * DAY.as_secs()..100 * DAY.as_secs() + 60).contains(&left_s), "{left_s}");
        assert_eq!(credentials.expiry_warning(now_s), None);
        let expiry_warning = credentials.expiry_warning(now_s + 80 * DAY.as_secs()).unwrap();
        assert!(expiry_warning.contains("tls.crt expires in 20 days"), "{expiry_warning}");
    }
}
