//! Turns errors of the storage into messages with a cause and a next action.
//!
//! S3 and what speaks its protocol, Google Cloud Storage, and Azure answer errors in XML, with a code and a message.

use std::borrow::Cow;
use std::error::Error as _;

use object_store::Error;

use crate::transport::cause;

/// Parts of codes that say that there is no room: MinIO's, Ceph's and others'. S3 itself is never full.
const FULL: [&str; 4] =
    ["QuotaExceeded", "StorageFull", "InsufficientStorage", "InsufficientCapacity"];
/// The code of a missing bucket; Google also answers it as a sentence.
const NO_BUCKET: [&str; 3] = ["NoSuchBucket", "ContainerNotFound", "bucket does not exist"];
/// Where virtual machines ask for the credentials of their role.
const METADATA_HOSTS: [&str; 2] = ["169.254.", "metadata.google.internal"];

/// Whether a bucket is missing, and not only an object: providers answer both alike, except for the code.
pub(crate) fn is_about_bucket(error: &Error) -> bool {
    let has = |text: &str| NO_BUCKET.iter().any(|code| text.contains(code));
    has(&cause(error)) || error.source().is_some_and(|source| has(&source.to_string()))
}

/// Describes an error in a sentence.
pub(crate) fn explain(error: &Error) -> String {
    let text = cause(error);
    let answer = Answer::read(&text);
    let advice = match error {
        _ if answer.is_one_of(&FULL) => "the storage is full: make room, or raise its quota",
        _ if answer.is_one_of(&["Expired"]) => {
            "the credentials have expired: start again with new ones"
        }
        _ if answer.message.contains("Object Lock") && answer.message.contains("checksum") => {
            "this bucket locks objects: set AWS_CHECKSUM_ALGORITHM=sha256"
        }
        _ if METADATA_HOSTS.iter().any(|host| text.contains(host)) => {
            "there are no credentials: set the provider's variables, or give the machine a role"
        }
        _ if is_about_bucket(error) => return "there is no such bucket".to_owned(),
        Error::NotFound { path, .. } => return format!("{path} is missing"),
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            "access was denied: check the credentials and what they allow"
        }
        _ => return answer.to_string(),
    };
    format!("{advice} ({answer})")
}

/// What a provider says about an error.
struct Answer<'a> {
    code: Cow<'a, str>,
    message: &'a str,
}

impl Answer<'_> {
    /// Finds it in the text of an error; the code is empty if there is none.
    fn read(text: &str) -> Answer<'_> {
        let between = |start: &str, end: &str| {
            let (_, rest) = text.split_once(start)?;
            Some(rest.split_once(end)?.0.trim())
        };
        let code = between("<Code>", "</Code>").unwrap_or_default().into();
        let message = between("<Message>", "</Message>").unwrap_or(text);
        // Azure adds lines for its support.
        Answer { code, message: message.lines().next().unwrap_or_default().trim() }
    }

    fn is_one_of(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.code.contains(part))
    }
}

impl std::fmt::Display for Answer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &*self.code {
            "" => f.write_str(self.message),
            code => write!(f, "{code}: {}", self.message.trim_end_matches('.')),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(code: &str, message: &str) -> Box<dyn std::error::Error + Send + Sync> {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        format!("Server returned non-2xx status code: 400 Bad Request: {body}").into()
    }

    #[test]
    fn an_error_names_its_cause_and_what_to_do() {
        let generic = |code, message| Error::Generic { store: "S3", source: status(code, message) };
        let denied = |code, message| Error::PermissionDenied {
            path: "a".into(),
            source: status(code, message),
        };
        let expected = [
            (
                denied("QuotaExceeded", "The quota is exceeded."),
                "the storage is full: make room, or raise its quota \
                 (QuotaExceeded: The quota is exceeded)",
            ),
            (
                generic("ExpiredToken", "The provided token has expired."),
                "the credentials have expired: start again with new ones \
                 (ExpiredToken: The provided token has expired)",
            ),
            (
                denied("AuthenticationFailed", "The signature is wrong.\nRequestId:7"),
                "access was denied: check the credentials and what they allow \
                 (AuthenticationFailed: The signature is wrong)",
            ),
            (generic("SlowDown", "Reduce your rate."), "SlowDown: Reduce your rate"),
            (generic("NoSuchBucket", "It does not exist."), "there is no such bucket"),
        ];
        for (error, text) in expected {
            assert_eq!(explain(&error), text);
        }
        let unreachable = "cannot be reached at 169.254.169.254:80 (timed out)";
        let error = Error::Generic { store: "S3", source: unreachable.into() };
        assert!(explain(&error).starts_with("there are no credentials"), "{}", explain(&error));
    }
}
