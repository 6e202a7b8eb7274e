//! Connections to servers outside the cluster, whose certificates name their hosts.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};

use crate::credentials::{AUTHORITIES, CERTIFICATE, KEY, provider};
use crate::wire::with_handshake_timeout;
use crate::{PeerStream, TlsError};

/// OpenSSL's variable for a file of authorities that replace those of the operating system.
const SYSTEM_FILE: &str = "SSL_CERT_FILE";

/// Which servers outside the cluster are trusted, and what they are shown.
#[derive(Clone, Debug)]
pub struct OutsideTrust {
    config: Arc<ClientConfig>,
    /// What a user can do about a server that is not trusted.
    remedy: String,
}

impl OutsideTrust {
    /// Trusts the authorities in `ca.crt` of a folder, and shows `tls.crt` if the folder has one.
    /// Without a folder, trusts the authorities of the operating system or of `SSL_CERT_FILE`, and
    /// Mozilla's where there are none, as in our images.
    pub fn load(dir: Option<&Path>) -> Result<OutsideTrust, TlsError> {
        let Some(dir) = dir else {
            return OutsideTrust::new(system_roots()?, None, remedy(SYSTEM_FILE));
        };
        let file = dir.join(AUTHORITIES);
        let roots =
            roots_in(&file).map_err(|why| TlsError(format!("{}: {why}", file.display())))?;
        OutsideTrust::new(roots, Some(dir), format!("add its authority to {}", file.display()))
    }

    /// Trusts what [`OutsideTrust::load`] does without a folder, and also the authorities in the file
    /// that this environment variable names, if it is set.
    pub fn with_variable(variable: &str) -> Result<OutsideTrust, TlsError> {
        let mut roots = system_roots()?;
        roots.extend(named_roots(variable)?.into_iter().flat_map(|named| named.roots));
        OutsideTrust::new(roots, None, remedy(variable))
    }

    fn new(
        roots: RootCertStore,
        dir: Option<&Path>,
        remedy: String,
    ) -> Result<OutsideTrust, TlsError> {
        let failed = |dir: &Path, name: &str, why: &dyn std::fmt::Display| {
            TlsError(format!("{}: {why}", dir.join(name).display()))
        };
        let config = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(roots);
        let config = match dir.filter(|dir| dir.join(CERTIFICATE).exists()) {
            None => config.with_no_client_auth(),
            Some(dir) => {
                let chain = CertificateDer::pem_file_iter(dir.join(CERTIFICATE))
                    .and_then(Iterator::collect)
                    .map_err(|error| failed(dir, CERTIFICATE, &error))?;
                let key = PrivateKeyDer::from_pem_file(dir.join(KEY))
                    .map_err(|error| failed(dir, KEY, &error))?;
                config
                    .with_client_auth_cert(chain, key)
                    .map_err(|error| failed(dir, CERTIFICATE, &error))?
            }
        };
        Ok(OutsideTrust { config: Arc::new(config), remedy })
    }

    /// Encrypts a connection to a host, whose certificate has to name it.
    pub async fn encrypt(&self, host: &str, stream: TcpStream) -> io::Result<PeerStream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(self.config.clone()).connect(name, stream);
        let stream = with_handshake_timeout(handshake).await;
        Ok(TlsStream::from(stream.map_err(|error| self.with_remedy(error))?).into())
    }

    fn with_remedy(&self, error: io::Error) -> io::Error {
        let Some(rustls::Error::InvalidCertificate(
            // A wrong signature is that of another authority with the same name.
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) = error.get_ref().and_then(|inner| inner.downcast_ref())
        else {
            return error;
        };
        let remedy = &self.remedy;
        io::Error::new(error.kind(), format!("{error}; if you trust the server, {remedy}"))
    }
}

fn remedy(variable: &str) -> String {
    format!("set {variable} to a PEM file with the certificate of its authority")
}

fn system_roots() -> Result<RootCertStore, TlsError> {
    // The library reads this file too, but an unusable one must not lead to Mozilla's list.
    named_roots(SYSTEM_FILE)?;
    Ok(or_mozillas(rustls_native_certs::load_native_certs().certs))
}

fn or_mozillas(authorities: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots
}

/// The authorities in the file that an environment variable names; `None`: it is not set, or empty.
fn named_roots(variable: &str) -> Result<Option<RootCertStore>, TlsError> {
    let Some(file) = std::env::var_os(variable).filter(|file| !file.is_empty()) else {
        return Ok(None);
    };
    roots_in(Path::new(&file)).map(Some).map_err(|why| {
        TlsError(format!(
            "{variable} names {}: {why}; name a readable PEM file of certificate authorities, or \
             unset it",
            file.display()
        ))
    })
}

fn roots_in(file: &Path) -> Result<RootCertStore, String> {
    let authorities = CertificateDer::pem_file_iter(file)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(|error| error.to_string())?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    if roots.is_empty() {
        return Err("it has no certificate authorities".into());
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    #[test]
    fn only_a_system_without_authorities_gets_mozillas() {
        let has_amazon = |roots: RootCertStore| {
            roots.roots.iter().any(|root| String::from_utf8_lossy(&root.subject).contains("Amazon"))
        };
        assert!(has_amazon(or_mozillas(Vec::new())));
        let own = Authority::new("test").unwrap();
        let own = CertificateDer::from_pem_slice(own.certificate().as_bytes()).unwrap();
        assert!(!has_amazon(or_mozillas(vec![own])));
    }
}
