//! A comparison of two servers: measurements of both sides, round by round, and goals for their ratios.

use std::collections::BTreeMap;
use std::fmt;

/// Errors are text, since this program only prints them and exits.
pub(crate) type BenchResult<T = ()> = Result<T, String>;

/// The variable with a text that selects rows by their names.
pub(crate) const ROWS_VARIABLE: &str = "BENCH_ROWS";

/// Whether the row with this name is to be measured.
pub(crate) fn is_wanted(name: &str) -> bool {
    name.contains(&std::env::var(ROWS_VARIABLE).unwrap_or_default())
}

/// What is measured, in the order of the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    /// CPU time of all server processes per command.
    ServerUs,
    /// CPU time of the servers and the load per command.
    BothUs,
    /// CPU time of a tracer that runs at the same time, per command.
    TracerUs,
    TracerMib,
    /// CPU time of the busiest machine per command of the whole cluster.
    BusiestUs,
    /// Cores that the servers use without any client.
    IdleCores,
    PerSecond,
    P50Ms,
    P99Ms,
    /// The longest time without a successful command.
    PauseMs,
    BytesPerKey,
    /// MEMORY USAGE of a key, per element.
    UsagePerKey,
    BytesPerConnection,
    /// The server's resident memory.
    ResidentMib,
    /// The same without data.
    EmptyMib,
    /// Additional memory during a job.
    ExtraMib,
    /// Duration of a job.
    Seconds,
    /// Instructions in the server's own code per command, without the kernel's.
    Instructions,
    /// System calls per command.
    SystemCalls,
    /// Context switches per command.
    Switches,
    /// Commands that a log entry carries on average.
    PerEntry,
    /// CPU time of processes other than the servers and the load, in percent of the machine's.
    OthersPercent,
}

impl Measure {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Measure::ServerUs => "server CPU us/command",
            Measure::BothUs => "server and client CPU us/command",
            Measure::TracerUs => "tracer CPU us/command",
            Measure::TracerMib => "tracer memory MiB",
            Measure::BusiestUs => "busiest machine's CPU us/command",
            Measure::IdleCores => "idle cores",
            Measure::PerSecond => "per second",
            Measure::P50Ms => "p50 ms",
            Measure::P99Ms => "p99 ms",
            Measure::PauseMs => "longest pause ms",
            Measure::BytesPerKey => "bytes/key",
            Measure::UsagePerKey => "MEMORY USAGE/key",
            Measure::EmptyMib => "empty MiB",
            Measure::BytesPerConnection => "bytes/connection",
            Measure::ResidentMib => "resident MiB",
            Measure::ExtraMib => "extra MiB",
            Measure::Seconds => "seconds",
            Measure::Instructions => "instructions/command",
            Measure::SystemCalls => "system calls/command",
            Measure::Switches => "context switches/command",
            Measure::PerEntry => "commands/entry",
            Measure::OthersPercent => "machine used by others %",
        }
    }

    /// Whether a higher value is better.
    pub(crate) fn higher_is_better(self) -> bool {
        matches!(self, Measure::PerSecond | Measure::PerEntry)
    }

    /// Whether it compares the two sides. The others show how reliable the figures are.
    pub(crate) fn is_compared(self) -> bool {
        !matches!(self, Measure::OthersPercent | Measure::TracerUs | Measure::TracerMib)
    }
}

/// The measurements of one load in one round.
pub(crate) type Sample = BTreeMap<Measure, f64>;

/// A goal for a ratio: a minimum or a maximum.
pub(crate) struct Goal {
    pub(crate) ratio: f64,
    floor: bool,
    pub(crate) reached: bool,
}

impl fmt::Display for Goal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}x", if self.floor { ">=" } else { "<=" }, self.ratio)
    }
}

/// A comparison and its rounds.
pub(crate) struct Case {
    pub(crate) name: String,
    /// The two sides' names, ours first.
    pub(crate) sides: [String; 2],
    /// Goals for the ratio ours/theirs: a minimum where higher is better, else a maximum.
    pub(crate) goals: Vec<(Measure, f64)>,
    /// The samples of each round: ours, theirs.
    pub(crate) rounds: Vec<[Sample; 2]>,
}

impl Case {
    /// Measures both sides in turn, `rounds` times.
    pub(crate) fn measure(
        name: String,
        sides: [&str; 2],
        goals: &[(Measure, f64)],
        rounds: usize,
        mut load: impl FnMut(usize) -> BenchResult<Sample>,
    ) -> BenchResult<Case> {
        let mut case = Case {
            name,
            sides: sides.map(str::to_owned),
            goals: goals.to_vec(),
            rounds: Vec::with_capacity(rounds),
        };
        for round in 1..=rounds {
            eprintln!("{}: round {round} of {rounds}", case.name);
            case.rounds.push([load(0)?, load(1)?]);
        }
        Ok(case)
    }

    /// The measures of every round, in the table's order.
    pub(crate) fn measures(&self) -> Vec<Measure> {
        self.rounds.first().map_or_else(Vec::new, |[ours, _]| ours.keys().copied().collect())
    }

    /// The measures that the charts show.
    pub(crate) fn main_measures(&self) -> Vec<Measure> {
        let mut measures = self.measures();
        measures.retain(|measure| {
            let detail = *measure == Measure::P50Ms && self.goal(*measure).is_none();
            measure.is_compared() && !detail
        });
        measures
    }

    /// One side's median.
    pub(crate) fn median(&self, measure: Measure, side: usize) -> f64 {
        median(self.rounds.iter().map(|round| round[side][&measure]).collect())
    }

    /// Median, minimum and maximum of the rounds' ratios ours/theirs.
    pub(crate) fn ratio(&self, measure: Measure) -> [f64; 3] {
        let ratios: Vec<f64> =
            self.rounds.iter().map(|[ours, theirs]| ours[&measure] / theirs[&measure]).collect();
        let least = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let greatest = ratios.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        [median(ratios), least, greatest]
    }

    /// The goal for a measure, and whether the median ratio reaches it.
    pub(crate) fn goal(&self, measure: Measure) -> Option<Goal> {
        let (_, aim) = *self.goals.iter().find(|(of, _)| *of == measure)?;
        let [ratio, ..] = self.ratio(measure);
        let floor = measure.higher_is_better();
        let reached = if floor { ratio >= aim } else { ratio <= aim };
        Some(Goal { ratio: aim, floor, reached })
    }
}

/// The median; for an even count, the mean of the two middle values.
fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        count if count.is_multiple_of(2) => (values[count / 2 - 1] + values[count / 2]) / 2.0,
        count => values[count / 2],
    }
}
