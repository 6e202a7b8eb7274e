//! Fuses the results of FT.HYBRID's two queries.

use std::collections::BTreeMap;

use crate::budget::Budget;
use crate::error::Result;
use crate::part::{Hit, Hits, Order};
use crate::pipeline::Table;
use crate::request::{Fusion, Hybrid};
use crate::value::Value;
use crate::wire::Bytes;

const SCORE: &[u8] = b"__score";

/// The rows after the pipeline. Those by the vector are in the order of their distances already.
pub(super) fn fused(
    hybrid: &Hybrid<'_>,
    [mut by_text, by_vector]: [Hits; 2],
    budget: &Budget,
) -> Result<Table> {
    Order::Score.sort(&mut by_text.hits);
    let mut fused: BTreeMap<Bytes, Hit> = BTreeMap::new();
    for (side, list) in [by_text, by_vector].into_iter().enumerate() {
        for (rank, hit) in (1..).zip(list.hits.into_iter().take(hybrid.window)) {
            let score = hit.rank.score;
            let known =
                fused.entry(hit.key.clone()).or_insert(Hit { rank: Default::default(), ..hit });
            known.rank.score += match hybrid.fusion {
                Fusion::Ranks(constant) => 1.0 / (constant + f64::from(rank)),
                Fusion::Linear(alpha, beta) => [alpha, beta][side] * score,
            };
            hybrid.score_names[side]
                .iter()
                .for_each(|name| known.row.set(name, Value::Number(score)));
        }
    }
    let mut hits: Vec<Hit> = fused.into_values().collect();
    Order::Score.sort(&mut hits);
    let names = score_names(hybrid)?;
    let row = |Hit { mut row, rank, .. }| {
        names.iter().for_each(|name| row.set(name, Value::Number(rank.score)));
        row
    };
    Table::of(hits.into_iter().map(row).collect()).run(&hybrid.pipeline.steps, budget)
}

/// The properties that get the fused score: its own name, and `__score` where that is loaded, read, or the default.
fn score_names(hybrid: &Hybrid<'_>) -> Result<Vec<Bytes>> {
    let (pipeline, own) = (&hybrid.pipeline, &hybrid.score_names[2]);
    let is_score = |path: &Bytes| **path == *SCORE || own.as_ref() == Some(path);
    let loaded =
        pipeline.loads.iter().filter(|(path, _)| is_score(path)).map(|(_, name)| name.clone());
    let is_default = pipeline.loads.is_empty() && !pipeline.loads_all && own.is_none();
    let is_read = pipeline.inputs()?.iter().any(|name| ***name == *SCORE);
    Ok(loaded.chain(own.clone()).chain((is_default || is_read).then(|| SCORE.into())).collect())
}
