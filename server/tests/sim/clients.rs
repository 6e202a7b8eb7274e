//! Clients of the simulated cluster. They speak RESP over TCP to any node, follow MOVED, and never repeat a
//! command that may have been executed, except under a token of ONCE.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use resp::{ReplyDecoder, Value, encode_request};
use test_transactions::{SendError, Workload};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::history::{ACCOUNTS, Command, History, Outcome};
use super::net::{Host, address};
use super::node::Plan;
use super::planted::Planted;
use super::{CLIENT_PORT, trace};
use test_support::Random;

/// Longer than a node searches for a leader.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long an insistent client waits before it disconnects and sends the command again, as client libraries
/// do.
const INSISTENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts of an insistent client.
const ATTEMPTS_MAX: usize = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a client searches for a node that accepts its operation.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two operations of a client.
pub const PAUSE_MS: (u64, u64) = (1, 25);
/// Operations on a key before a new one replaces it: the linearizability check takes longer with each.
const OPERATIONS_MAX: u64 = 60;
/// The same for operations with an unknown outcome, which take it the longest.
const UNKNOWN_MAX: u64 = 2;
/// Keys of each kind in use at once.
const KEYS: u64 = 2;

const KINDS: [&str; 7] = ["register", "counter", "list", "set", "bank", "queue", "volatile"];
/// Time to live of the volatile keys.
const LIFE_MS: (u64, u64) = (5, 250);
/// Commands in one pipeline.
const PIPELINE: usize = 3;
/// How the refusal of a command begins that an older node would not understand.
const TOO_NEW: &str = "ERR not every node of the";
/// Timeouts of BLPOP.
const POP_SECONDS: [f64; 3] = [0.05, 0.2, 0.6];
/// So long after its timeout, a single Redis puts back what BLPOP has removed, and answers nil.
const POP_LATE_SECONDS: f64 = 1.0;

/// What the clients share.
pub struct Clients {
    /// Their operations and the outcomes.
    pub history: RefCell<History>,
    /// The same for the clients of `transactions`.
    pub transactions: RefCell<Workload>,
    /// What a client of `transaction_limits` or `pipelines` has found wrong.
    pub violation: RefCell<Option<String>>,
    /// Set to make them stop.
    pub over: Cell<bool>,
    /// The number of clients that have not stopped.
    pub busy: Cell<usize>,
    /// Searches that have returned results.
    pub searches: Cell<u64>,
    /// Multiplies the pauses between operations.
    pub pause_factor: Cell<u32>,
    /// The longest wait for an answer.
    pub answer_timeout: Cell<Duration>,
    is_single_redis: Cell<bool>,
    /// They connect to the first so many hosts.
    pub servers: usize,
    /// How many of [`KINDS`] they use.
    kinds: u64,
    /// Whether they send scripts and ONCE.
    has_forms: bool,
    planted: Option<Planted>,
    keys: RefCell<BTreeMap<(usize, u64), KeyUsage>>,
    numbers: Cell<i64>,
}

/// How much a key was used.
#[derive(Clone, Copy, Default)]
struct KeyUsage {
    generation: u64,
    operations: u64,
    unknown: u64,
}

/// How a command is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    Plain,
    /// As the only call of a script.
    Script,
    /// With ONCE and this token.
    Once(String),
}

/// The meaning of a node's replies.
enum Answer {
    Values(Vec<i64>),
    Moved(Host),
    /// Not executed.
    Refused,
    Unknown,
}

/// A connection to a node.
pub struct Connection {
    stream: TcpStream,
    decoder: ReplyDecoder,
    input: BytesMut,
}

impl Clients {
    /// Clients for the cluster of a plan.
    pub fn new(plan: &Plan) -> Rc<Clients> {
        Clients::of(plan.nodes(), plan.is_full, plan.transactions.unwrap_or_default(), plan.planted)
    }

    /// The same for the first so many machines. See [`Plan`] for the rest.
    pub fn of(servers: usize, is_full: bool, seed: u64, planted: Option<Planted>) -> Rc<Clients> {
        Rc::new(Clients {
            history: RefCell::default(),
            transactions: RefCell::new(Workload::new(&format!("across{seed}"), seed)),
            violation: RefCell::default(),
            over: Cell::new(false),
            busy: Cell::new(0),
            searches: Cell::new(0),
            pause_factor: Cell::new(1),
            answer_timeout: Cell::new(ANSWER_TIMEOUT),
            is_single_redis: Cell::new(false),
            servers,
            kinds: KINDS.len() as u64 - u64::from(!is_full),
            has_forms: is_full,
            planted,
            keys: RefCell::default(),
            numbers: Cell::new(0),
        })
    }

    /// Tells the checkers whether the cluster may put back what it has popped.
    pub fn set_single_redis(&self, is_single_redis: bool) {
        self.is_single_redis.set(is_single_redis);
        self.transactions.borrow_mut().set_single_redis(is_single_redis);
    }

    fn number(&self) -> i64 {
        self.numbers.set(self.numbers.get() + 1);
        self.numbers.get()
    }

    /// The key in use for this kind and number. Counts one more operation.
    fn key(&self, key_id: (usize, u64)) -> String {
        let mut keys = self.keys.borrow_mut();
        let usage = keys.entry(key_id).or_default();
        if usage.operations >= OPERATIONS_MAX || usage.unknown >= UNKNOWN_MAX {
            *usage = KeyUsage { generation: usage.generation + 1, ..KeyUsage::default() };
        }
        usage.operations += 1;
        format!("{}{}.{}", KINDS[key_id.0], key_id.1, usage.generation)
    }

    /// Chooses a key and a command.
    fn choose_command(&self, random: &mut Random) -> (String, (usize, u64), Command) {
        let key_id = (random.below(self.kinds) as usize, random.below(KEYS));
        let key = self.key(key_id);
        let number = self.number();
        let command = match (key_id.0, random.below(5)) {
            (0, 0 | 1) => Command::Get,
            (0, 2) => Command::Set(number),
            (0, 3) => Command::Swap(number),
            (0, _) => Command::Compare { from: Vec::new(), to: number },
            (1, 0 | 1) => Command::Total,
            (1, _) => Command::Count,
            (2, 0 | 1) => Command::List,
            (2, _) => Command::Push(number),
            (3, 0 | 1) => Command::Members,
            (3, _) => Command::Add(number),
            (5, 0 | 1) => Command::Pop,
            (5, 2) => Command::List,
            (5, _) => Command::Push(number),
            (6, 0..=2) => Command::Get,
            (6, _) => Command::SetFor { value: number, ms: random.between(LIFE_MS.0, LIFE_MS.1) },
            (_, 0 | 1) => Command::Balances,
            (_, _) => {
                let from = random.below(ACCOUNTS as u64) as usize;
                let to = (from + 1 + random.below(ACCOUNTS as u64 - 1) as usize) % ACCOUNTS;
                Command::Transfer { from, to, amount: random.between(1, 100) as i64 }
            }
        };
        (key, key_id, command)
    }

    /// Runs a client that sends one command after the other until it is told to stop.
    pub async fn run(self: Rc<Clients>, name: usize, mut random: Random) {
        self.busy.set(self.busy.get() + 1);
        let mut client = Client::new(&self, name, random.branch());
        while !self.over.get() {
            sleep(
                Duration::from_millis(random.between(PAUSE_MS.0, PAUSE_MS.1))
                    * self.pause_factor.get(),
            )
            .await;
            let (key, key_id, command) = self.choose_command(&mut random);
            let outcome = if command == Command::Count && random.percent(30) {
                client.count_in_pipeline(&key).await
            } else {
                client.operate(&key, command).await
            };
            if outcome == Outcome::Unknown {
                self.note_unknown(key_id);
            }
        }
        self.busy.set(self.busy.get() - 1);
    }

    /// Runs a client that only reads. It continues at a node that can no longer commit writes, where other
    /// clients wait.
    pub async fn read(self: Rc<Clients>, name: usize, mut random: Random) {
        self.busy.set(self.busy.get() + 1);
        let mut client = Client::new(&self, name, random.branch());
        while !self.over.get() {
            sleep(
                Duration::from_millis(random.between(PAUSE_MS.0, PAUSE_MS.1))
                    * self.pause_factor.get(),
            )
            .await;
            let key_id = (random.below(self.kinds) as usize, random.below(KEYS));
            let key = self.key(key_id);
            client.operate(&key, reading_command(&key)).await;
        }
        self.busy.set(self.busy.get() - 1);
    }

    /// Runs a client that disconnects if it gets no answer for a while, and repeats INCR at another node. Each
    /// attempt is an operation of its own: an answered one has counted, and an unanswered one may have.
    pub async fn insist(self: Rc<Clients>, name: usize, mut random: Random) {
        self.busy.set(self.busy.get() + 1);
        let mut client = Client::new(&self, name, random.branch());
        client.answer_timeout = INSISTENT_TIMEOUT;
        // A counter that no other client uses.
        let key_id = (1, KEYS);
        while !self.over.get() {
            sleep(
                Duration::from_millis(random.between(PAUSE_MS.0, PAUSE_MS.1))
                    * self.pause_factor.get(),
            )
            .await;
            for _ in 0..ATTEMPTS_MAX {
                let key = self.key(key_id);
                match client.operate(&key, Command::Count).await {
                    Outcome::Done(_) => break,
                    Outcome::NotExecuted => {}
                    Outcome::Unknown => self.note_unknown(key_id),
                }
            }
        }
        self.busy.set(self.busy.get() - 1);
    }

    fn note_unknown(&self, key_id: (usize, u64)) {
        if let Some(usage) = self.keys.borrow_mut().get_mut(&key_id) {
            usage.unknown += 1;
        }
    }

    /// Reads every key that was ever written, once.
    pub async fn read_all(self: Rc<Clients>, random: Random) {
        self.busy.set(self.busy.get() + 1);
        let mut client = Client::new(&self, 99, random);
        let keys: Vec<String> =
            self.history.borrow().keys().iter().map(|(key, _)| (*key).to_owned()).collect();
        for key in keys {
            while !matches!(client.operate(&key, reading_command(&key)).await, Outcome::Done(_)) {
                // This node may have left the cluster, whose members then need not answer it.
                client.preferred = client.random.below(self.servers as u64) as usize;
                sleep(Duration::from_millis(50)).await;
            }
        }
        self.busy.set(self.busy.get() - 1);
    }
}

struct Client<'a> {
    all: &'a Clients,
    name: usize,
    random: Random,
    connections: BTreeMap<Host, Connection>,
    preferred: Host,
    /// Longest wait for an answer.
    answer_timeout: Duration,
}

impl Client<'_> {
    fn new(all: &Clients, name: usize, mut random: Random) -> Client<'_> {
        let preferred = random.below(all.servers as u64) as usize;
        Client {
            all,
            name,
            random,
            connections: BTreeMap::new(),
            preferred,
            answer_timeout: all.answer_timeout.get(),
        }
    }

    /// Carries out one operation, and records it.
    async fn operate(&mut self, key: &str, command: Command) -> Outcome {
        let operation = self.all.history.borrow_mut().begin(key, command.clone());
        trace::note(&format!("client {} {key} {command:?}", self.name));
        let outcome = self.carry_out(operation, key, &command).await;
        trace::note(&format!("client {} {key} {command:?}: {outcome:?}", self.name));
        self.all.history.borrow_mut().end(operation, outcome.clone());
        outcome
    }

    /// Sends several INCR in one pipeline.
    async fn count_in_pipeline(&mut self, key: &str) -> Outcome {
        let mut operations = vec![self.all.history.borrow_mut().begin(key, Command::Count)];
        while operations.len() < PIPELINE {
            let before = operations[operations.len() - 1];
            operations.push(self.all.history.borrow_mut().begin_pipelined(before));
        }
        let requests = vec![args(&["INCR", key]); PIPELINE];
        let replies = self.send(self.preferred, &requests).await;
        trace::note(&format!("client {} {key} {PIPELINE} times: {replies:?}", self.name));
        let mut last = Outcome::NotExecuted;
        for (index, operation) in operations.into_iter().enumerate() {
            last = match &replies {
                Ok(replies) => match interpret(&Command::Count, &replies[index..=index]) {
                    Answer::Values(answer) => Outcome::Done(answer),
                    Answer::Unknown => Outcome::Unknown,
                    Answer::Refused => Outcome::NotExecuted,
                    Answer::Moved(to) => {
                        self.preferred = to;
                        Outcome::NotExecuted
                    }
                },
                Err(SendError::NotSent) => Outcome::NotExecuted,
                Err(SendError::Unanswered) => Outcome::Unknown,
            };
            self.all.history.borrow_mut().end(operation, last.clone());
        }
        last
    }

    async fn carry_out(&mut self, operation: usize, key: &str, command: &Command) -> Outcome {
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let (mut form, mut otherwise) = (self.choose_form(command), Outcome::NotExecuted);
        while Instant::now() < deadline {
            match self.ask(self.preferred, operation, key, command, &form).await {
                Ok(Answer::Values(answer)) => return Outcome::Done(answer),
                Ok(Answer::Moved(to)) => {
                    self.preferred = to;
                    sleep(Duration::from_millis(1)).await;
                    continue;
                }
                Ok(Answer::Refused) | Err(SendError::NotSent) => {}
                Ok(Answer::Unknown) | Err(SendError::Unanswered) => match self.all.planted {
                    Some(Planted::UnknownIsCalledFailure) => return Outcome::NotExecuted,
                    Some(Planted::UnknownIsRepeated) => {}
                    Some(Planted::TokenForgotten) if matches!(form, Form::Once(_)) => {
                        form = self.new_token()
                    }
                    _ if matches!(form, Form::Once(_)) => otherwise = Outcome::Unknown,
                    _ => return Outcome::Unknown,
                },
            }
            self.preferred = self.random.below(self.all.servers as u64) as usize;
            sleep(Duration::from_millis(self.random.between(5, 40))).await;
        }
        otherwise
    }

    fn choose_form(&mut self, command: &Command) -> Form {
        let is_single = !matches!(
            command,
            Command::Compare { .. } | Command::Transfer { .. } | Command::Balances | Command::Pop
        );
        match self.random.below(4) {
            _ if !self.all.has_forms || !is_single => Form::Plain,
            0 => Form::Script,
            1 if !command.only_reads() => self.new_token(),
            _ => Form::Plain,
        }
    }

    fn new_token(&self) -> Form {
        Form::Once(format!("{}-{}", base::unix_ms(), self.all.number()))
    }

    async fn ask(
        &mut self,
        host: Host,
        operation: usize,
        key: &str,
        command: &Command,
        form: &Form,
    ) -> Result<Answer, SendError> {
        let Command::Compare { to, .. } = command else {
            let mut requests = requests(key, command);
            let prefix = match form {
                Form::Plain => Vec::new(),
                Form::Script => args(&["EVAL", "return redis.call(unpack(ARGV))", "1", key]),
                Form::Once(token) => args(&["ONCE", key, token]),
            };
            requests[0].splice(..0, prefix);
            let sent_at = Instant::now();
            let answer =
                self.send(host, &requests).await.map(|replies| interpret(command, &replies));
            if *command == Command::Pop && self.all.is_single_redis.get() {
                let is_late =
                    sent_at.elapsed().as_secs_f64() >= pop_seconds(key) + POP_LATE_SECONDS;
                self.all.history.borrow_mut().operations[operation].may_put_back = match &answer {
                    Ok(Answer::Values(popped)) => popped.is_empty() && is_late,
                    other => matches!(other, Ok(Answer::Unknown) | Err(SendError::Unanswered)),
                };
                let is_nil = matches!(&answer, Ok(Answer::Values(popped)) if popped.is_empty());
                if is_nil && is_late && trace::has_slow_pops() {
                    return Ok(Answer::Unknown);
                }
            }
            return answer;
        };
        // If the connection is lost here, nothing was written yet.
        let watched = self.send(host, &[args(&["WATCH", key]), args(&["GET", key])]).await;
        let watched = watched.map_err(|_| SendError::NotSent)?;
        let from = match interpret(&Command::Get, &watched) {
            Answer::Values(from) => from,
            other => return Ok(other),
        };
        let command = Command::Compare { from, to: *to };
        self.all.history.borrow_mut().refine(operation, command.clone());
        let to = to.to_string();
        let exec = [args(&["MULTI"]), args(&["SET", key, &to]), args(&["EXEC"])];
        let replies = self.send(host, &exec).await?;
        Ok(interpret(&command, &replies))
    }

    /// Sends requests in one write, and waits for their replies.
    async fn send(
        &mut self,
        host: Host,
        requests: &[Vec<String>],
    ) -> Result<Vec<Value>, SendError> {
        if !self.connections.contains_key(&host) {
            let mut connection = Connection::open(host).await?;
            if self.all.planted == Some(Planted::AnyReplicaAnswers) {
                let readonly = [args(&["READONLY"])];
                connection
                    .exchange(&readonly, self.answer_timeout)
                    .await
                    .map_err(|_| SendError::NotSent)?;
            }
            self.connections.insert(host, connection);
        }
        let connection = self.connections.get_mut(&host).expect("it was inserted above");
        let replies = connection.exchange(requests, self.answer_timeout).await;
        if replies.is_err() {
            self.connections.remove(&host);
        }
        let mut replies = replies?;
        if self.all.planted == Some(Planted::RepliesCross) && self.random.percent(2) {
            replies.reverse();
        }
        Ok(replies)
    }
}

impl Connection {
    /// Connects to a node.
    pub async fn open(host: Host) -> Result<Connection, SendError> {
        let connecting = TcpStream::connect(address(host, CLIENT_PORT));
        let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, connecting).await else {
            return Err(SendError::NotSent);
        };
        Ok(Connection { stream, decoder: ReplyDecoder::new(1 << 20), input: BytesMut::new() })
    }

    /// Sends requests in one write, and waits for their replies.
    pub async fn exchange(
        &mut self,
        requests: &[Vec<String>],
        answer_timeout: Duration,
    ) -> Result<Vec<Value>, SendError> {
        let mut output = BytesMut::new();
        requests.iter().for_each(|request| encode_request(request, &mut output));
        let deadline = Instant::now() + answer_timeout;
        let lost = |_| SendError::Unanswered;
        self.stream.write_all(&output).await.map_err(lost)?;
        let mut replies = Vec::new();
        while replies.len() < requests.len() {
            let left = deadline.saturating_duration_since(Instant::now());
            replies.push(self.next(left).await?.ok_or(SendError::Unanswered)?);
        }
        Ok(replies)
    }

    /// The next reply or message; `None`: there is none in time.
    pub async fn next(&mut self, wait_max: Duration) -> Result<Option<Value>, SendError> {
        let deadline = Instant::now() + wait_max;
        loop {
            let decoded =
                self.decoder.decode(&mut self.input).map_err(|_| SendError::Unanswered)?;
            if decoded.is_some() {
                return Ok(decoded);
            }
            match timeout_at(deadline, self.stream.read_buf(&mut self.input)).await {
                Ok(Ok(1..)) => {}
                Ok(_) => return Err(SendError::Unanswered),
                Err(_) => return Ok(None),
            }
        }
    }
}

/// The command that reads the whole key.
fn reading_command(key: &str) -> Command {
    match key.as_bytes()[0] {
        b'r' | b'v' => Command::Get,
        b'c' => Command::Total,
        b'l' | b'q' => Command::List,
        b's' => Command::Members,
        _ => Command::Balances,
    }
}

fn pop_seconds(key: &str) -> f64 {
    POP_SECONDS[key.len() % POP_SECONDS.len()]
}

fn args(args: &[&str]) -> Vec<String> {
    args.iter().map(|arg| (*arg).to_owned()).collect()
}

fn requests(key: &str, command: &Command) -> Vec<Vec<String>> {
    let account = |number: usize| format!("{{{key}}}:{number}");
    let one = |all: &[&str]| vec![args(all)];
    match command {
        Command::Set(to) => one(&["SET", key, &to.to_string()]),
        Command::SetFor { value, ms } => {
            one(&["SET", key, &value.to_string(), "PX", &ms.to_string()])
        }
        Command::Get | Command::Total => one(&["GET", key]),
        Command::Swap(to) => one(&["GETSET", key, &to.to_string()]),
        Command::Count => one(&["INCR", key]),
        Command::Push(value) => one(&["RPUSH", key, &value.to_string()]),
        Command::Pop => one(&["BLPOP", key, &pop_seconds(key).to_string()]),
        Command::List => one(&["LRANGE", key, "0", "-1"]),
        Command::Add(value) => one(&["SADD", key, &value.to_string()]),
        Command::Members => one(&["SMEMBERS", key]),
        Command::Transfer { from, to, amount } => vec![
            args(&["MULTI"]),
            args(&["DECRBY", &account(*from), &amount.to_string()]),
            args(&["INCRBY", &account(*to), &amount.to_string()]),
            args(&["EXEC"]),
        ],
        Command::Balances => {
            let mut all = args(&["MGET"]);
            all.extend((0..ACCOUNTS).map(account));
            vec![all]
        }
        Command::Compare { .. } => unreachable!("it takes two steps"),
    }
}

/// Interprets the replies to one operation. The last one has the result; if it is an error, the first error has
/// the reason.
fn interpret(command: &Command, replies: &[Value]) -> Answer {
    let error = replies.iter().find_map(|reply| match reply {
        Value::Error(text) => Some(text.as_str()),
        _ => None,
    });
    if let Some(text) = error {
        if let Some(to) = text.strip_prefix("MOVED ") {
            let ip = to.rsplit_once(' ').and_then(|(_, to)| to.split_once(':')).expect(text).0;
            let host: usize = ip.rsplit_once('.').expect(text).1.parse().expect(text);
            return Answer::Moved(host - 1);
        }
        // A blocked client may have been served when its leader was lost.
        if text.starts_with("UNKNOWN ") || text.starts_with("UNBLOCKED ") {
            return Answer::Unknown;
        }
        // The last ones are ONCE under wrong clocks, and before the upgrade is finished.
        let refused = [
            "CLUSTERDOWN ",
            "TRYAGAIN ",
            "OOM ",
            "EXECABORT ",
            "ERR the token's time is ahead",
            TOO_NEW,
        ];
        assert!(
            refused.iter().any(|prefix| text.starts_with(prefix)),
            "{command:?} was answered {text}"
        );
        return Answer::Refused;
    }
    let last = replies.last().expect("there is a reply for each request");
    match (command, last) {
        (Command::Set(_) | Command::SetFor { .. }, _) => Answer::Values(Vec::new()),
        // The key or the leader has changed since WATCH.
        (Command::Compare { .. }, Value::Null) => Answer::Refused,
        (Command::Compare { .. }, _) => Answer::Values(vec![1]),
        (Command::Total, Value::Null) => Answer::Values(vec![0]),
        (Command::Pop, Value::Array(named)) => interpret(&Command::Get, &named[1..]),
        _ => {
            let mut numbers = Vec::new();
            collect_numbers(last, &mut numbers, *command == Command::Balances);
            if *command == Command::Members {
                numbers.sort_unstable();
            }
            Answer::Values(numbers)
        }
    }
}

fn collect_numbers(value: &Value, numbers: &mut Vec<i64>, null_is_zero: bool) {
    match value {
        Value::Integer(number) => numbers.push(*number),
        Value::Bulk(text) => {
            let text = std::str::from_utf8(text).expect("only numbers are written");
            numbers.push(text.parse().expect("only numbers are written"));
        }
        Value::Array(values) | Value::Set(values) => {
            values.iter().for_each(|value| collect_numbers(value, numbers, null_is_zero));
        }
        Value::Null if null_is_zero => numbers.push(0),
        _ => {}
    }
}
