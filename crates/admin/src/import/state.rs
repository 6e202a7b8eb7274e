//! The state of an import. It is stored in the cluster, so that any machine can resume the import.

use base::random::random_u64;
use redis_source::{Endpoint, Position};
use serde::{Deserialize, Serialize};

use super::dirty::DirtySet;
use super::target::Target;
use crate::error::{Error, Result};

/// The slot in which the state is stored.
const SLOT: u16 = 0;
/// The version of the format; a reader refuses others.
const VERSION: u32 = 1;

/// An unfinished import. Stored as `number` in 8 big-endian bytes, followed by JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ImportState {
    version: u32,
    /// Counts the changes.
    number: u64,
    /// The process that imports; random.
    importer: u64,
    /// Whether the cluster was empty before: then a new snapshot replaces everything.
    pub(super) owns_all: bool,
    /// Where the data come from, without the password.
    pub(super) source: String,
    /// The latest epoch of any source.
    pub(super) epoch: u64,
    /// The databases in which keys were written.
    pub(super) databases: Vec<u8>,
    pub(super) masters: Vec<Master>,
}

/// How far the import of one of the source's masters is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Master {
    /// Its slots; `None`: it is not in a cluster.
    slots: Option<Vec<(u16, u16)>>,
    pub(super) epoch: u64,
    /// Unix milliseconds at which the epoch began; its commands run at this time.
    pub(super) began_ms: u64,
    /// Everything before this position is stored; `None`: the snapshot is not complete.
    #[serde(rename = "place", with = "position")]
    pub(super) position: Option<Position>,
    /// The source's replication id, or its `run_id` in scan mode, at the last snapshot.
    #[serde(default)]
    pub(super) history: String,
    /// Keys that differ from the source even at `position`.
    #[serde(default, rename = "unsettled")]
    pub(super) dirty: DirtySet,
}

impl ImportState {
    pub(super) fn new(source: String, endpoints: &[Endpoint], owns_all: bool) -> ImportState {
        let master = |endpoint: &Endpoint| Master {
            slots: endpoint.slots.clone(),
            epoch: 0,
            began_ms: 0,
            position: None,
            history: String::new(),
            dirty: DirtySet::default(),
        };
        let masters = endpoints.iter().map(master).collect();
        let (number, importer, epoch, databases) = Default::default();
        ImportState {
            version: VERSION,
            number,
            importer,
            owns_all,
            source,
            epoch,
            databases,
            masters,
        }
    }

    /// The same for an import that replaces another one.
    pub(super) fn after(self, earlier: &ImportState) -> ImportState {
        let ImportState { number, epoch, owns_all, ref databases, .. } = *earlier;
        ImportState { number, epoch, owns_all, databases: databases.clone(), ..self }
    }

    /// Loads the state of an unfinished import; `None`: there is none.
    pub(super) async fn load(target: &Target) -> Result<Option<ImportState>> {
        target.state(SLOT, None).await?.map(|state| ImportState::decode(&state)).transpose()
    }

    fn decode(state: &[u8]) -> Result<ImportState> {
        let text = state.get(size_of::<u64>()..).unwrap_or_default();
        let value: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
        match value["version"].as_u64() {
            Some(found) if found != u64::from(VERSION) => Err(Error::Refused(
                "a newer version of ringfort has begun this import: continue with that version"
                    .into(),
            )),
            _ => serde_json::from_value(value).map_err(|error| {
                Error::Damaged(format!("the notes of the unfinished import are damaged: {error}"))
            }),
        }
    }

    /// Makes this process the one that imports.
    pub(super) async fn take_over(&mut self, target: &Target) -> Result<()> {
        self.importer = random_u64();
        target.state(SLOT, Some(&self.next())).await.map(|_| ())
    }

    /// Increments `number`, and encodes the state for [`ImportState::store`].
    pub(super) fn next(&mut self) -> Vec<u8> {
        self.number += 1;
        let text = serde_json::to_vec(self).expect("our own types have string keys");
        [&self.number.to_be_bytes()[..], &text].concat()
    }

    /// Stores what [`ImportState::next`] returned. Fails if another process has taken over.
    pub(super) async fn store(target: &Target, state: &[u8]) -> Result<()> {
        let importer = ImportState::decode(state)?.importer;
        match target.state(SLOT, Some(state)).await? {
            Some(before) if ImportState::decode(&before)?.importer == importer => Ok(()),
            _ => Err(Error::Refused(
                "another `ringfort admin import` has taken over, or has ended the import".into(),
            )),
        }
    }

    /// A sentence for everything that cannot be copied.
    pub(super) fn missing(&self) -> Vec<String> {
        self.masters.iter().flat_map(|master| master.dirty.missing()).collect()
    }

    /// Whether the source still has the same masters with the same slots.
    pub(super) fn matches(&self, endpoints: &[Endpoint]) -> bool {
        self.masters.len() == endpoints.len()
            && self.masters.iter().zip(endpoints).all(|(master, now)| master.slots == now.slots)
    }
}

/// [`Position`] as a tuple.
mod position {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Position;

    type Stored = Option<(String, u64, u32)>;

    pub(super) fn serialize<S: Serializer>(
        position: &Option<Position>,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        let stored: Stored = position.clone().map(|position| {
            let Position { replication_id, offset, database } = position;
            (replication_id, offset, database)
        });
        stored.serialize(out)
    }

    pub(super) fn deserialize<'d, D: Deserializer<'d>>(
        input: D,
    ) -> Result<Option<Position>, D::Error> {
        let stored = Stored::deserialize(input)?;
        Ok(stored.map(|(replication_id, offset, database)| Position {
            replication_id,
            offset,
            database,
        }))
    }
}
