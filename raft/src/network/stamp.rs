//! Who calls whom, as the metadata of a call.
//!
//! Values are marked sensitive, which keeps them literal in the HTTP/2 headers: a tracer that joins late can read them.

use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::pb::{Mark, Stamp};

const CLUSTER_KEY: &str = "ringfort-cluster";
const GROUP_KEY: &str = "ringfort-group";
const FROM_KEY: &str = "ringfort-from";
const TO_KEY: &str = "ringfort-to";
const PROCESS_KEY: &str = "ringfort-life";
const TO_PROCESS_KEY: &str = "ringfort-to-life";
/// As NUMBER-NONCE.
const HEARD_KEY: &str = "ringfort-heard";
const HEARD_FOUNDING_KEY: &str = "ringfort-heard-founding";
const FOUNDING_KEY: &str = "ringfort-founding";

pub(super) fn write(stamp: &Stamp, metadata: &mut MetadataMap) {
    let number = |number: Option<u64>| number.map(AsciiMetadataValue::from);
    let heard = stamp.heard.map(|mark| format!("{}-{}", mark.number, mark.chance));
    let values = [
        (CLUSTER_KEY, stamp.cluster.as_deref().and_then(|text| text.parse().ok())),
        (FROM_KEY, number(stamp.from)),
        (TO_KEY, number(stamp.to)),
        (GROUP_KEY, number(stamp.group.map(u64::from))),
        (PROCESS_KEY, number(stamp.life)),
        (FOUNDING_KEY, number(stamp.founding)),
        (TO_PROCESS_KEY, number(stamp.to_life)),
        (HEARD_KEY, heard.and_then(|text| text.parse().ok())),
        (HEARD_FOUNDING_KEY, number(stamp.heard_founding)),
    ];
    for (key, value) in values {
        let Some(mut value) = value else { continue };
        value.set_sensitive(true);
        metadata.insert(key, value);
    }
}

/// A malformed value counts as absent.
pub(super) fn read(metadata: &MetadataMap) -> Stamp {
    let text = |key| metadata.get(key)?.to_str().ok();
    let number = |key| text(key)?.parse().ok();
    let mark = |text: &str| {
        let (number, chance) = text.split_once('-')?;
        Some(Mark { number: number.parse().ok()?, chance: chance.parse().ok()? })
    };
    Stamp {
        cluster: text(CLUSTER_KEY).map(str::to_owned),
        from: number(FROM_KEY),
        to: number(TO_KEY),
        group: text(GROUP_KEY).and_then(|text| text.parse().ok()),
        life: number(PROCESS_KEY),
        to_life: number(TO_PROCESS_KEY),
        heard: text(HEARD_KEY).and_then(mark),
        heard_founding: number(HEARD_FOUNDING_KEY),
        founding: number(FOUNDING_KEY),
    }
}
