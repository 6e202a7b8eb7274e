//! Where an archive is: S3, Google Cloud Storage, Azure, or a folder.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

use crate::ArchiveError;
use crate::transport::Transport;

/// How long a request is retried while the storage is throttling or unreachable. S3 may throttle for minutes, and one
/// failed part restarts a whole checkpoint.
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);
/// Longest wait between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// A folder in object storage.
pub(crate) type Location = (Arc<dyn ObjectStore>, Path);

/// Whether a backup's destination is the address of an archive, and not a folder for RDB files.
pub(crate) fn is_address(text: &str) -> bool {
    text.contains("://")
}

/// Opens the storage of an address such as `s3://bucket/folder`. Credentials and regions come from the variables
/// that the providers' own tools read.
pub(crate) fn open(address: &str) -> Result<Location, ArchiveError> {
    let (scheme, rest) = address.split_once("://").unwrap_or_default();
    let failed = |error: object_store::Error| ArchiveError::Refused(format!("{address}: {error}"));
    let retry = RetryConfig {
        // Retries are limited only by `retry_timeout`.
        max_retries: usize::MAX,
        retry_timeout: RETRY_TIMEOUT,
        backoff: BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() },
    };
    if scheme == "file" {
        let created = std::fs::create_dir_all(rest).map_err(|error| error.to_string());
        created.map_err(|why| ArchiveError::Storage(format!("cannot create {rest}: {why}")))?;
        let store = LocalFileSystem::new_with_prefix(rest).map_err(failed)?;
        let store = store.with_fsync(true).with_automatic_cleanup(true);
        return Ok((Arc::new(store), Path::default()));
    }
    let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.is_empty() {
        return Err(ArchiveError::Refused(format!("{address} names no bucket")));
    }
    let folder = Path::parse(folder.trim_end_matches('/'));
    let folder = folder.map_err(|error| failed(error.into()))?;
    let bucket_url = format!("{scheme}://{bucket}");
    let store: Arc<dyn ObjectStore> = match scheme {
        "s3" => {
            let builder = AmazonS3Builder::from_env().with_url(bucket_url).with_allow_http(true);
            let builder = with_checksums(builder).with_http_connector(Transport).with_retry(retry);
            Arc::new(builder.build().map_err(failed)?)
        }
        "gs" => {
            let builder = GoogleCloudStorageBuilder::from_env().with_url(bucket_url);
            let builder = builder.with_http_connector(Transport).with_retry(retry);
            Arc::new(builder.build().map_err(failed)?)
        }
        "az" => {
            let builder = azure_from_env().with_url(bucket_url).with_allow_http(true);
            let has = |key| builder.get_config_value(&key).is_some_and(|value| value != "false");
            if !has(AzureConfigKey::AccountName) && !has(AzureConfigKey::UseEmulator) {
                let why = "set AZURE_STORAGE_ACCOUNT to the name of the storage account";
                return Err(ArchiveError::Refused(format!("{address}: {why}")));
            }
            let builder = builder.with_http_connector(Transport).with_retry(retry);
            Arc::new(builder.build().map_err(failed)?)
        }
        _ => {
            return Err(ArchiveError::Refused(format!(
                "{address}: backups go to s3://bucket/folder, gs://..., az://... or file:///folder"
            )));
        }
    };
    Ok((store, folder))
}

/// S3 needs checksums in a bucket that locks objects. Other servers may not know them.
fn with_checksums(builder: AmazonS3Builder) -> AmazonS3Builder {
    let is_set = |key| builder.get_config_value(&key).is_some();
    let keys =
        [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Checksum];
    match keys.into_iter().any(is_set) {
        true => builder,
        false => builder.with_checksum_algorithm(Checksum::SHA256),
    }
}

/// The client reads some of Azure's variables, but not the names that Azure's own tools have for these.
fn azure_from_env() -> MicrosoftAzureBuilder {
    let names = [
        ("AZURE_STORAGE_ACCOUNT", AzureConfigKey::AccountName),
        ("AZURE_STORAGE_KEY", AzureConfigKey::AccessKey),
    ];
    names.into_iter().fold(MicrosoftAzureBuilder::from_env(), |builder, (name, key)| {
        match std::env::var(name) {
            Ok(value) if builder.get_config_value(&key).is_none() => {
                builder.with_config(key, value)
            }
            _ => builder,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_names_no_storage_is_refused() {
        let refused = |address| open(address).unwrap_err().to_string();
        assert_eq!(refused("s3:///folder"), "s3:///folder names no bucket");
        assert!(refused("ftp://host/folder").contains("backups go to s3://bucket/folder"));
        assert!(is_address("s3://b") && !is_address("folder"));
    }
}
