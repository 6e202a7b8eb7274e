//! The flags of commands: those of `COMMAND INFO`, and some that Redis does not have.

/// Command flags, as `COMMAND INFO` prints them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(pub u64);

impl Flags {
    /// No flags.
    pub const NONE: Flags = Flags(0);
    /// May change data.
    pub const WRITE: Flags = Flags(1);
    /// Only reads data.
    pub const READONLY: Flags = Flags(1 << 1);
    /// Refused when memory is full.
    pub const DENYOOM: Flags = Flags(1 << 2);
    /// For administrators.
    pub const ADMIN: Flags = Flags(1 << 3);
    /// Pub/sub.
    pub const PUBSUB: Flags = Flags(1 << 4);
    /// Not from scripts.
    pub const NOSCRIPT: Flags = Flags(1 << 5);
    /// May block the client.
    pub const BLOCKING: Flags = Flags(1 << 6);
    /// Allowed while loading.
    pub const LOADING: Flags = Flags(1 << 7);
    /// Allowed on a stale replica.
    pub const STALE: Flags = Flags(1 << 8);
    /// O(1) or O(log n).
    pub const FAST: Flags = Flags(1 << 9);
    /// Allowed before AUTH.
    pub const NO_AUTH: Flags = Flags(1 << 10);
    /// Not inside MULTI.
    pub const NO_MULTI: Flags = Flags(1 << 11);
    /// Keys are not a plain range.
    pub const MOVABLE_KEYS: Flags = Flags(1 << 12);
    /// Not shown by MONITOR.
    pub const SKIP_MONITOR: Flags = Flags(1 << 13);
    /// Not shown by SLOWLOG.
    pub const SKIP_SLOWLOG: Flags = Flags(1 << 14);
    /// ACL category @dangerous.
    pub const DANGEROUS: Flags = Flags(1 << 15);
    /// Not in Redis: the server rejects it from clients; the leader writes it to the log (expiry).
    pub const INTERNAL: Flags = Flags(1 << 16);
    /// Not in Redis: reads or writes many slots without naming keys (DBSIZE, FLUSHALL, KEYS, SCAN).
    pub const KEYLESS_DATA: Flags = Flags(1 << 17);
    /// Not in Redis: also accesses its keys, or all keys, in another database, whose number is
    /// among its arguments (MOVE, COPY, SWAPDB).
    pub const OTHER_DB: Flags = Flags(1 << 18);
    /// Not in Redis: may read keys that its arguments describe by patterns with `*` (SORT).
    pub const PATTERN_KEYS: Flags = Flags(1 << 19);
    /// Not in Redis: accesses exactly the slots that its first argument lists.
    pub const NAMES_SLOTS: Flags = Flags(1 << 20);

    /// Redis allows it while a script keeps the server busy, which cannot happen here.
    pub const ALLOW_BUSY: Flags = Flags(1 << 21);
    /// Its keys are optional.
    pub const NO_MANDATORY_KEYS: Flags = Flags(1 << 22);
    /// Redis refuses it while a replica loads data in the background, which cannot happen here.
    pub const NO_ASYNC_LOADING: Flags = Flags(1 << 23);
    /// Redis accepts it for a slot that is being imported.
    pub const ASKING: Flags = Flags(1 << 24);

    /// Not in Redis: CLIENT PAUSE WRITE stops it, although it has no `WRITE` flag (PFCOUNT, PUBLISH).
    pub const MAY_REPLICATE: Flags = Flags(1 << 25);
    /// Not in Redis: updates access times even after CLIENT NO-TOUCH (TOUCH).
    pub const ALWAYS_TOUCHES: Flags = Flags(1 << 26);
    /// Not in Redis: moves a key, and so may create one although it needs no memory (RENAME, MOVE).
    pub const MOVES_KEY: Flags = Flags(1 << 27);
    /// Not in Redis: only a node of the slot's owner can execute it, so it is never forwarded (SSUBSCRIBE).
    pub const NEVER_FORWARDED: Flags = Flags(1 << 28);
    /// Not in Redis: ends subscriptions, so pending messages are sent before its reply (UNSUBSCRIBE).
    pub const UNSUBSCRIBES: Flags = Flags(1 << 29);
    /// Not in Redis: discards the whole state of a session, MULTI and subscriptions included (QUIT, RESET).
    pub const ENDS_SESSION: Flags = Flags(1 << 30);
    /// Not in Redis: changes the database of the commands after it (SELECT).
    pub const SELECTS_DATABASE: Flags = Flags(1 << 31);
    /// Not in Redis: a RESP2 client with subscriptions may send it.
    pub const ALLOWED_TO_SUBSCRIBERS: Flags = Flags(1 << 32);

    /// Not in Redis: its arguments contain another command, which has to pass every gate, too (ONCE).
    pub const RUNS_COMMAND: Flags = Flags(1 << 33);
    /// Not in Redis: also accesses the replies that ONCE keeps in the slots of its keys, and what is beside them.
    pub const KEPT_REPLIES: Flags = Flags(1 << 34);
    /// Not in Redis: may store far more than its arguments (SETRANGE, COPY, SUNIONSTORE), so apply counts what it adds
    /// and refuses it at `maxmemory`. Which commands have it is part of feature level 3.
    pub const EXPANDS: Flags = Flags(1 << 35);
    /// A write that sets only the time or the random numbers of its entry.
    pub const CHANGES_NO_DATA: Flags = Flags(1 << 36);
    /// Not in Redis: only adds a script to the cache, which a shard may do at any time.
    pub const CACHES_SCRIPT: Flags = Flags(1 << 37);
    /// Not in Redis: empties the cache of scripts (SCRIPT FLUSH).
    pub const FORGETS_SCRIPTS: Flags = Flags(1 << 38);
    /// Not in Redis: ends a script or function that runs (SCRIPT KILL, FUNCTION KILL).
    pub const KILLS_SCRIPT: Flags = Flags(1 << 39);
    /// Not in Redis: subscribes to the commands of other clients (MONITOR).
    pub const MONITORS: Flags = Flags(1 << 40);
    /// Not in Redis: may name another client after REDIRECT (CLIENT TRACKING).
    pub const NAMES_LISTENER: Flags = Flags(1 << 41);
    /// Not in Redis: a read whose time does not follow the size of its keys, and whose handler takes what its reply
    /// needs from its room (LRANGE, KEYS).
    pub const GATHERS: Flags = Flags(1 << 42);
    /// Not in Redis: a read that needs memory in proportion to its keys, whatever it returns (SORT_RO, DUMP).
    pub const COPIES: Flags = Flags(1 << 43);
    /// Not in Redis: a fast write that takes long with a large count, which is its third argument or follows COUNT
    /// (SPOP).
    pub const COUNTS: Flags = Flags(1 << 44);
    /// Not in Redis: its connection may keep its arguments (SUBSCRIBE, WATCH).
    pub const KEEPS_NAMES: Flags = Flags(1 << 45);
    /// Not in Redis: lets later commands return stored data that they could not before, and needs no memory for that
    /// (RENAME, XGROUP CREATE).
    pub const EXPOSES: Flags = Flags(1 << 46);
    /// Not in Redis: a server command whose reply may be much longer than its request (CLIENT LIST, COMMAND).
    pub const REPORTS: Flags = Flags(1 << 47);
    /// Not in Redis: a write that may add data although it has no `DENYOOM` (XREADGROUP, EXPIRE, RENAME).
    pub const GROWS: Flags = Flags(1 << 48);
    /// Not in Redis: takes its arguments one by one, and neither answers each nor keeps a table of them. So it needs
    /// little memory for very many (DEL, RPUSH).
    pub const BULK: Flags = Flags(1 << 49);

    /// The union of both.
    pub const fn and(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    /// Whether all of `other` is set.
    pub const fn has(self, other: Flags) -> bool {
        self.0 & other.0 == other.0
    }
}
