//! Resolves the names of nodes apart from connecting, so that a failover does not depend on DNS.
//!
//! A lookup runs to its end however long its caller waits, and at most one runs for a name. A resolver that
//! *remembers* uses a name's last addresses while the lookup is slow or fails, and also offers the one that was last
//! reached, since an answer may be wrong. That is safe for callers that check who answers, as nodes and machines do.
//! The operator does not remember: the address of a deleted pod goes to another.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a lookup is waited for if there is a last good address. A healthy name server is faster.
const FRESH_WAIT: Duration = Duration::from_millis(25);
/// The same without one: time for the second name server, if the first is silent.
const FIRST_WAIT: Duration = Duration::from_secs(12);
/// The least time between two lookups of a name that has an address.
const REUSE_FOR: Duration = Duration::from_secs(1);
/// More than the largest cluster has nodes. Beyond it, the name that was looked up longest ago is forgotten.
const NAMES_MAX: usize = 8_192;

/// Receives the result of a lookup.
pub type Resolved = Box<dyn FnOnce(io::Result<Vec<IpAddr>>) + Send>;

static OF_PROCESS: LazyLock<Arc<Resolver>> = LazyLock::new(|| Resolver::new(ask_system));

thread_local! {
    static OF_THREAD: RefCell<Option<Arc<Resolver>>> = const { RefCell::new(None) };
}

/// Names with their last good addresses.
pub struct Resolver {
    /// Begins a lookup, and returns at once.
    look_up: fn(String, Resolved),
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    remembers: bool,
    names: BTreeMap<String, Name>,
}

#[derive(Default)]
struct Name {
    addresses: Vec<IpAddr>,
    /// Where the last connection was made. Only if the resolver remembers.
    reached: Option<IpAddr>,
    /// Why the last lookup failed.
    failure: Option<String>,
    /// When the last lookup began. The channel closes at its end.
    lookup: Option<(Instant, watch::Receiver<()>)>,
}

impl Name {
    /// In the order in which they are tried. The name server is believed first, unless it sends a name of another
    /// machine to this one, as it does with names that it blocks.
    fn candidates(&self) -> Vec<IpAddr> {
        let mut all = self.addresses.clone();
        if let Some(reached) = self.reached.filter(|reached| !all.contains(reached)) {
            let is_blocked = !is_local(reached) && all.iter().copied().all(is_local);
            all.insert(if is_blocked { 0 } else { all.len() }, reached);
        }
        all
    }
}

fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified()
}

impl Resolver {
    /// The one that connections use.
    pub fn current() -> Arc<Resolver> {
        OF_THREAD.with_borrow(Clone::clone).unwrap_or_else(|| Arc::clone(&OF_PROCESS))
    }

    /// One with its own way to look names up.
    pub fn new(look_up: fn(String, Resolved)) -> Arc<Resolver> {
        Arc::new(Resolver { look_up, state: Mutex::default(), changed: watch::Sender::new(()) })
    }

    /// Makes it the current one of this thread, on which a simulation runs many processes.
    pub fn use_on_this_thread(self: &Arc<Resolver>) {
        OF_THREAD.set(Some(Arc::clone(self)));
    }

    /// Lets it remember, beginning with what [`Resolver::remembered`] returned before a restart.
    pub fn remember(&self, earlier: &[String]) {
        let mut state = self.state.lock();
        state.remembers = true;
        for (host, addresses) in earlier.iter().filter_map(|line| line.split_once('=')) {
            let addresses: Vec<_> = addresses.split(',').filter_map(|ip| ip.parse().ok()).collect();
            let name = Name { reached: addresses.first().copied(), addresses, ..Name::default() };
            state.names.entry(host.to_owned()).or_insert(name);
        }
    }

    /// Every name that has an address, as `NAME=IP,IP`. The one that was reached comes first.
    pub fn remembered(&self) -> Vec<String> {
        let state = self.state.lock();
        let line = |(host, name): (&String, &Name)| {
            let others = name.addresses.iter().filter(|ip| Some(**ip) != name.reached);
            let addresses: Vec<_> =
                name.reached.iter().chain(others).map(IpAddr::to_string).collect();
            (!addresses.is_empty()).then(|| format!("{host}={}", addresses.join(",")))
        };
        state.names.iter().filter_map(line).collect()
    }

    /// A name's last good addresses, without a lookup.
    pub fn last_good(&self, host: &str) -> Vec<IpAddr> {
        self.state.lock().names.get(host).map(Name::candidates).unwrap_or_default()
    }

    /// Notifies when a name has got other addresses.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// At least one address of a name, or of an IP address as text.
    pub(crate) async fn resolve(self: &Arc<Resolver>, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![ip]);
        }
        let (deadline, mut lookup) = self.begin_lookup(host);
        // The name's entry tells how that has ended.
        let _ = timeout_at(deadline, lookup.changed()).await;
        let state = self.state.lock();
        match state.names.get(host) {
            Some(name) if !name.addresses.is_empty() => Ok(name.candidates()),
            name => {
                let why = name.and_then(|name| name.failure.as_deref());
                Err(io::Error::other(why.unwrap_or("no name server answers")))
            }
        }
    }

    /// Notes that a connection to a name was made at this address.
    pub(crate) fn note_reached(&self, host: &str, ip: IpAddr) {
        let State { remembers, names } = &mut *self.state.lock();
        if let Some(name) = names.get_mut(host).filter(|_| *remembers)
            // Something on this machine answers in place of a blocked name.
            && name.reached.is_none_or(|before| before != ip && (is_local(before) || !is_local(ip)))
        {
            name.reached = Some(ip);
            self.changed.send_replace(());
        }
    }

    /// Begins a lookup unless one runs or is recent. Returns it, and until when to wait for it.
    fn begin_lookup(self: &Arc<Resolver>, host: &str) -> (Instant, watch::Receiver<()>) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let State { remembers, names } = &mut *state;
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let oldest =
                names.iter().min_by_key(|(_, name)| name.lookup.as_ref().map(|(at, _)| *at));
            let oldest = oldest.map(|(host, _)| host.clone()).unwrap_or_default();
            names.remove(&oldest);
        }
        let name = names.entry(host.to_owned()).or_default();
        let has_fallback = *remembers && !name.addresses.is_empty();
        let wait = if has_fallback { FRESH_WAIT } else { FIRST_WAIT };
        if let Some((at, lookup)) = &name.lookup
            && (lookup.has_changed().is_ok() || (has_fallback && now < *at + REUSE_FOR))
        {
            return (*at + wait, lookup.clone());
        }
        if !has_fallback {
            name.addresses.clear();
        }
        let (running, lookup) = watch::channel(());
        name.lookup = Some((now, lookup.clone()));
        drop(state);
        let (resolver, name) = (Arc::clone(self), host.to_owned());
        let resolved = move |found| {
            resolver.store(&name, found);
            drop(running);
        };
        (self.look_up)(host.to_owned(), Box::new(resolved));
        (now + wait, lookup)
    }

    fn store(&self, host: &str, found: io::Result<Vec<IpAddr>>) {
        let mut state = self.state.lock();
        let Some(name) = state.names.get_mut(host) else { return };
        match found {
            Ok(found) => {
                name.failure = None;
                // Name servers rotate their answers.
                if found.len() != name.addresses.len()
                    || found.iter().any(|ip| !name.addresses.contains(ip))
                {
                    self.changed.send_replace(());
                }
                name.addresses = found;
            }
            Err(error) => {
                if name.failure.replace(error.to_string()).is_none()
                    && let Some(ip) = name.addresses.first()
                {
                    tracing::warn!(
                        "{host} does not resolve, so its last address {ip} is used: {error}"
                    );
                }
            }
        }
    }
}

/// On a thread of its own, since a runtime that ends would wait for one of its pool.
fn ask_system(host: String, resolved: Resolved) {
    let ask = move || {
        resolved((&*host, 0).to_socket_addrs().map(|all| all.map(|one| one.ip()).collect()))
    };
    // Without a thread the lookup ends at once, as if nobody had answered.
    let _ = std::thread::Builder::new().name("resolver".into()).spawn(ask);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look_up(host: String, resolved: Resolved) {
        match &*host {
            "silent" => std::mem::forget(resolved),
            "moved" => resolved(Ok(vec![[10, 0, 0, 9].into()])),
            "blocked" => resolved(Ok(vec![[127, 0, 0, 1].into()])),
            _ => resolved(Err(io::Error::other("no such name"))),
        }
    }

    #[tokio::test]
    async fn the_last_good_address_counts_until_a_new_one_is_reached() {
        let resolver = Resolver::new(look_up);
        let earlier = ["blocked=10.0.0.4", "failing=10.0.0.1", "moved=10.0.0.2", "silent=10.0.0.3"];
        resolver.remember(&earlier.map(String::from));
        let resolve = async |host| format!("{:?}", resolver.resolve(host).await.unwrap());
        assert_eq!(resolve("failing").await, "[10.0.0.1]");
        assert_eq!(resolve("silent").await, "[10.0.0.3]");
        assert_eq!(resolve("moved").await, "[10.0.0.9, 10.0.0.2]");
        assert_eq!(resolve("blocked").await, "[10.0.0.4, 127.0.0.1]");
        assert_eq!(resolver.resolve("new").await.unwrap_err().to_string(), "no such name");
        assert_eq!(resolver.remembered()[2], "moved=10.0.0.2,10.0.0.9");

        resolver.note_reached("moved", [10, 0, 0, 9].into());
        resolver.note_reached("blocked", [127, 0, 0, 1].into());
        assert_eq!(
            resolver.remembered(),
            ["blocked=10.0.0.4,127.0.0.1", "failing=10.0.0.1", "moved=10.0.0.9", "silent=10.0.0.3"]
        );
    }
}
