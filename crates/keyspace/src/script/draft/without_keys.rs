//! Commands on a draft that name no keys, but may access all: FLUSHALL, DBSIZE, KEYS, SCAN, searches.

use resp::Reply;

use super::{Draft, Origin};
use crate::command::{Args, Coverage, DatabaseCommand, Group, lookup};
use crate::indexes::{self, Overlay};
use crate::keyspace::{Call, Keyspace};
use crate::number::parse_i64;

impl Draft {
    /// Runs a command that names no keys but may access all: FLUSHALL, DBSIZE, KEYS.
    pub(super) fn call_without_keys(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        let db = usize::from(call.db);
        if call.command.spec.group == Group::Search && !call.command.run.writes() {
            return reply(self.search(call));
        } else if call.command.spec.group == Group::Search {
            self.copy_indexed(call);
        }
        if call.command.run.writes() {
            let mut refused = false;
            self.databases_changed = true;
            self.run_in_overlay(call, &mut |answer| {
                refused = matches!(answer, Reply::Error(_));
                reply(answer);
            });
            match call.command.spec.coverage {
                _ if refused => {}
                Coverage::Database(DatabaseCommand::Flush) => self.base_databases[db] = None,
                Coverage::Database(DatabaseCommand::FlushAll) => self.base_databases.fill(None),
                Coverage::Database(DatabaseCommand::Swap) => {
                    let index = |arg| parse_i64(arg).and_then(|index| usize::try_from(index).ok());
                    if let (Some(a), Some(b)) = (index(call.args[1]), index(call.args[2])) {
                        self.base_databases.swap(a, b);
                    }
                }
                _ => {}
            }
            return;
        }
        match self.base_databases[db] {
            None => self.run_in_overlay(call, reply),
            Some(base_db) if self.copied_keys[usize::from(base_db)].is_empty() => {
                self.read_base(&Call { db: base_db, ..*call }, reply);
            }
            Some(base_db) => reply(self.read_merged(call, base_db)),
        }
    }

    /// This draft's part of a search.
    fn search(&mut self, call: &Call<'_>) -> Reply<'static> {
        let copied =
            |db: u8| self.copied_keys[usize::from(db)].keys().map(|key| &key[..]).collect();
        let base = self.base_databases[usize::from(call.db)].map(|db| (db, copied(db)));
        let overlay = Overlay { keyspace: &self.overlay, db: call.db, base };
        let (part, has_hidden_expiry) =
            indexes::part_of_draft(&self.base, &overlay, call.args, self.now_ms);
        if has_hidden_expiry {
            self.need_entry();
        }
        part
    }

    /// Copies the keys that are about to be deleted with their index, so that later commands miss them.
    fn copy_indexed(&mut self, call: &Call<'_>) {
        let catalog = self.overlay.catalog();
        let found = catalog.definitions().find(call.db, call.args[1]);
        let Some(((_, definition), base_db)) = found.zip(self.base_databases[usize::from(call.db)])
        else {
            return;
        };
        let base = self.base.clone();
        base.long_work.run(usize::MAX, || {
            for key in indexes::doomed_keys(&base, base_db, definition, self.now_ms) {
                self.copy_up(call.db, &key, Origin::Base);
            }
        });
    }

    /// Answers a read of a whole database of which some keys are in the overlay.
    fn read_merged(&self, call: &Call<'_>, base_db: u8) -> Reply<'static> {
        let copied_keys = &self.copied_keys[usize::from(base_db)];
        let is_in_base = |name: &Reply<'_>| match name {
            Reply::Bulk(key) => !copied_keys.contains_key(&key[..]),
            _ => true,
        };
        match call.command.spec.coverage {
            Coverage::Database(DatabaseCommand::Size) => {
                let gone = copied_keys.keys().filter(|key| self.base.holds(base_db, key)).count();
                let count = self.base.len(base_db) - gone + self.overlay.len(call.db);
                Reply::Integer(count as i64)
            }
            Coverage::Database(DatabaseCommand::Keys) => {
                let base = self.read_one(&self.base, base_db, call.args);
                match (base, self.read_one(&self.overlay, call.db, call.args)) {
                    (Reply::Array(mut names), Reply::Array(more)) => {
                        names.retain(is_in_base);
                        names.extend(more);
                        Reply::Array(names)
                    }
                    (Reply::Array(_), error) | (error, _) => error,
                }
            }
            Coverage::Database(DatabaseCommand::RandomKey) => {
                // Any key will do: one of the base, if a few tries find one that was not copied.
                let drawn = || self.read_one(&self.base, base_db, call.args);
                let found = (0..RANDOM_DRAWS_MAX).map(|_| drawn()).find(is_in_base);
                found
                    .filter(|key| !key.is_null())
                    .unwrap_or_else(|| self.read_one(&self.overlay, call.db, call.args))
            }
            _ => self.scan(call, base_db, &is_in_base),
        }
    }

    /// A step of SCAN: walks over the base, and adds all keys of the overlay to the last step.
    fn scan(
        &self,
        call: &Call<'_>,
        base_db: u8,
        is_in_base: &dyn Fn(&Reply<'_>) -> bool,
    ) -> Reply<'static> {
        let answer = self.read_one(&self.base, base_db, call.args);
        let Reply::Array(parts) = answer else { return answer };
        let [cursor, names] = <[Reply<'static>; 2]>::try_from(parts).expect("SCAN answers two");
        let mut names = items(names);
        names.retain(is_in_base);
        if matches!(&cursor, Reply::Bulk(text) if &text[..] == b"0")
            || matches!(cursor, Reply::BulkInteger(0))
        {
            let mut all: Vec<&[u8]> = call.args.to_vec();
            all[1] = b"0";
            all.extend([&b"COUNT"[..], b"1000000000"]);
            let more = self.read_one(&self.overlay, call.db, &all);
            let Reply::Array(parts) = more else { return more };
            names.extend(parts.into_iter().nth(1).map(items).unwrap_or_default());
        }
        Reply::Array(vec![cursor, Reply::Array(names)])
    }

    fn read_one(&self, keyspace: &Keyspace, db: u8, args: Args<'_>) -> Reply<'static> {
        let command = lookup(args).expect("it was found before");
        let mut answer = Reply::Null;
        let calls = [Call { command, args, db }];
        let within = (self.now_ms, self.read_bytes_max);
        let read = keyspace.read_at(&calls, within, false, &mut |it| answer = it.into_owned());
        read.map_or(super::TOO_LARGE, |_| answer)
    }
}

/// How often RANDOMKEY tries the base before it takes a key of the overlay.
const RANDOM_DRAWS_MAX: usize = 100;

fn items(reply: Reply<'static>) -> Vec<Reply<'static>> {
    match reply {
        Reply::Array(items) => items,
        _ => Vec::new(),
    }
}
