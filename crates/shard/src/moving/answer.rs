//! The state of an attempt in a target's answers. States of a source have one value: a correct target has none of them.

use cluster::migration::{End, Standing};

use super::MoveError;
use super::proto::{self, Stage};

/// A state as the target sends it.
pub(super) fn encode(standing: Standing) -> proto::Standing {
    let (stage, next_chunk) = match standing {
        Standing::Unknown => (Stage::Unknown, 0),
        Standing::Open { next_chunk } => (Stage::Open, next_chunk),
        Standing::Ended(End::Activated) => (Stage::Activated, 0),
        Standing::Ended(End::Aborted) => (Stage::Aborted, 0),
        Standing::Superseded => (Stage::Superseded, 0),
        Standing::Forgotten => (Stage::Forgotten, 0),
        Standing::Exporting
        | Standing::Frozen
        | Standing::Ended(End::Released | End::Cancelled) => (Stage::Source, 0),
    };
    proto::Standing { stage: stage.into(), next_chunk }
}

/// A state as the source received it.
pub(super) fn decode(answer: proto::Standing) -> Result<Standing, MoveError> {
    Ok(match answer.stage() {
        Stage::Unknown => Standing::Unknown,
        Stage::Open => Standing::Open { next_chunk: answer.next_chunk },
        Stage::Activated => Standing::Ended(End::Activated),
        Stage::Aborted => Standing::Ended(End::Aborted),
        Stage::Superseded => Standing::Superseded,
        Stage::Forgotten => Standing::Forgotten,
        Stage::Source => {
            return Err(MoveError::Target("it gives these slots away itself".into()));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_round_trip_except_for_the_states_of_a_source() {
        for standing in [
            Standing::Unknown,
            Standing::Open { next_chunk: 7 },
            Standing::Ended(End::Activated),
            Standing::Ended(End::Aborted),
            Standing::Superseded,
            Standing::Forgotten,
        ] {
            assert_eq!(decode(encode(standing)), Ok(standing));
        }
        for standing in [Standing::Exporting, Standing::Frozen, Standing::Ended(End::Released)] {
            assert!(decode(encode(standing)).is_err());
        }
    }
}
