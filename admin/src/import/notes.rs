//! What the importer remembers between its runs. The cluster stores it, so that any machine can go on with an
//! import.

use base::random::random_u64;
use follow::{Endpoint, Position};
use serde::{Deserialize, Serialize};

use super::target::Target;
use super::unsettled::Unsettled;

/// The slot that has the notes.
const SLOT: u16 = 0;
/// The version of the format; a reader refuses others.
const VERSION: u32 = 1;

/// An import under way. In the cluster, `number` comes before the text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notes {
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
    /// Everything before this place is stored; `None`: the snapshot is not complete.
    #[serde(with = "place")]
    pub(super) place: Option<Position>,
    /// Names the run of the source that the last snapshot came from.
    #[serde(default)]
    pub(super) history: String,
    /// What differs although the place is reached.
    #[serde(default)]
    pub(super) unsettled: Unsettled,
}

impl Notes {
    pub(super) fn new(source: String, endpoints: &[Endpoint], owns_all: bool) -> Notes {
        let master = |endpoint: &Endpoint| Master {
            slots: endpoint.slots.clone(),
            epoch: 0,
            began_ms: 0,
            place: None,
            history: String::new(),
            unsettled: Unsettled::default(),
        };
        let masters = endpoints.iter().map(master).collect();
        let (number, importer, epoch, databases) = Default::default();
        Notes { version: VERSION, number, importer, owns_all, source, epoch, databases, masters }
    }

    /// The same for an import that replaces another one.
    pub(super) fn after(self, earlier: &Notes) -> Notes {
        let Notes { number, epoch, owns_all, ref databases, .. } = *earlier;
        Notes { number, epoch, owns_all, databases: databases.clone(), ..self }
    }

    /// Reads the notes of an unfinished import; `None`: there is none.
    pub(super) async fn load(target: &Target) -> Result<Option<Notes>, String> {
        target.notes(SLOT, None).await?.map(|notes| Notes::decode(&notes)).transpose()
    }

    fn decode(notes: &[u8]) -> Result<Notes, String> {
        let text = notes.get(size_of::<u64>()..).unwrap_or_default();
        let value: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
        match value["version"].as_u64() {
            Some(found) if found != u64::from(VERSION) => {
                Err("a newer version of ringfort has begun this import: continue with that version"
                    .into())
            }
            _ => serde_json::from_value(value).map_err(|error| {
                format!("the notes of the unfinished import are damaged: {error}")
            }),
        }
    }

    /// Makes this process the one that imports.
    pub(super) async fn take_over(&mut self, target: &Target) -> Result<(), String> {
        self.importer = random_u64();
        target.notes(SLOT, Some(&self.next())).await.map(|_| ())
    }

    /// What to store after a change.
    pub(super) fn next(&mut self) -> Vec<u8> {
        self.number += 1;
        let text = serde_json::to_vec(self).expect("our own types have string keys");
        [&self.number.to_be_bytes()[..], &text].concat()
    }

    /// Stores what [`Notes::next`] returned. Fails if another process has taken over.
    pub(super) async fn store(target: &Target, notes: &[u8]) -> Result<(), String> {
        let importer = Notes::decode(notes)?.importer;
        match target.notes(SLOT, Some(notes)).await? {
            Some(before) if Notes::decode(&before)?.importer == importer => Ok(()),
            _ => {
                Err("another `ringfort admin import` has taken over, or has ended the import"
                    .into())
            }
        }
    }

    /// A sentence for everything that cannot be copied.
    pub(super) fn missing(&self) -> Vec<String> {
        self.masters.iter().flat_map(|master| master.unsettled.missing()).collect()
    }

    /// Whether the source still has the same masters with the same slots.
    pub(super) fn is_about(&self, endpoints: &[Endpoint]) -> bool {
        self.masters.len() == endpoints.len()
            && self.masters.iter().zip(endpoints).all(|(master, now)| master.slots == now.slots)
    }
}

/// [`Position`] as a tuple.
mod place {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Position;

    type Stored = Option<(String, u64, u32)>;

    pub(super) fn serialize<S: Serializer>(
        place: &Option<Position>,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        let stored: Stored = place.clone().map(|place| {
            let Position { replication_id, offset, database } = place;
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
