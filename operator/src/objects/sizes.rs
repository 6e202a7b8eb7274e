//! The sizes that follow from a store's memory.

use serde_json::Value;

use super::bytes;
use crate::crd::KVStoreSpec;

/// A volume holds the last checkpoint with its outdated parts, a log as large, and the next checkpoint.
const VOLUME_FACTOR: u64 = 4;
const VOLUME_GIB_MIN: u64 = 10;

/// The part of a container's memory limit that is for data.
pub(super) fn maxmemory_of_limit(spec: &KVStoreSpec) -> Option<u64> {
    let limit = match spec.resources.as_ref()?.pointer("/limits/memory")? {
        Value::String(text) => bytes(text),
        other => bytes(&other.to_string()),
    };
    Some(limit? / 4 * 3)
}

/// The size of each pod's volume, as a quantity.
pub fn volume_size(spec: &KVStoreSpec) -> String {
    spec.storage.size.clone().unwrap_or_else(|| {
        let set = spec.config.get("maxmemory").and_then(|value| setting_bytes(&value.to_string()));
        let data = set.filter(|bytes| *bytes > 0).or_else(|| maxmemory_of_limit(spec)).unwrap_or(0);
        format!("{}Gi", data.saturating_mul(VOLUME_FACTOR).div_ceil(1 << 30).max(VOLUME_GIB_MIN))
    })
}

/// Reads a size in Redis' units.
fn setting_bytes(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let units = [
        ("", ""),
        ("b", ""),
        ("k", "k"),
        ("kb", "Ki"),
        ("m", "M"),
        ("mb", "Mi"),
        ("g", "G"),
        ("gb", "Gi"),
    ];
    let (_, unit) =
        units.iter().find(|(name, _)| name.eq_ignore_ascii_case(&text[number.len()..]))?;
    bytes(&format!("{number}{unit}"))
}
