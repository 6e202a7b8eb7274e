//! Publishers and subscribers at any node, and the check of what these have got: no repeat, no wrong order, and no gap
//! on a connection that is still open after the faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use resp::Value;
use test_support::Random;
use test_transactions::Reply;
use tokio::time::sleep;

use super::clients::{ANSWER_TIMEOUT, Clients, Connection};
use super::deployment::Deployment;
use super::transactions::Client;
use super::{FINISH_NS, MS, trace};

const PUBLISHERS: usize = 3;
const SUBSCRIBERS: usize = 3;
const PAUSE_MS: (u64, u64) = (1, 30);
/// After the last fault: time for a node to learn of a gap.
const CALM_MS: u64 = 2_500;
/// How often a subscriber looks whether the run is over.
const POLL: Duration = Duration::from_millis(500);

const NOBODY_SUBSCRIBES: &str = "messages: without faults, nobody can subscribe";

/// Adds the counter's new value to the message, and writes another key too.
const COUNT_AND_PUBLISH: &str = "redis.call('incr',KEYS[2])return(redis.call('publish','news',ARGV[1]..'/'..redis.call('incr',KEYS[1])))";

/// What has happened.
#[derive(Default)]
pub struct Messages {
    /// By their numbers, which are in the order of sending: the publisher, and whether it was answered.
    sent: RefCell<Vec<(usize, bool)>>,
    subscriptions: RefCell<Vec<Subscription>>,
    listening: Cell<usize>,
    /// The hosts of the subscribers that are connected.
    connected: RefCell<Vec<usize>>,
    /// The hosts that are known to be no members any more. Their operator would have stopped them.
    removed: RefCell<BTreeSet<usize>>,
    /// A channel whose only message has not reached its new subscriber.
    missed: Cell<Option<u64>>,
    /// The publishers have finished, and a node has had time to learn of a gap.
    is_calm: Cell<bool>,
    is_over: Cell<bool>,
}

struct Subscription {
    /// The number of the first message that was sent after its reply.
    first: usize,
    /// Each number, with the counter's value if it has one.
    got: Vec<(usize, Option<u64>)>,
    is_open: bool,
}

/// Starts the clients.
pub fn start(
    cluster: &mut impl Deployment,
    clients: &Rc<Clients>,
    random: &mut Random,
) -> Rc<Messages> {
    let messages = Rc::<Messages>::default();
    for name in 0..PUBLISHERS {
        let client = Client::new(clients, 100 + name, random.branch());
        cluster.spawn(messages.clone().publish(name, client, random.branch()));
    }
    for _ in 0..SUBSCRIBERS {
        messages.listening.update(|count| count + 1);
        cluster.spawn(messages.clone().listen(clients.clone(), random.branch()));
    }
    messages.listening.update(|count| count + 1);
    cluster.spawn(messages.clone().greet(clients.clone(), random.branch()));
    messages
}

impl Messages {
    /// The number that a publisher sends next to the channel `news`.
    pub fn begin(&self, publisher: usize) -> usize {
        let mut sent = self.sent.borrow_mut();
        sent.push((publisher, false));
        sent.len() - 1
    }

    pub fn end(&self, number: usize, is_answered: bool) {
        self.sent.borrow_mut()[number].1 = is_answered;
    }

    /// Subscribes once, and listens until the end. Fails with what has happened instead.
    pub async fn stay(&self, host: usize, answer_timeout: Duration) -> Result<(), String> {
        let connection = subscribe(host, answer_timeout).await?;
        self.listening.update(|count| count + 1);
        let subscription = self.receive(connection, host).await;
        self.listening.update(|count| count - 1);
        let (is_open, count) = (subscription.is_open, subscription.got.len());
        self.subscriptions.borrow_mut().push(subscription);
        match is_open {
            true if count > 0 => Ok(()),
            true => Err("has got no message".into()),
            false => Err(format!("was disconnected after {count} messages")),
        }
    }

    async fn publish(self: Rc<Messages>, name: usize, mut client: Client, mut random: Random) {
        while !client.all.over.get() {
            client.pause(PAUSE_MS).await;
            let (number, other) = (self.begin(name), format!("news-{}", random.below(4)));
            let publish = format!("PUBLISH news {number}");
            let lines = match random.below(3) {
                0 => vec![publish],
                1 => vec![format!("EVAL {COUNT_AND_PUBLISH} 2 news-count {other} {number}")],
                _ => vec!["MULTI".into(), format!("INCR {other}"), publish, "EXEC".into()],
            };
            let is_answered =
                matches!(client.say(&lines).await, Some(Reply::Text(_) | Reply::Array(_)));
            self.end(number, is_answered);
        }
    }

    async fn listen(self: Rc<Messages>, clients: Rc<Clients>, mut random: Random) {
        while !self.is_over.get() {
            sleep(Duration::from_millis(random.between(1, 200))).await;
            let host = random.below(clients.servers as u64) as usize;
            if self.removed.borrow().contains(&host) {
                continue;
            }
            if let Ok(connection) = subscribe(host, ANSWER_TIMEOUT).await {
                self.connected.borrow_mut().push(host);
                let subscription = self.receive(connection, host).await;
                let at = self.connected.borrow().iter().position(|other| *other == host);
                self.connected.borrow_mut().remove(at.expect("it was added above"));
                self.subscriptions.borrow_mut().push(subscription);
            }
        }
        self.listening.update(|count| count - 1);
    }

    /// Subscribes to one new channel after the other, and publishes to it at once at another node.
    async fn greet(self: Rc<Messages>, clients: Rc<Clients>, mut random: Random) {
        for channel in (0..).take_while(|_| !clients.over.get()) {
            sleep(Duration::from_millis(random.between(5, 50))).await;
            let hosts = [(); 2].map(|()| random.below(clients.servers as u64) as usize);
            if self.is_missed(hosts, channel).await == Some(true) {
                self.missed.set(Some(channel));
            }
        }
        self.listening.update(|count| count - 1);
    }

    /// `None`: a connection has ended, or a command has failed.
    async fn is_missed(&self, hosts: [usize; 2], channel: u64) -> Option<bool> {
        let mut subscriber = Connection::open(hosts[0]).await.ok()?;
        let mut publisher = Connection::open(hosts[1]).await.ok()?;
        let call = async |connection: &mut Connection, line: String| {
            let request = [line.split(' ').map(String::from).collect()];
            let reply = connection.exchange(&request, ANSWER_TIMEOUT).await.ok()?.pop()?;
            (!matches!(reply, Value::Error(_))).then_some(reply)
        };
        call(&mut subscriber, format!("SUBSCRIBE {channel}")).await?;
        call(&mut publisher, format!("PUBLISH {channel} hello")).await?;
        while !self.is_over.get() {
            if subscriber.next(POLL).await.ok()?.is_some() {
                return Some(false);
            }
        }
        let next = call(&mut subscriber, "PING".into()).await?;
        Some(matches!(next, Value::Array(pong) if pong.len() == 2))
    }

    async fn receive(&self, mut connection: Connection, host: usize) -> Subscription {
        let (first, mut has_pinged) = (self.sent.borrow().len(), false);
        let mut was_calm = self.is_calm.get();
        let mut subscription = Subscription { first, got: Vec::new(), is_open: false };
        trace::note(&format!(
            "a subscriber at node {} expects the messages from {first} on",
            host + 1
        ));
        loop {
            // A machine without power closes nothing, so only an answer shows that the connection is open.
            let pings = self.is_over.get() && !std::mem::replace(&mut has_pinged, true);
            let probes = self.is_calm.get() && !std::mem::replace(&mut was_calm, true);
            let next = match pings || probes {
                true => {
                    connection.exchange(&[vec!["PING".into()]], POLL).await.map(|mut it| it.pop())
                }
                false => connection.next(POLL).await,
            };
            match &next {
                Ok(Some(Value::Array(parts))) if let [_, _, Value::Bulk(text)] = &parts[..] => {
                    let text = String::from_utf8_lossy(text);
                    trace::note(&format!("a subscriber at node {} gets {text}", host + 1));
                    let mut numbers =
                        text.split('/').map(|it| it.parse::<u64>().expect("a number"));
                    subscription
                        .got
                        .push((numbers.next().expect("its number") as usize, numbers.next()));
                }
                Ok(_) if !has_pinged => {}
                last => {
                    return Subscription { is_open: matches!(last, Ok(Some(_))), ..subscription };
                }
            }
        }
    }

    /// Call it when the faults have ceased, and the publishers have finished.
    pub fn check(&self, cluster: &mut impl Deployment) -> Result<(), String> {
        cluster.advance(CALM_MS)?;
        // Those who were at a machine that has lost its power go to another one.
        self.is_calm.set(true);
        cluster.advance(CALM_MS)?;
        // A change of the shards may outlast the faults, and remove the nodes of all subscribers.
        cluster.wait_for(FINISH_NS / MS, |cluster| {
            let mut removed = self.removed.borrow_mut();
            for (host, node) in cluster.replicas() {
                let is_removed = node.router.topology().has_removed(node.router.node_id());
                removed.extend(is_removed.then_some(host));
            }
            let has_none = self.connected.borrow().iter().all(|host| removed.contains(host));
            has_none.then(|| NOBODY_SUBSCRIBES.into())
        })?;
        self.finish(cluster)
    }

    /// Call it when all messages have had time to arrive.
    pub fn finish(&self, cluster: &mut impl Deployment) -> Result<(), String> {
        self.is_over.set(true);
        let error = "messages: subscribers do not finish";
        cluster.wait_for(FINISH_NS / MS, |_| (self.listening.get() > 0).then(|| error.into()))?;
        if let Some(channel) = self.missed.get() {
            return Err(format!(
                "messages: that of channel {channel} is missing on an open connection"
            ));
        }
        let subscriptions = self.subscriptions.borrow();
        if !subscriptions.iter().any(|it| it.is_open) {
            return Err(NOBODY_SUBSCRIBES.into());
        }
        let sent = self.sent.borrow();
        subscriptions
            .iter()
            .try_for_each(|it| it.check(&sent))
            .map_err(|why| format!("messages: {why}"))
    }
}

async fn subscribe(host: usize, answer_timeout: Duration) -> Result<Connection, String> {
    let mut connection = Connection::open(host).await.map_err(|_| "cannot connect")?;
    let request = [vec!["SUBSCRIBE".into(), "news".into()]];
    match connection.exchange(&request, answer_timeout).await.as_deref() {
        Ok([Value::Array(_)]) => Ok(connection),
        other => Err(format!("cannot subscribe within {answer_timeout:?}: {other:?}")),
    }
}

impl Subscription {
    fn check(&self, sent: &[(usize, bool)]) -> Result<(), String> {
        let (mut seen, mut latest, mut last_count) = (BTreeSet::new(), BTreeMap::new(), None);
        for &(number, count) in &self.got {
            let (publisher, is_answered) = sent[number];
            let later = latest.entry(publisher).or_insert(number);
            if !seen.insert(number) {
                return Err(format!("{number} has arrived twice"));
            } else if is_answered && *later > number {
                return Err(format!("{number} has arrived after {later}"));
            } else if count.is_some() && count < last_count {
                return Err(format!("{number} has arrived after that of a later write"));
            }
            (*later, last_count) = (number.max(*later), count.or(last_count));
        }
        let is_missing = |number: &usize| self.is_open && sent[*number].1 && !seen.contains(number);
        let missing = (self.first..sent.len()).find(is_missing);
        missing.map_or(Ok(()), |number| Err(format!("{number} is missing on an open connection")))
    }
}
