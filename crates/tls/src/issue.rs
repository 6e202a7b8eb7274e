//! A certificate authority for one cluster, for test setups and for users who have none.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::OffsetDateTime;

use crate::TlsError;

/// Validity of an authority: long, since it is only replaced when the cluster is, or when a real
/// authority takes over.
const AUTHORITY_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);
/// Certificates are valid from this long ago, so that machines with slow clocks accept new ones.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(24 * 3_600);

/// A certificate authority with its private key.
pub struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its private key, in PEM.
pub struct Issued {
    /// For `tls.crt`.
    pub certificate: String,
    /// For `tls.key`: a secret.
    pub key: String,
}

impl Authority {
    /// Creates an authority for a cluster.
    pub fn new(cluster: &str) -> Result<Authority, TlsError> {
        let key = KeyPair::generate().map_err(creation_error)?;
        let params = params(cluster, AUTHORITY_VALIDITY);
        let certificate = params.self_signed(&key).map_err(creation_error)?.pem();
        Ok(Authority { certificate, issuer: Issuer::new(params, key) })
    }

    /// Restores an authority that [`Authority::new`] created for the same cluster.
    pub fn from_pem(cluster: &str, certificate: &str, key: &str) -> Result<Authority, TlsError> {
        let key = KeyPair::from_pem(key).map_err(creation_error)?;
        let issuer = Issuer::new(params(cluster, AUTHORITY_VALIDITY), key);
        Ok(Authority { certificate: certificate.into(), issuer })
    }

    /// The authority's certificate in PEM, for `ca.crt`.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The authority's private key in PEM. Keep it secret; no node needs it.
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate that is valid for `life` from now, for these DNS names and IP
    /// addresses, for servers and clients. `owner`: a description for people.
    pub fn issue(&self, owner: &str, names: &[String], life: Duration) -> Result<Issued, TlsError> {
        let key = KeyPair::generate().map_err(creation_error)?;
        let mut params = CertificateParams::new(names).map_err(creation_error)?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, owner);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        (params.not_before, params.not_after) = from_now(life);
        let certificate = params.signed_by(&key, &self.issuer).map_err(creation_error)?.pem();
        Ok(Issued { certificate, key: key.serialize_pem() })
    }

    /// Issues a certificate like [`Authority::issue`], and writes it to a folder that
    /// [`crate::Credentials::load`] reads.
    pub fn issue_to_folder(
        &self,
        dir: &Path,
        owner: &str,
        names: &[String],
        life: Duration,
    ) -> Result<(), TlsError> {
        std::fs::create_dir_all(dir)
            .map_err(|error| TlsError(format!("cannot create {}: {error}", dir.display())))?;
        let issued = self.issue(owner, names, life)?;
        write(&dir.join("tls.key"), &issued.key)?;
        write(&dir.join("tls.crt"), &issued.certificate)?;
        write(&dir.join("ca.crt"), &self.certificate)
    }

    /// Loads the authority for a cluster from `ca.crt` and `ca.key` in this folder, or creates
    /// them.
    pub fn of_folder(dir: &Path, cluster: &str) -> Result<Authority, TlsError> {
        let (certificate, key) = (dir.join("ca.crt"), dir.join("ca.key"));
        let read = |path: &Path| {
            std::fs::read_to_string(path)
                .map_err(|error| TlsError(format!("cannot read {}: {error}", path.display())))
        };
        if key.exists() && certificate.exists() {
            return Authority::from_pem(cluster, &read(&certificate)?, &read(&key)?);
        }
        if certificate.exists() {
            return Err(TlsError(format!(
                "{} exists without its key: restore {}, or use another folder",
                certificate.display(),
                key.display()
            )));
        }
        std::fs::create_dir_all(dir)
            .map_err(|error| TlsError(format!("cannot create {}: {error}", dir.display())))?;
        let authority = Authority::new(cluster)?;
        // Write the key first: a key without its certificate has signed nothing yet and may be
        // replaced.
        write(&key, &authority.key())?;
        write(&certificate, &authority.certificate)?;
        Ok(authority)
    }
}

/// Writes a file atomically, readable only by its owner.
fn write(path: &Path, text: &str) -> Result<(), TlsError> {
    let beside = path.with_extension("new");
    let mut options = std::fs::File::options();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let written = || -> io::Result<()> {
        let mut file = options.open(&beside)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&beside, path)
    };
    written().map_err(|error| TlsError(format!("cannot write {}: {error}", path.display())))
}

/// The parameters of the authority's certificate. Issued certificates refer to the authority by
/// this name, so it must not change.
fn params(cluster: &str, life: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("authority of ringfort {cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    (params.not_before, params.not_after) = from_now(life);
    params
}

fn from_now(life: Duration) -> (OffsetDateTime, OffsetDateTime) {
    let now = OffsetDateTime::now_utc();
    (now - CLOCK_SKEW_MAX, now + life)
}

fn creation_error(error: rcgen::Error) -> TlsError {
    TlsError(format!("cannot create a certificate: {error}"))
}
