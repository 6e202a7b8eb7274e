//! Topologies and changes as protobuf messages: between nodes, in the meta group's log and
//! checkpoints, and on a node's disk.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::plan::{Migration, Move, MoveState};
use super::{
    BadTopology, Change, Recovery, Replica, Shard, SharedSettings, Topology, UserList, UserRecord,
};
use crate::Address;
use crate::fleet::Fleet;
use crate::meta::proto;
use crate::migration::SlotSet;
use crate::ring::{SLOTS, SlotMap};

/// The newest format that this version understands. An older version would drop parts that it does
/// not know: users were added with format 2, announced addresses with format 3, databases with
/// format 4, settings, the fleet and given-up nodes with format 5.
const FORMAT: u32 = 5;
const FORMAT_WITH_DATABASES: u32 = 4;
const FORMAT_WITH_ANNOUNCED: u32 = 3;
const FORMAT_WITH_USERS: u32 = 2;

/// A message that cannot be read as a topology or a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The bytes are not a valid message.
    #[error("it cannot be read: {0}")]
    Bytes(String),
    /// A required part is missing or invalid.
    #[error("{0} is missing or invalid")]
    Part(&'static str),
    /// It was written by a newer version.
    #[error("its format is {0}, and this version understands {FORMAT}: upgrade this node")]
    Newer(u32),
    /// The message describes an invalid topology.
    #[error(transparent)]
    Bad(#[from] BadTopology),
}

impl Topology {
    /// Converts it to a message.
    pub fn to_message(&self) -> proto::Topology {
        let owners = self.slots.ranges().into_iter().map(|range| proto::Range {
            first: range.first.into(),
            last: range.last.into(),
            shard: range.shard,
        });
        let has_settings = self.settings != SharedSettings::default();
        // Write the oldest format that can hold the content, so that older versions can still read
        // it.
        let format = if has_settings || self.fleet.is_some() || !self.given_up.is_empty() {
            FORMAT
        } else if self.databases > 1 {
            FORMAT_WITH_DATABASES
        } else if !self.announced.is_empty() {
            FORMAT_WITH_ANNOUNCED
        } else if self.users != UserList::default() {
            FORMAT_WITH_USERS
        } else {
            0
        };
        proto::Topology {
            cluster_id: self.cluster_id.clone(),
            epoch: self.epoch,
            shards: self.shards.iter().map(shard_message).collect(),
            owners: owners.collect(),
            migration: self.migration.as_ref().map(migration_message),
            next_node_id: self.next_node_id,
            next_migration: self.next_migration,
            format,
            users: (self.users != UserList::default()).then(|| self.users.to_message()),
            announced: self.announced().map(|(node, at)| announced(node, Some(at))).collect(),
            databases: if self.databases > 1 { self.databases.into() } else { 0 },
            settings: has_settings.then(|| self.settings.to_message()),
            fleet: self.fleet.as_ref().map(fleet_bytes).unwrap_or_default(),
            given_up: self.given_up.iter().copied().collect(),
        }
    }

    /// Its message, encoded.
    pub fn encode(&self) -> Bytes {
        self.to_message().encode_to_vec().into()
    }

    /// Reads an encoded message.
    pub fn decode(bytes: &[u8]) -> Result<Topology, Malformed> {
        let message = proto::Topology::decode(bytes);
        Topology::of_message(&message.map_err(|error| Malformed::Bytes(error.to_string()))?)
    }

    /// Reads a message.
    pub fn of_message(message: &proto::Topology) -> Result<Topology, Malformed> {
        if message.format > FORMAT {
            return Err(Malformed::Newer(message.format));
        }
        let shards: Vec<Shard> = message.shards.iter().map(shard).collect::<Result<_, _>>()?;
        let mut owners = Vec::with_capacity(usize::from(SLOTS));
        for range in &message.owners {
            let in_order = range.first as usize == owners.len() && range.last >= range.first;
            if !in_order || range.last >= u32::from(SLOTS) {
                return Err(Malformed::Part("a range of slots"));
            }
            owners.resize(range.last as usize + 1, range.shard);
        }
        let announced = message.announced.iter().map(|announced| {
            let address = address(&announced.address)?;
            Ok((announced.node_id, address))
        });
        let topology = Topology {
            cluster_id: message.cluster_id.clone(),
            epoch: message.epoch,
            shards,
            slots: SlotMap::of_owners(owners).ok_or(Malformed::Part("a slot's owner"))?,
            ranges: Vec::new(),
            migration: message.migration.as_ref().map(migration).transpose()?,
            next_node_id: message.next_node_id,
            next_migration: message.next_migration,
            users: message.users.as_ref().map(UserList::of_message).unwrap_or_default(),
            announced: announced.collect::<Result<_, Malformed>>()?,
            settings: message.settings.as_ref().map(SharedSettings::of_message).unwrap_or_default(),
            databases: databases(message.databases)?,
            fleet: (!message.fleet.is_empty()).then(|| fleet(&message.fleet)).transpose()?,
            given_up: message.given_up.iter().copied().collect(),
        };
        Ok(topology.checked()?)
    }
}

impl SharedSettings {
    fn to_message(&self) -> proto::Settings {
        let values = self.values.iter();
        let values = values.map(|(name, value)| proto::Setting {
            name: name.clone(),
            value: value.to_vec().into(),
        });
        let files = self.files.iter().map(|(node_id, digests)| {
            let digests = digests.iter();
            let digests = digests
                .map(|(name, digest)| proto::SettingDigest { name: name.clone(), digest: *digest });
            proto::SettingsFile { node_id: *node_id, digests: digests.collect() }
        });
        proto::Settings { version: self.version, values: values.collect(), files: files.collect() }
    }

    fn of_message(message: &proto::Settings) -> SharedSettings {
        let values =
            message.values.iter().map(|setting| (setting.name.clone(), setting.value[..].into()));
        let files = message.files.iter().map(|file| {
            (file.node_id, file.digests.iter().map(|one| (one.name.clone(), one.digest)).collect())
        });
        SharedSettings {
            version: message.version,
            values: values.collect(),
            files: files.collect(),
        }
    }
}

impl UserList {
    /// Converts it to a message.
    pub fn to_message(&self) -> proto::Users {
        let user = |user: &UserRecord| proto::User {
            name: user.name.clone().into(),
            id: user.id,
            rules: user.rules.clone().into(),
        };
        proto::Users {
            version: self.version,
            users: self.users.iter().map(user).collect(),
            taken_in: self.taken_in.clone(),
        }
    }

    /// Reads a message.
    pub fn of_message(message: &proto::Users) -> UserList {
        let user = |user: &proto::User| UserRecord {
            name: user.name.to_vec(),
            id: user.id,
            rules: user.rules.to_vec(),
        };
        let mut users: Vec<UserRecord> = message.users.iter().map(user).collect();
        users.sort_by(|a, b| a.name.cmp(&b.name));
        UserList {
            version: message.version,
            users: Arc::new(users),
            taken_in: message.taken_in.clone(),
        }
    }
}

impl Change {
    /// Converts it to a message.
    pub fn to_message(&self) -> proto::Change {
        use proto::change::Change as Kind;
        let kind = match self {
            Change::Found(topology) => Kind::Found(topology.to_message()),
            Change::AddShard(shard) => Kind::AddShard(shard_message(shard)),
            Change::Scale { epoch, shards, weights, now_ms } => Kind::Scale(proto::Scale {
                epoch: *epoch,
                shards: *shards,
                now_ms: *now_ms,
                weights: weights.clone(),
            }),
            Change::SetSettings(settings) => Kind::SetSettings(settings.to_message()),
            Change::SetFleet(fleet) => Kind::SetFleet(fleet_bytes(fleet)),
            Change::Recover(recovery) => Kind::Recover(proto::Recover {
                shard: recovery.shard,
                given_up: recovery.given_up.clone(),
                newest: recovery.newest.as_ref().map(|newest| newest.to_message()),
                replacement: recovery.replacement.as_ref().map(replica_message),
                at_ms: recovery.at_ms,
            }),
            Change::Resolve { migration, number, moved } => Kind::Resolve(proto::Resolve {
                migration: *migration,
                number: *number,
                moved: *moved,
            }),
            Change::Cancel(migration) => Kind::Cancel(*migration),
            Change::SetReplicas { epoch, shard, replicas } => {
                Kind::SetReplicas(proto::SetReplicas {
                    epoch: *epoch,
                    shard: *shard,
                    replicas: replicas.iter().map(replica_message).collect(),
                })
            }
            Change::Announce { node_id, address } => {
                Kind::Announce(announced(*node_id, address.as_ref()))
            }
            Change::SetDatabases { epoch, databases } => Kind::SetDatabases(proto::SetDatabases {
                epoch: *epoch,
                databases: (*databases).into(),
            }),
            Change::SetUsers { version, users } => Kind::SetUsers(proto::SetUsers {
                version: *version,
                users: Some(users.to_message()),
            }),
        };
        proto::Change { change: Some(kind) }
    }

    /// Reads a message.
    pub fn of_message(message: &proto::Change) -> Result<Change, Malformed> {
        use proto::change::Change as Kind;
        let kind = message.change.as_ref().ok_or(Malformed::Part("the change"))?;
        Ok(match kind {
            Kind::Found(topology) => Change::Found(Box::new(Topology::of_message(topology)?)),
            Kind::AddShard(message) => Change::AddShard(shard(message)?),
            Kind::Scale(scale) => Change::Scale {
                epoch: scale.epoch,
                shards: scale.shards,
                weights: scale.weights.clone(),
                now_ms: scale.now_ms,
            },
            Kind::SetSettings(settings) => {
                Change::SetSettings(SharedSettings::of_message(settings))
            }
            Kind::SetFleet(bytes) => Change::SetFleet(fleet(bytes)?),
            Kind::Recover(recover) => Change::Recover(Recovery {
                shard: recover.shard,
                given_up: recover.given_up.clone(),
                newest: recover
                    .newest
                    .as_ref()
                    .map(Topology::of_message)
                    .transpose()?
                    .map(Box::new),
                replacement: recover.replacement.as_ref().map(replica).transpose()?,
                at_ms: recover.at_ms,
            }),
            Kind::Resolve(resolve) => Change::Resolve {
                migration: resolve.migration,
                number: resolve.number,
                moved: resolve.moved,
            },
            Kind::Cancel(migration) => Change::Cancel(*migration),
            Kind::SetReplicas(set) => Change::SetReplicas {
                epoch: set.epoch,
                shard: set.shard,
                replicas: set.replicas.iter().map(replica).collect::<Result<_, _>>()?,
            },
            Kind::Announce(announced) => Change::Announce {
                node_id: announced.node_id,
                address: match announced.address.as_str() {
                    "" => None,
                    text => Some(address(text)?),
                },
            },
            Kind::SetDatabases(set) => {
                Change::SetDatabases { epoch: set.epoch, databases: databases(set.databases)? }
            }
            Kind::SetUsers(set) => Change::SetUsers {
                version: set.version,
                users: set.users.as_ref().map(UserList::of_message).unwrap_or_default(),
            },
        })
    }
}

fn fleet_bytes(fleet: &Fleet) -> Bytes {
    fleet.to_message().encode_to_vec().into()
}

fn fleet(bytes: &[u8]) -> Result<Fleet, Malformed> {
    Fleet::of_message(&prost::Message::decode(bytes).map_err(|_| Malformed::Part("the fleet"))?)
}

/// A number of databases, of which there is always one.
fn databases(number: u32) -> Result<u8, Malformed> {
    u8::try_from(number.max(1)).map_err(|_| Malformed::Part("the number of databases"))
}

fn shard_message(shard: &Shard) -> proto::Shard {
    let replicas = shard.replicas.iter().map(replica_message).collect();
    proto::Shard { id: shard.id, weight: shard.weight, replicas }
}

fn shard(message: &proto::Shard) -> Result<Shard, Malformed> {
    let replicas = message.replicas.iter().map(replica).collect::<Result<_, _>>()?;
    Ok(Shard { id: message.id, weight: message.weight, replicas })
}

fn replica_message(replica: &Replica) -> proto::Replica {
    proto::Replica {
        node_id: replica.node_id,
        client: replica.client.to_string(),
        peer: replica.peer.to_string(),
        http: replica.http.to_string(),
    }
}

fn address(text: &str) -> Result<Address, Malformed> {
    text.parse().map_err(|_| Malformed::Part("an address"))
}

fn announced(node_id: u64, address: Option<&Address>) -> proto::Announced {
    proto::Announced { node_id, address: address.map(Address::to_string).unwrap_or_default() }
}

fn replica(message: &proto::Replica) -> Result<Replica, Malformed> {
    Ok(Replica {
        node_id: message.node_id,
        client: address(&message.client)?,
        peer: address(&message.peer)?,
        http: address(&message.http)?,
    })
}

fn migration_message(migration: &Migration) -> proto::Migration {
    let planned = |planned: &Move| proto::Move {
        number: planned.number,
        from: planned.from,
        to: planned.to,
        slots: spans(&planned.slots),
        state: match planned.state {
            MoveState::Pending => proto::MoveState::Pending,
            MoveState::Moved => proto::MoveState::Moved,
            MoveState::Stayed => proto::MoveState::Stayed,
        }
        .into(),
    };
    proto::Migration {
        id: migration.id,
        shards: migration.shards,
        started_ms: migration.started_ms,
        cancelled: migration.cancelled,
        moves: migration.moves.iter().map(planned).collect(),
    }
}

fn migration(message: &proto::Migration) -> Result<Migration, Malformed> {
    let planned = |(number, message): (u32, &proto::Move)| {
        let state = match message.state() {
            proto::MoveState::Pending => MoveState::Pending,
            proto::MoveState::Moved => MoveState::Moved,
            proto::MoveState::Stayed => MoveState::Stayed,
        };
        if message.number != number {
            return Err(Malformed::Part("a move's number"));
        }
        let slots = slot_set(&message.slots)?;
        Ok(Move { number, from: message.from, to: message.to, slots, state })
    };
    Ok(Migration {
        id: message.id,
        shards: message.shards,
        started_ms: message.started_ms,
        cancelled: message.cancelled,
        moves: (0..).zip(&message.moves).map(planned).collect::<Result<_, _>>()?,
    })
}

fn spans(slots: &SlotSet) -> Vec<proto::Span> {
    let mut spans: Vec<proto::Span> = Vec::new();
    for slot in slots.iter().map(u32::from) {
        match spans.last_mut() {
            Some(span) if span.last + 1 == slot => span.last = slot,
            _ => spans.push(proto::Span { first: slot, last: slot }),
        }
    }
    spans
}

fn slot_set(spans: &[proto::Span]) -> Result<SlotSet, Malformed> {
    let mut slots = SlotSet::new();
    for span in spans {
        if span.last >= u32::from(SLOTS) {
            return Err(Malformed::Part("a slot"));
        }
        (span.first..=span.last).for_each(|slot| slots.insert(slot as u16));
    }
    Ok(slots)
}
