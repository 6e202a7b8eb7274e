//! A node's state as releases up to 0.3.0 keep it: a file for each part. They are written until the feature level
//! rules out going back; see `record`.

use std::path::Path;

use prost::Message as _;
use proto::admin::PlaceRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::checksum::crc32c;
use crate::disk::files;
use crate::record::{Encoded, Life, NodeRecord, NodeState};
use crate::{StorageError, StorageResult};

const ASSIGNMENT: &str = "place";
const JSON_VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct JsonFile {
    version: u32,
    content: Value,
    /// Earlier releases neither write nor read it.
    checksum: Option<u32>,
}

/// Reads whatever files there are.
pub(crate) fn read(dir: &Path) -> StorageResult<NodeState> {
    let bytes = |name| files::read(&dir.join(name)).map(|found| found.map(Encoded::from));
    let text = |name| {
        bytes(name).map(|found| found.map(|found| String::from_utf8_lossy(&found.0).into_owned()))
    };
    let assignment = bytes(ASSIGNMENT)?;
    if assignment.as_ref().is_some_and(|assignment| assignment.0.is_empty()) {
        return Err(NodeRecord::missing(dir));
    }
    let life = match (text("given-up")?, bytes("recovery")?, text("volume")?) {
        (Some(why), ..) => Life::GivenUp(why),
        (_, Some(request), _) => Life::Recovering(request),
        (.., Some(volume)) if assignment.is_none() => Life::Unassigned(volume),
        _ if replaces_lost_shard(&assignment) && bytes("restored")?.is_none() => {
            Life::AwaitsRestore
        }
        _ => Life::Member,
    };
    let databases = text("databases")?.map_or(Ok(0), |text| text.trim().parse());
    let skipped = text("skipped")?.unwrap_or_default();
    Ok(NodeState {
        life,
        assignment,
        topology: bytes("topology")?,
        users: bytes("users")?,
        databases: databases.map_err(|_| damaged(&dir.join("databases")))?,
        skipped: skipped.split_whitespace().filter_map(|word| word.parse().ok()).collect(),
        resolved: read_json(&dir.join("resolved"))?,
        own: read_json(&dir.join("marks"))?,
        heard: read_json(&dir.join("heard"))?,
        foundings: read_json(&dir.join("foundings"))?,
        refill: read_json(&dir.join("refill"))?,
    })
}

/// Writes the files that differ between two states.
pub(crate) fn write(dir: &Path, before: &NodeState, next: &NodeState) -> StorageResult<()> {
    for ((_, old), (name, new)) in contents(before).into_iter().zip(contents(next)) {
        match new {
            _ if old == new => {}
            Some(bytes) => files::write(&dir.join(name), &bytes)?,
            None => files::remove(&dir.join(name))?,
        }
    }
    Ok(())
}

/// Removes them, since the record has this state now. Of an assignment, an empty file stays.
pub(crate) fn remove(dir: &Path, state: &NodeState) -> StorageResult<()> {
    for (name, content) in contents(state) {
        let path = dir.join(name);
        if path.is_dir() {
            // The data folder of a standalone node may be a user's working folder.
            continue;
        } else if name != ASSIGNMENT || content.is_none() {
            files::remove(&path)?;
        } else if files::read(&path)?.is_none_or(|bytes| !bytes.is_empty()) {
            files::write(&path, b"")?;
        }
    }
    Ok(())
}

/// Each file's content. A file that begins a step of the life cycle comes before the one that it replaces.
fn contents(state: &NodeState) -> [(&'static str, Option<Vec<u8>>); 14] {
    let bytes = |part: &Option<Encoded>| part.as_ref().map(|part| part.0.to_vec());
    let (mut volume, mut recovery, mut given_up) = (None, None, None);
    match &state.life {
        Life::Unassigned(id) => volume = Some(id.clone().into_bytes()),
        Life::Recovering(request) => recovery = Some(request.0.to_vec()),
        Life::GivenUp(why) => given_up = Some(why.clone().into_bytes()),
        Life::AwaitsRestore | Life::Member => {}
    }
    let is_restored = replaces_lost_shard(&state.assignment) && state.life != Life::AwaitsRestore;
    let skipped: String = state.skipped.iter().map(|number| format!("{number}\n")).collect();
    [
        ("given-up", given_up),
        ("recovery", recovery),
        ("restored", is_restored.then(Vec::new)),
        (ASSIGNMENT, bytes(&state.assignment)),
        ("volume", volume),
        ("topology", bytes(&state.topology)),
        ("users", bytes(&state.users)),
        ("databases", Some(format!("{}\n", state.databases).into_bytes())),
        ("skipped", Some(skipped.into_bytes())),
        ("resolved", Some(json(&state.resolved))),
        ("marks", Some(json(&state.own))),
        ("heard", Some(json(&state.heard))),
        ("foundings", Some(json(&state.foundings))),
        ("refill", state.refill.as_ref().map(json)),
    ]
}

fn replaces_lost_shard(assignment: &Option<Encoded>) -> bool {
    let request = assignment.as_ref().and_then(|bytes| PlaceRequest::decode(&*bytes.0).ok());
    request.is_some_and(|request| request.awaits_restore)
}

fn json(content: &impl Serialize) -> Vec<u8> {
    let content = serde_json::to_value(content).expect("the state is plain data");
    let file = JsonFile { version: JSON_VERSION, checksum: Some(checksum(&content)), content };
    serde_json::to_vec(&file).expect("the state is plain data")
}

fn read_json<T: DeserializeOwned + Default>(path: &Path) -> StorageResult<T> {
    let Some(bytes) = files::read(path)? else { return Ok(T::default()) };
    let file = serde_json::from_slice::<JsonFile>(&bytes).ok().filter(|file| {
        file.version == JSON_VERSION
            && file.checksum.is_none_or(|sum| sum == checksum(&file.content))
    });
    file.and_then(|file| serde_json::from_value(file.content).ok()).ok_or_else(|| damaged(path))
}

/// Independent of the order of fields, which serde_json keeps in some builds.
fn checksum(content: &Value) -> u32 {
    let mut sorted = content.clone();
    sorted.sort_all_objects();
    crc32c(sorted.to_string().as_bytes())
}

fn damaged(path: &Path) -> StorageError {
    StorageError::Corrupt(format!("{} is damaged", path.display()))
}
