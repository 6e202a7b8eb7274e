//! The history of the clients' operations, and a model of a single server that never fails, to check it
//! against.

use std::collections::BTreeMap;

use todc_utils::{Action, Specification};

/// Accounts of a bank.
pub const ACCOUNTS: usize = 4;
/// Follows the value of a key that has a time to live.
const VOLATILE: i64 = i64::MIN;

/// A command on a key. Each number is written only once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// SET
    Set(i64),
    /// SET with PX
    SetFor {
        /// The value.
        value: i64,
        /// Its time to live.
        ms: u64,
    },
    /// GET
    Get,
    /// GETSET
    Swap(i64),
    /// WATCH, GET, MULTI, SET, EXEC: if what was read is still there.
    Compare {
        /// What was read.
        from: Vec<i64>,
        /// What takes its place.
        to: i64,
    },
    /// INCR
    Count,
    /// GET of a counter.
    Total,
    /// RPUSH
    Push(i64),
    /// BLPOP, which waits for a while.
    Pop,
    /// LRANGE
    List,
    /// SADD
    Add(i64),
    /// SMEMBERS
    Members,
    /// MULTI, DECRBY, INCRBY, EXEC
    Transfer {
        /// The account that loses.
        from: usize,
        /// The account that gains.
        to: usize,
        /// How much.
        amount: i64,
    },
    /// MGET of all accounts.
    Balances,
}

impl Command {
    /// Whether it changes nothing.
    pub fn only_reads(&self) -> bool {
        matches!(
            self,
            Command::Get | Command::Total | Command::List | Command::Members | Command::Balances
        )
    }
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The answer, as numbers.
    Done(Vec<i64>),
    /// The server said that it was not executed, or was never asked.
    NotExecuted,
    /// It may have happened, or may happen yet.
    Unknown,
}

/// One operation of one client.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The key, which always has the same type.
    pub key: String,
    /// The command.
    pub command: Command,
    /// The outcome; `None`: it is in flight.
    pub outcome: Option<Outcome>,
    /// Its start, as a position among the starts and ends of all operations.
    pub started: u64,
    /// Its end, likewise.
    pub ended: u64,
    /// The operation before it in the same pipeline.
    pub previous: Option<usize>,
    /// A pop of a single Redis that answered nil too late, or never: it may have put an element back.
    pub may_put_back: bool,
}

/// All operations.
#[derive(Default)]
pub struct History {
    /// In the order in which they began.
    pub operations: Vec<Operation>,
    moments: u64,
}

impl History {
    fn moment(&mut self) -> u64 {
        self.moments += 1;
        self.moments
    }

    /// Records the start of an operation, and returns its number.
    pub fn begin(&mut self, key: &str, command: Command) -> usize {
        let started = self.moment();
        let key = key.to_owned();
        let operation = Operation {
            key,
            command,
            outcome: None,
            started,
            ended: 0,
            previous: None,
            may_put_back: false,
        };
        self.operations.push(operation);
        self.operations.len() - 1
    }

    /// Records an operation that is sent right after another in the same pipeline.
    pub fn begin_pipelined(&mut self, before: usize) -> usize {
        let Operation { key, command, .. } = self.operations[before].clone();
        let operation = self.begin(&key, command);
        self.operations[operation].previous = Some(before);
        operation
    }

    /// Completes a command, once the client has read the value to compare with.
    pub fn refine(&mut self, operation: usize, command: Command) {
        self.operations[operation].command = command;
    }

    /// Records the end of an operation.
    pub fn end(&mut self, operation: usize, outcome: Outcome) {
        let ended = self.moment();
        let operation = &mut self.operations[operation];
        (operation.outcome, operation.ended) = (Some(outcome), ended);
    }

    /// Every key with its operations.
    pub fn keys(&self) -> Vec<(&str, Vec<&Operation>)> {
        let mut sorted: Vec<&Operation> = self.operations.iter().collect();
        sorted.sort_by(|a, b| a.key.cmp(&b.key));
        let keys = sorted.chunk_by(|a, b| a.key == b.key);
        keys.map(|of_key| (of_key[0].key.as_str(), of_key.to_vec())).collect()
    }
}

/// The starts and ends of one key's operations, for the linearizability checker. An operation with an unknown
/// outcome stays open to the end. One that was not executed must have had no effect, so it is left out.
pub fn actions(operations: &[&Operation]) -> Vec<(usize, Action<Step>)> {
    let mut moments = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        let answer = match &operation.outcome {
            Some(Outcome::Done(answer)) => Some(answer.clone()),
            Some(Outcome::NotExecuted) => continue,
            _ if operation.command.only_reads() => continue,
            Some(Outcome::Unknown) | None => None,
        };
        let ended = if answer.is_some() { operation.ended } else { u64::MAX };
        let steps = match operation.may_put_back {
            true => vec![Step::Take(index), Step::PutBack(index)],
            false => {
                vec![Step::Whole(CheckedOperation { command: operation.command.clone(), answer })]
            }
        };
        for step in steps {
            let process = moments.len() / 2;
            moments.push((operation.started, process, Action::Call(step.clone())));
            moments.push((ended, process, Action::Response(step)));
        }
    }
    moments.sort_by_key(|(moment, process, _)| (*moment, *process));
    moments.into_iter().map(|(_, process, action)| (process, action)).collect()
}

/// What takes effect in one instant.
#[derive(Clone, Debug)]
pub enum Step {
    Whole(CheckedOperation),
    /// The pop with this number removes the first element, if there is one.
    Take(usize),
    /// Later, it pushes the same element to the front.
    PutBack(usize),
}

/// An operation with its answer, if one is known.
#[derive(Clone, Debug)]
pub struct CheckedOperation {
    command: Command,
    answer: Option<Vec<i64>>,
}

/// The model of a key: a number, with or without a time to live, a list, a sorted set, or accounts.
pub struct KeyModel;

impl Specification for KeyModel {
    /// The value, and what pops have taken and not put back.
    type State = (Vec<i64>, BTreeMap<usize, Option<i64>>);
    type Operation = Step;

    fn init() -> Self::State {
        Self::State::default()
    }

    fn apply(step: &Step, (value, taken): &Self::State) -> (bool, Self::State) {
        let mut taken = taken.clone();
        let (fits, next) = match step {
            Step::Whole(operation) => KeyModel::execute(operation, value),
            Step::Take(pop) => {
                taken.insert(*pop, value.first().copied());
                (true, value.iter().skip(1).copied().collect())
            }
            Step::PutBack(pop) => match taken.remove(pop) {
                Some(element) => (true, [element.as_slice(), value].concat()),
                None => (false, Vec::new()),
            },
        };
        (fits, (next, taken))
    }
}

impl KeyModel {
    fn execute(step: &CheckedOperation, state: &[i64]) -> (bool, Vec<i64>) {
        if let [value, VOLATILE] = state[..] {
            // It is unknown when the key expires. But once it was found missing, it must stay missing.
            let has_expired = step.answer.as_ref().is_some_and(Vec::is_empty);
            let held = if has_expired { Vec::new() } else { vec![value] };
            let (fits, next) = KeyModel::execute(step, &held);
            return (fits, if next == [value] { state.to_vec() } else { next });
        }
        let first = state.first().copied().unwrap_or(0);
        let (answer, next) = match &step.command {
            Command::Set(to) => (Vec::new(), vec![*to]),
            Command::SetFor { value, .. } => (Vec::new(), vec![*value, VOLATILE]),
            Command::Swap(to) => (state.to_vec(), vec![*to]),
            Command::Get | Command::List | Command::Members => (state.to_vec(), state.to_vec()),
            Command::Total => (vec![first], state.to_vec()),
            Command::Compare { from, to } if from == state => (vec![1], vec![*to]),
            Command::Compare { .. } => (vec![0], state.to_vec()),
            Command::Count => (vec![first + 1], vec![first + 1]),
            Command::Pop => match state.split_first() {
                Some((first, rest)) => (vec![*first], rest.to_vec()),
                None => (Vec::new(), Vec::new()),
            },
            Command::Push(value) => {
                let next = [state, &[*value]].concat();
                (vec![next.len() as i64], next)
            }
            Command::Add(value) => {
                let mut next = state.to_vec();
                let position = next.partition_point(|member| member < value);
                next.insert(position, *value);
                (vec![1], next)
            }
            Command::Transfer { from, to, amount } => {
                let mut next = balances(state);
                next[*from] -= amount;
                next[*to] += amount;
                (vec![next[*from], next[*to]], next)
            }
            Command::Balances => (balances(state), state.to_vec()),
        };
        (step.answer.as_ref().is_none_or(|received| *received == answer), next)
    }
}

fn balances(state: &[i64]) -> Vec<i64> {
    if state.is_empty() { vec![0; ACCOUNTS] } else { state.to_vec() }
}

#[test]
fn a_late_pop_holds_the_first_element_until_its_reply_and_no_longer() {
    let is_possible = |may_put_back, during: &[i64], after: &[i64]| {
        let mut history = History::default();
        let record = |history: &mut History, command, answer: &[i64]| {
            let operation = history.begin("queue", command);
            history.end(operation, Outcome::Done(answer.to_vec()));
        };
        let pop = history.begin("queue", Command::Pop);
        history.operations[pop].may_put_back = may_put_back;
        record(&mut history, Command::Push(7), &[1]);
        record(&mut history, Command::Push(8), &[2]);
        record(&mut history, Command::List, during);
        history.end(pop, Outcome::Done(Vec::new()));
        record(&mut history, Command::List, after);
        crate::invariants::judge(&history).is_ok()
    };
    assert!(is_possible(true, &[8], &[7, 8]) && is_possible(true, &[7, 8], &[7, 8]));
    assert!(!is_possible(false, &[8], &[7, 8]), "the pop was in time");
    assert!(!is_possible(true, &[8], &[8]), "lost");
    assert!(!is_possible(true, &[8], &[8, 7]), "at the wrong end");
    assert!(!is_possible(true, &[7], &[7, 8]), "not the first");
    assert!(!is_possible(true, &[7, 8], &[7, 7, 8]), "doubled");
}
