use std::cmp::Reverse;

use shard::Seen;

use super::*;
use crate::clients::Clients;
use crate::commands::testing::session;
use crate::session::Session;

struct Fixture {
    clients: Clients,
    tracking: Tracking,
    settings: Arc<Settings>,
}

impl Fixture {
    fn new() -> Fixture {
        let settings = Arc::<Settings>::default();
        Fixture {
            clients: Clients::default(),
            tracking: Tracking::new(settings.clone(), Arc::default()),
            settings,
        }
    }

    /// A tracking client with RESP3.
    async fn client(&self, mode: Mode, prefixes: &[&[u8]]) -> Session {
        let mut session = session(&self.clients, true).await;
        session.set_protocol(resp::Protocol::Resp3);
        self.tracking.start(&session.client, mode, prefixes);
        session
    }

    /// The messages that a client received since the last call, without protocol characters.
    fn received(&self, session: &Session) -> String {
        let mut out = shard::Replies::default();
        session.client.mailbox(&self.settings).take(&mut out, usize::MAX);
        let text = String::from_utf8_lossy(&out.joined()).into_owned();
        let is_word = |line: &&str| !line.starts_with(['$', '*', '>']);
        text.lines().filter(is_word).collect::<Vec<_>>().join(" ")
    }

    fn change(&self, keys: &[(&str, u64)]) {
        let changes: Vec<Change> =
            keys.iter().map(|(key, writer)| (key.as_bytes().to_vec(), *writer)).collect();
        self.tracking.invalidate(&changes);
    }
}

#[tokio::test]
async fn a_change_is_sent_once_to_each_client_that_read_the_key() {
    let fixture = Fixture::new();
    let (one, two) =
        (fixture.client(Mode::default(), &[]).await, fixture.client(Mode::default(), &[]).await);
    fixture.tracking.remember(one.client.id, b"a");
    fixture.tracking.remember(one.client.id, b"b");
    fixture.tracking.remember(two.client.id, b"b");
    assert_eq!(fixture.tracking.counts(), Counts { clients: 2, keys: 2, items: 3, prefixes: 0 });
    fixture.change(&[("b", 0), ("c", 0)]);
    fixture.change(&[("b", 0)]);
    assert_eq!(
        (fixture.received(&one), fixture.received(&two)),
        ("invalidate b".into(), "invalidate b".into())
    );
    assert_eq!(fixture.tracking.counts().items, 1);
    fixture.tracking.flush();
    assert_eq!(fixture.received(&one), "invalidate _");
    assert_eq!(fixture.tracking.counts().keys, 0);
    fixture.tracking.remember(one.client.id, b"a");
    [&one, &two].into_iter().for_each(|session| fixture.tracking.stop(&session.client));
    fixture.tracking.flush();
    assert_eq!(fixture.tracking.counts(), Counts::default(), "without clients, nothing is kept");
}

#[tokio::test]
async fn noloop_omits_the_clients_own_changes() {
    let fixture = Fixture::new();
    let one = fixture.client(Mode { noloop: true, ..Mode::default() }, &[]).await;
    let all = fixture.client(Mode { noloop: true, bcast: true, target: None }, &[b""]).await;
    for key in [b"a", b"b"] {
        fixture.tracking.remember(one.client.id, key);
    }
    fixture.change(&[("a", one.client.id), ("b", all.client.id)]);
    assert_eq!(
        (fixture.received(&one), fixture.received(&all)),
        ("invalidate b".into(), "invalidate a".into())
    );
    fixture.change(&[("a", 0), ("b", 0)]);
    assert_eq!(fixture.received(&one), "invalidate a", "it may have read `a` after its write");
}

#[tokio::test]
async fn prefixes_get_one_message_each() {
    let fixture = Fixture::new();
    let one = fixture.client(Mode { bcast: true, ..Mode::default() }, &[b"a:", b"b:"]).await;
    fixture.change(&[("b:1", 0), ("a:2", 0), ("c", 0), ("a:1", 0), ("a:2", 0)]);
    assert_eq!(fixture.received(&one), "invalidate a:1 a:2 invalidate b:1");
    fixture.tracking.stop(&one.client);
    assert_eq!(fixture.tracking.counts(), Counts::default());
}

#[tokio::test]
async fn a_key_reaches_each_of_its_prefixes_and_no_other() {
    let fixture = Fixture::new();
    let (prefixes, mut clients) = (["", "a", "aa", "ab", "aba", "abb", "abc", "abcd", "b"], vec![]);
    for prefix in prefixes {
        let mode = Mode { bcast: true, ..Mode::default() };
        clients.push(fixture.client(mode, &[prefix.as_bytes()]).await);
    }
    for key in ["", "0", "a", "abc", "abbz", "abd", "ac", "c"] {
        fixture.change(&[(key, 0)]);
        for (prefix, client) in prefixes.iter().zip(&clients) {
            let is_told = !fixture.received(client).is_empty();
            assert_eq!(is_told, key.starts_with(prefix), "{key} and {prefix}");
        }
    }
}

#[tokio::test]
async fn the_table_evicts_keys_beyond_its_limit() {
    let fixture = Fixture::new();
    fixture.settings.set("tracking-table-max-keys", "3").unwrap();
    let one = fixture.client(Mode::default(), &[]).await;
    (0..10).for_each(|n| fixture.tracking.remember(one.client.id, format!("{n}").as_bytes()));
    assert_eq!(fixture.tracking.counts().keys, 3);
    assert_eq!(fixture.received(&one).matches("invalidate").count(), 7);
    // The remaining keys are still found by name.
    (0..10).for_each(|n| fixture.change(&[(&format!("{n}"), 0)]));
    assert_eq!(fixture.received(&one).matches("invalidate").count(), 3);
}

#[tokio::test]
async fn a_client_is_notified_when_its_redirect_target_disconnects() {
    let fixture = Fixture::new();
    let target = fixture.client(Mode::default(), &[]).await;
    let mode = Mode { target: Some(Target::Here(target.client.clone())), ..Mode::default() };
    let one = fixture.client(mode, &[]).await;
    fixture.tracking.remember(one.client.id, b"a");
    fixture.change(&[("a", 0)]);
    assert_eq!(
        (fixture.received(&one), fixture.received(&target)),
        ("".into(), "invalidate a".into())
    );
    fixture.tracking.leave(&target.client);
    assert_eq!(fixture.received(&one), format!("tracking-redir-broken :{}", target.client.id));
}

#[tokio::test]
async fn a_value_older_than_a_sent_invalidation_is_invalidated() {
    let fixture = Fixture::new();
    let one = fixture.client(Mode::default(), &[]).await;
    let settled = |seen, reached_index| {
        let mut pending = PendingInvalidations::default();
        pending.add(b"k", reached_index);
        pending.resolve(seen, one.client.id, &fixture.tracking, &|_| false);
        assert!(pending.is_empty());
        fixture.received(&one) == "invalidate k"
    };
    // This replica had applied entry 7, so nobody will be notified of its change of `k` again.
    assert!(settled(Seen::Through(Reverse(6)), Some(7)));
    assert!(!settled(Seen::Through(Reverse(7)), Some(7)));
    assert!(settled(Seen::Elsewhere, Some(7)));
    assert!(!settled(Seen::Here, Some(7)));
    assert!(settled(Seen::Here, None), "it is invalidated in any case");
}
