//! Measures Ringfort, Redis and Valkey in turn, and compares both rivals with the same samples of Ringfort.

use compat_tests::cluster::info_field;

use crate::case::{BenchResult, Case, Measure, Sample, is_wanted};
use crate::server::{Server, WITHOUT_FSYNC};

/// A scenario's cases so far: for each row, one beside Redis and one beside Valkey.
pub(crate) struct Rivals {
    rounds: usize,
    /// Their names with their versions.
    names: [String; 2],
    pub(crate) cases: Vec<Case>,
}

impl Rivals {
    pub(crate) fn new(rounds: usize) -> BenchResult<Rivals> {
        let name = |side, product: &str| {
            let field = format!("{}_version", product.to_lowercase());
            let server = Server::start(side, WITHOUT_FSYNC);
            let version = info_field(server.port(), "server", &field);
            version.map(|version| format!("{product} {version}")).ok_or(format!("no {field}"))
        };
        Ok(Rivals { rounds, names: [name(1, "Redis")?, name(2, "Valkey")?], cases: Vec::new() })
    }

    /// Measures a row. The sides are those of [`Server::start`].
    pub(crate) fn measure(
        &mut self,
        name: &str,
        goals: &[(Measure, f64)],
        load: impl FnMut(usize) -> BenchResult<Sample>,
    ) -> BenchResult {
        let rounds = self.interleave(name, load)?;
        self.add(name, goals, &rounds);
        Ok(())
    }

    /// The samples of each round and side; none if the row is not wanted.
    pub(crate) fn interleave<const SIDES: usize>(
        &self,
        name: &str,
        mut load: impl FnMut(usize) -> BenchResult<Sample>,
    ) -> BenchResult<Vec<[Sample; SIDES]>> {
        let count = if is_wanted(name) { self.rounds } else { 0 };
        let mut rounds = vec![[const { Sample::new() }; SIDES]; count];
        for (round, samples) in rounds.iter_mut().enumerate() {
            eprintln!("{name}: round {} of {count}", round + 1);
            for (side, sample) in samples.iter_mut().enumerate() {
                *sample = load(side)?;
            }
        }
        Ok(rounds)
    }

    /// Adds a row with these samples of Ringfort, Redis and Valkey.
    pub(crate) fn add(&mut self, name: &str, goals: &[(Measure, f64)], rounds: &[[Sample; 3]]) {
        for (rival, side) in self.names.iter().zip(1..) {
            let pair = |samples: &[Sample; 3]| [samples[0].clone(), samples[side].clone()];
            self.cases.push(Case {
                name: name.to_owned(),
                sides: ["Ringfort".to_owned(), rival.clone()],
                goals: goals.to_vec(),
                rounds: rounds.iter().map(pair).collect(),
            });
        }
    }
}
