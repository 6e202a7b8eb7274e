//! Leader election among operators, by a Kubernetes Lease.
//!
//! A holder that fails to renew the Lease in time exits, so that no stale state survives. Two
//! operators that work at once for a moment do no harm, since every step may be repeated or
//! refused.

use std::sync::Mutex;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{Api, PostParams};
use tokio::time::Instant;

/// The Lease's name.
const NAME: &str = "ringfort-operator";
/// A Lease expires this long after its last renewal.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Interval between renewals, short enough for several to fail before the Lease expires.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// The holder gives up this long after its last renewal, before the Lease expires for the others.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);

/// Why this operator is no longer the leader.
#[derive(Debug, thiserror::Error)]
pub enum LeaseLost {
    /// The Lease names another holder.
    #[error("another operator has taken the lease")]
    Taken,
    /// The API server did not accept a renewal before the deadline.
    #[error("the lease could not be renewed in time")]
    Expired,
}

/// An operator that competes for the Lease.
pub struct Candidate {
    leases: Api<Lease>,
    identity: String,
    /// The Lease as another operator has written it last.
    seen: Mutex<SeenLease>,
}

/// A Lease and the time at which it was first seen like this. Clocks of two machines may differ, so the
/// time at which its holder says to have renewed it only shows that it has.
#[derive(Default)]
struct SeenLease(Option<(LeaseSpec, Instant)>);

impl SeenLease {
    /// Whether the Lease has a holder that has renewed it in time.
    fn is_held(&mut self, spec: &LeaseSpec, now: Instant) -> bool {
        if spec.holder_identity.is_none() {
            return false;
        }
        match &self.0 {
            Some((seen, since)) if seen == spec => {
                let seconds = spec.lease_duration_seconds.and_then(|s| u64::try_from(s).ok());
                now - *since <= seconds.map_or(LEASE_DURATION, Duration::from_secs)
            }
            _ => {
                self.0 = Some((spec.clone(), now));
                true
            }
        }
    }
}

impl Candidate {
    /// `identity` must be unique, such as a pod's name.
    pub fn new(client: Client, namespace: &str, identity: String) -> Candidate {
        let leases = Api::namespaced(client, namespace);
        Candidate { leases, identity, seen: Mutex::default() }
    }

    /// Waits until this operator holds the Lease.
    pub async fn acquire(&self) {
        loop {
            match self.try_acquire_or_renew().await {
                Ok(true) => return,
                Ok(false) => tracing::debug!("another operator holds the lease"),
                Err(error) => tracing::warn!("cannot acquire the lease: {error}"),
            }
            tokio::time::sleep(RENEW_INTERVAL).await;
        }
    }

    /// Renews the Lease until that fails.
    pub async fn renew_until_lost(&self) -> LeaseLost {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            let started = Instant::now();
            match tokio::time::timeout(RENEW_INTERVAL, self.try_acquire_or_renew()).await {
                Ok(Ok(true)) => renewed = started,
                Ok(Ok(false)) => return LeaseLost::Taken,
                Ok(Err(error)) => tracing::warn!("cannot renew the lease: {error}"),
                Err(_) => tracing::warn!("cannot renew the lease: no answer in time"),
            }
            if renewed.elapsed() > RENEW_DEADLINE {
                return LeaseLost::Expired;
            }
        }
    }

    /// Releases the Lease, so that the next holder need not wait until it expires.
    pub async fn release(&self) {
        if let Ok(Some(mut lease)) = self.leases.get_opt(NAME).await
            && let Some(spec) = lease.spec.as_mut()
            && spec.holder_identity.as_deref() == Some(self.identity.as_str())
        {
            spec.holder_identity = None;
            // If this fails, the next holder waits until the Lease expires.
            let _ = self.leases.replace(NAME, &PostParams::default(), &lease).await;
        }
    }

    fn is_held(&self, spec: &LeaseSpec) -> bool {
        let mut seen = self.seen.lock().expect("no thread panics while holding the lock");
        seen.is_held(spec, Instant::now())
    }

    /// Acquires or renews the Lease; `false`: another operator holds it. Of two that try at once,
    /// the API server accepts one, since the update names the `resourceVersion` that it read.
    async fn try_acquire_or_renew(&self) -> Result<bool, kube::Error> {
        let now = Timestamp::now();
        let existing = self.leases.get_opt(NAME).await?;
        let spec = existing.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let ours = spec.holder_identity.as_deref() == Some(self.identity.as_str());
        if !ours && self.is_held(&spec) {
            return Ok(false);
        }
        let transitions = spec.lease_transitions.unwrap_or(0) + i32::from(!ours);
        let acquired = if ours { spec.acquire_time } else { Some(MicroTime(now)) };
        let spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            acquire_time: acquired,
            renew_time: Some(MicroTime(now)),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        };
        let written = match existing {
            Some(lease) => {
                let lease = Lease { spec: Some(spec), ..lease };
                self.leases.replace(NAME, &PostParams::default(), &lease).await
            }
            None => {
                let metadata = ObjectMeta { name: Some(NAME.into()), ..ObjectMeta::default() };
                let lease = Lease { metadata, spec: Some(spec) };
                self.leases.create(&PostParams::default(), &lease).await
            }
        };
        match written {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_free_when_nobody_renews_it_whatever_the_clocks_say() {
        let spec = |holder: Option<&str>, renewed: i64| LeaseSpec {
            holder_identity: holder.map(str::to_owned),
            renew_time: Some(MicroTime(Timestamp::from_second(renewed).unwrap())),
            lease_duration_seconds: Some(15),
            ..LeaseSpec::default()
        };
        let (mut seen, start) = (SeenLease::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(seen.is_held(&spec(Some("a"), 0), at(0)), "its clock may be years behind");
        assert!(seen.is_held(&spec(Some("a"), 0), at(15)));
        assert!(seen.is_held(&spec(Some("a"), 3), at(16)), "it was renewed");
        assert!(seen.is_held(&spec(Some("a"), 3), at(31)));
        assert!(!seen.is_held(&spec(Some("a"), 3), at(32)));
        assert!(!seen.is_held(&spec(None, 3), at(16)));
        assert!(!seen.is_held(&LeaseSpec::default(), at(0)));
    }
}
