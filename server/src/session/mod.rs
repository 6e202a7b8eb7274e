//! The state of one connection, which only its own task uses. The part that other threads see is its [`Client`].

mod follower;
mod names;
mod transaction;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use resp::Protocol;
use shard::{ScriptUser, UserName, Watch};

pub use self::follower::{FollowerInfo, SyncRequest};
use self::names::KeptNames;
pub use self::transaction::{Multi, Queued, QueuedRun};
use crate::acl::User;
use crate::clients::{Buffer, Client, Mailbox};
use crate::pubsub::{Subscriptions, Ticket};

/// Whether replies are sent (`CLIENT REPLY`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// Every reply is sent.
    #[default]
    On,
    /// No reply is sent.
    Off,
    /// The replies of `CLIENT REPLY SKIP` itself and of the next command are suppressed.
    SkipNext,
    /// This command's reply is suppressed, then replies are on again.
    Skip,
}

/// Which reads of a tracking client are recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tracks {
    /// None. The client is notified of all keys with its prefixes instead.
    pub bcast: bool,
    /// Only those after CLIENT CACHING YES.
    pub optin: bool,
    /// All except those after CLIENT CACHING NO.
    pub optout: bool,
    /// CLIENT CACHING was given for the next command.
    pub caching: bool,
}

/// One connection's state.
pub struct Session {
    /// The part that other threads see.
    pub client: Arc<Client>,
    /// The protocol in use.
    pub protocol: Protocol,
    /// The selected database.
    pub db: u8,
    /// Whether AUTH succeeded, or was not required when the client connected.
    pub authenticated: bool,
    /// The client's user.
    pub user: Arc<User>,
    /// The users' generation in which `user` was looked up; 0: it may be outdated.
    pub users_seen: u64,
    /// The users' generation in which `user` was found to be unrestricted; 0: none.
    pub unlimited_since: u64,
    /// READONLY: this replica answers reads even if it does not lead.
    pub readonly: bool,
    /// ASKING was the previous command.
    pub asking: bool,
    /// Whether replies are sent.
    pub reply_mode: ReplyMode,
    /// The queue between MULTI and EXEC.
    pub multi: Option<Multi>,
    /// The keys under WATCH.
    pub watches: Vec<Watch>,
    /// Subscribed channels.
    pub subscriptions: Option<Box<Subscriptions>>,
    /// The memory of those, and of other names.
    pub names: KeptNames,
    /// What other processes have to confirm before the next reply is written, or the next command is executed.
    pub unconfirmed: Ticket,
    /// CLIENT TRACKING: which reads are recorded.
    pub tracks: Option<Tracks>,
    /// What a server that is about to follow has reported about itself (REPLCONF).
    pub replica: FollowerInfo,
    /// PSYNC or SYNC: the connection serves nothing else from now on.
    pub sync: Option<SyncRequest>,
    /// Log index of this connection's last write, for WAIT; 0: none.
    pub last_write_index: u64,
    /// Close after sending the replies so far (QUIT, CLIENT KILL of the client itself).
    pub closing: bool,
}

impl Session {
    /// A fresh session of the default user: RESP2, database 0, nothing queued.
    pub fn new(client: Arc<Client>, user: Arc<User>) -> Session {
        Session {
            client,
            protocol: Protocol::Resp2,
            db: 0,
            authenticated: user.is_open(),
            user,
            users_seen: 0,
            unlimited_since: 0,
            readonly: false,
            asking: false,
            reply_mode: ReplyMode::On,
            multi: None,
            watches: Vec::new(),
            subscriptions: None,
            names: KeptNames::default(),
            unconfirmed: Ticket::default(),
            tracks: None,
            replica: FollowerInfo::default(),
            sync: None,
            last_write_index: 0,
            closing: false,
        }
    }

    /// RESET: clears everything but the connection and its id.
    pub fn reset(&mut self, default: Arc<User>) {
        self.client.set_user(UserName::default());
        self.client.set_name(Vec::new());
        self.client.buffers.set(Buffer::Names, 0);
        self.client.db.store(0, Ordering::Relaxed);
        self.client.multi_len.store(-1, Ordering::Relaxed);
        self.client.resp.store(2, Ordering::Relaxed);
        let (closing, unconfirmed) = (self.closing, std::mem::take(&mut self.unconfirmed));
        *self = Session { closing, unconfirmed, ..Session::new(self.client.clone(), default) };
    }

    /// Logs a user in.
    pub fn log_in(&mut self, user: Arc<User>) {
        self.client.set_user(UserName { name: user.name.clone(), id: user.id });
        (self.user, self.authenticated) = (user, true);
        (self.users_seen, self.unlimited_since) = (0, 0);
    }

    /// The user that scripts run as; `None`: without restrictions.
    pub fn script_user(&self) -> Option<ScriptUser> {
        let user = UserName { name: self.user.name.clone(), id: self.user.id };
        (!self.user.is_unlimited()).then(|| ScriptUser { user, client: Some(self.client.id) })
    }

    /// The client's queue of messages, if it ever subscribed or tracked.
    pub fn mailbox(&self) -> Option<&Arc<Mailbox>> {
        self.client.existing_mailbox()
    }

    /// Selects a database.
    pub fn select(&mut self, db: u8) {
        self.db = db;
        self.client.db.store(db, Ordering::Relaxed);
    }

    /// Switches the protocol.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        let version = if protocol == Protocol::Resp3 { 3 } else { 2 };
        self.client.resp.store(version, Ordering::Relaxed);
    }
}
