//! A client as CLIENT LIST and ACL LOG show it.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;

use super::{Buffer, Client, TrackingFlag};

/// Lists and logs show at most so much of a name.
const SHOWN_BYTES_MAX: usize = 1 << 10;

pub(super) fn shown(name: &[u8]) -> &[u8] {
    &name[..name.len().min(SHOWN_BYTES_MAX)]
}

impl Client {
    /// The description of a client: one line with Redis' fields.
    pub fn describe(&self, command: &str, now_ms: u64) -> String {
        let seconds_since = |ms: u64| now_ms.saturating_sub(ms) / 1000;
        let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let (names, output_bytes) = (self.shown_names(), self.output_bytes());
        let mut line = String::with_capacity(320);
        let text = String::from_utf8_lossy;
        // Writing to a String cannot fail.
        let _ = writeln!(
            line,
            "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} ssub={} \
         multi={} watch={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem={} rbs=0 rbp=0 obl=0 oll={} \
         omem={} tot-mem={} events={} cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.id,
            self.addr,
            self.laddr,
            self.fd(),
            text(&names.name),
            seconds_since(self.connected_at_ms),
            seconds_since(read(&self.last_active_ms)),
            self.flags(),
            self.db.load(Ordering::Relaxed),
            self.subscriptions[0].load(Ordering::Relaxed),
            self.subscriptions[1].load(Ordering::Relaxed),
            self.subscriptions[2].load(Ordering::Relaxed),
            self.multi_len.load(Ordering::Relaxed),
            self.watch_len.load(Ordering::Relaxed),
            self.input_bytes(),
            self.buffers.bytes(Buffer::Queued),
            output_bytes.div_ceil(memory::CHUNK_BYTES),
            output_bytes,
            self.buffered_bytes(),
            if output_bytes > 0 { "rw" } else { "r" },
            command,
            text(shown(&self.user().name)),
            match self.tracking(TrackingFlag::On) {
                true => i64::try_from(read(&self.redirect)).unwrap_or(i64::MAX),
                false => -1,
            },
            self.resp.load(Ordering::Relaxed),
            text(&names.lib_name),
            text(&names.lib_ver),
        );
        line
    }

    /// The flags as Redis' letters; `N` if none is set.
    pub fn flags(&self) -> String {
        let letters = [
            ('O', self.monitors.load(Ordering::Relaxed)),
            ('P', self.listens()),
            ('x', self.multi_len.load(Ordering::Relaxed) >= 0),
            ('b', self.is_blocked()),
            ('t', self.tracking(TrackingFlag::On)),
            ('R', self.tracking(TrackingFlag::BrokenRedirect)),
            ('B', self.tracking(TrackingFlag::Bcast)),
            ('r', self.readonly.load(Ordering::Relaxed)),
            ('e', self.no_evict.load(Ordering::Relaxed)),
            ('T', self.no_touch.load(Ordering::Relaxed)),
        ];
        let set: String =
            letters.iter().filter(|(_, set)| *set).map(|(letter, _)| *letter).collect();
        if set.is_empty() { "N".into() } else { set }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Clients;
    use crate::commands::testing::session;

    #[tokio::test]
    async fn a_client_is_described_in_one_line_of_redis_fields() {
        let clients = Clients::default();
        let session = session(&clients, true).await;
        let client = &session.client;
        client.set_name(b"me".to_vec());
        client.set_library(|names| names.lib_name = b"redis-py".to_vec());
        client.no_evict.store(true, Ordering::Relaxed);
        let line = client.describe("get", 1_005_500);
        let (start, rest) = line.split_once(" fd=").unwrap();
        assert_eq!(start, format!("id=1 addr={} laddr={}", client.addr, client.laddr));
        let (_, rest) = rest.split_once(' ').unwrap();
        assert_eq!(
            rest,
            "name=me age=5 idle=5 flags=e db=0 sub=0 psub=0 ssub=0 multi=-1 watch=0 qbuf=0 \
             qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r \
             cmd=get user=default redir=-1 resp=2 lib-name=redis-py lib-ver=\n"
        );
    }
}
