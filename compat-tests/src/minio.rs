//! MinIO, a real server of S3's protocol: over HTTPS under a private authority, with one empty bucket.
//!
//! `cargo xtask install minio` installs it in cargo's target folder; `COMPAT_MINIO` names another copy of the program.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use crate::image::Image;
use crate::process::Process;
use crate::standalone::target;
use crate::timing;

/// The bucket.
pub const BUCKET: &str = "backups";
/// Where [`Minio::environment_in`] puts the authority's certificate.
pub const AUTHORITY_IN_IMAGE: &str = "/authority/ca.crt";
const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";
/// It takes a second on an idle machine.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The server, and its folder.
pub struct Minio {
    /// The process.
    pub process: Process,
    /// Its port on the loopback interface.
    pub port: u16,
    dir: TempDir,
}

impl Minio {
    /// Starts it, and waits until it serves.
    pub fn start() -> Minio {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let (port, data) = (test_support::ports::reserve(), dir.path().join("data"));
        // It takes every folder for a bucket.
        fs::create_dir_all(data.join(BUCKET)).expect("the folder is writable");
        write_certificates(dir.path()).expect("certificates can be made");
        let mut command = Command::new(program());
        command.args(["server", "--address", &format!("127.0.0.1:{port}"), "--certs-dir"]);
        command.arg(dir.path()).arg(data).env("HOME", dir.path());
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        // No second port, and no request to its makers for a newer version.
        command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
        let mut process = Process::start("minio", &mut command, dir.path());
        timing::until_true("MinIO to serve", START_LIMIT, || {
            process.expect_running();
            process.log().contains("API: https://")
        });
        Minio { process, port, dir }
    }

    /// The address of a folder in the bucket.
    pub fn address(&self, folder: &str) -> String {
        format!("s3://{BUCKET}/{folder}")
    }

    /// The file with the certificate of the authority.
    pub fn authority(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// The variables with which a client finds it and is admitted. They do not make the client trust it.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", format!("https://127.0.0.1:{}", self.port)),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.into()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.into()),
            ("AWS_REGION", "us-east-1".into()),
        ]
    }

    /// Copies the authority into an image, and returns all variables for a client there.
    pub fn environment_in(&self, image: &Image) -> Vec<(&'static str, String)> {
        image.add(&self.authority(), AUTHORITY_IN_IMAGE);
        [self.environment(), vec![("AWS_CA_BUNDLE", AUTHORITY_IN_IMAGE.into())]].concat()
    }
}

fn program() -> PathBuf {
    let other = std::env::var_os("COMPAT_MINIO").map(PathBuf::from);
    let path = other.unwrap_or_else(|| target().join("compat-minio/minio"));
    assert!(path.is_file(), "{} is missing: cargo xtask install minio", path.display());
    path
}

/// Writes a new authority's certificate, and the server's under the names that it expects.
fn write_certificates(dir: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let (mut authority, authority_key) = (CertificateParams::default(), KeyPair::generate()?);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "private authority");
    fs::write(dir.join("ca.crt"), authority.self_signed(&authority_key)?.pem())?;
    let (server, key) = (CertificateParams::new(["127.0.0.1".to_owned()])?, KeyPair::generate()?);
    let certificate = server.signed_by(&key, &Issuer::new(authority, authority_key))?;
    fs::write(dir.join("public.crt"), certificate.pem())?;
    Ok(fs::write(dir.join("private.key"), key.serialize_pem())?)
}
