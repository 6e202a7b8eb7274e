//! Tells a machine that has a new address from a copy of it. Decision 0043.
//!
//! A copy whose original is silent cannot be told from it, and replaces it. Even then the replicas see to it that only
//! one of the two votes.

use cluster::Address;
use cluster::fleet::Fleet;
use cluster::machine::MachineClient;
use futures::future::join_all;

use super::Machine;
use super::error::MachineError;

impl Machine {
    /// Refuses a copy. Called before this machine answers on its port.
    pub(super) async fn expect_no_copy(&self) -> Result<(), MachineError> {
        let Some(fleet) = self.topology().and_then(|known| known.fleet().cloned()) else {
            return Ok(());
        };
        let record = self.folder.lock().record().clone();
        let before = &record.address;
        let is_elsewhere = *before != self.identity.address.to_string();
        if is_elsewhere && record.is_copy {
            return Err(MachineError::Copy(record.refusal));
        }
        let registered = fleet.machine(&record.id).map(|own| own.address.clone());
        if let Some(registered) = registered.or_else(|| before.parse().ok()) {
            self.expect_silence_at(&registered).await?;
        }
        if is_elsewhere && !self.joins(&fleet).await {
            let why = format!(
                "this data folder is that of machine {before}, but --join names no machine of its cluster"
            );
            return Err(self.refuse(why, false));
        }
        self.folder
            .lock()
            .update(|record| (record.refusal, record.is_copy) = (String::new(), false))
    }

    /// Refuses this machine if one with its id answers at that address.
    pub(super) async fn expect_silence_at(&self, address: &Address) -> Result<(), MachineError> {
        let own = self.description();
        if !MachineClient::is_at(&own.id, address, &self.identity.wire).await {
            return Ok(());
        }
        // A copy that is restarted again and again must not slip in while its original restarts.
        let is_for_good = self.folder.lock().record().address != own.address.to_string();
        Err(self.refuse(
            format!("this data folder is a copy: its machine was found running at {address}"),
            is_for_good,
        ))
    }

    fn refuse(&self, why: String, is_for_good: bool) -> MachineError {
        let noted = self
            .folder
            .lock()
            .update(|record| (record.refusal, record.is_copy) = (why.clone(), is_for_good));
        noted.err().unwrap_or(MachineError::Copy(why))
    }

    /// Whether `--join` leads to this fleet, as far as it leads anywhere.
    async fn joins(&self, fleet: &Fleet) -> bool {
        let (join, own) = (&self.identity.join, &self.identity.address);
        let is_member =
            |address: &str| fleet.machines.iter().any(|one| one.address.to_string() == address);
        let leads_there = async |other: &Address| {
            is_member(&other.to_string()) || {
                let answer = MachineClient::describe(other, &self.identity.wire, u64::MAX).await;
                answer.is_ok_and(|it| it.machine.is_some_and(|machine| is_member(&machine.address)))
            }
        };
        join.is_empty()
            || fleet.machines.len() == 1
            || join_all(join.iter().filter(|other| *other != own).map(leads_there))
                .await
                .contains(&true)
    }
}
