//! A fleet as a protobuf message.

use std::time::Duration;

use super::{Fleet, Machine, Seat, State};
use crate::admin::proto;
use crate::topology::{Malformed, SHARDS_MAX};

impl Fleet {
    /// Converts it to a message.
    pub fn to_message(&self) -> proto::Fleet {
        let setting = |(name, value): (&String, &String)| proto::FleetSetting {
            name: name.clone(),
            value: value.clone(),
        };
        proto::Fleet {
            version: self.version,
            id: self.id.clone(),
            shards: self.shards,
            replicas: self.replicas,
            rebuild_after_ms: u64::try_from(self.rebuild_after.as_millis()).unwrap_or(u64::MAX),
            settings: self.settings.iter().map(setting).collect(),
            machines: self.machines.iter().map(Machine::to_message).collect(),
            drained: self.drained.clone(),
        }
    }

    /// Reads a message.
    pub fn of_message(message: &proto::Fleet) -> Result<Fleet, Malformed> {
        if !(1..=SHARDS_MAX).contains(&message.shards) || message.replicas == 0 {
            return Err(Malformed::Part("the number of shards or replicas"));
        }
        Ok(Fleet {
            version: message.version,
            id: message.id.clone(),
            shards: message.shards,
            replicas: message.replicas,
            rebuild_after: Duration::from_millis(message.rebuild_after_ms),
            settings: message
                .settings
                .iter()
                .map(|one| (one.name.clone(), one.value.clone()))
                .collect(),
            machines: message.machines.iter().map(Machine::of_message).collect::<Result<_, _>>()?,
            drained: message.drained.clone(),
        })
    }
}

impl Machine {
    /// Converts it to a message.
    pub fn to_message(&self) -> proto::FleetMachine {
        let state = match self.state {
            State::Active => proto::MachineState::Active,
            State::Draining => proto::MachineState::Draining,
            State::Replaced => proto::MachineState::Replaced,
        };
        let seat = |(shard, seat): (&u32, &Seat)| proto::FleetSeat {
            shard: *shard,
            offset: seat.offset.into(),
            is_leaving: seat.is_leaving,
        };
        proto::FleetMachine {
            id: self.id.clone(),
            name: self.name.clone(),
            address: self.address.to_string(),
            zone: self.zone.clone(),
            state: state.into(),
            seats: self.seats.iter().map(seat).collect(),
        }
    }

    /// Reads a message.
    pub fn of_message(message: &proto::FleetMachine) -> Result<Machine, Malformed> {
        let seat = |seat: &proto::FleetSeat| {
            let offset =
                u16::try_from(seat.offset).map_err(|_| Malformed::Part("a seat's port"))?;
            Ok((seat.shard, Seat { offset, is_leaving: seat.is_leaving }))
        };
        Ok(Machine {
            id: message.id.clone(),
            name: message.name.clone(),
            address: message.address.parse().map_err(|_| Malformed::Part("a machine's address"))?,
            zone: message.zone.clone(),
            state: match message.state() {
                proto::MachineState::Active => State::Active,
                proto::MachineState::Draining => State::Draining,
                proto::MachineState::Replaced => State::Replaced,
            },
            seats: message.seats.iter().map(seat).collect::<Result<_, Malformed>>()?,
        })
    }
}
