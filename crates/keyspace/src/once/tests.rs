use std::sync::Arc;

use resp::Reply;

use super::*;
use crate::keyspace::{Clock, Keyspace, NoObserver};
use crate::script::ScriptHost;

const CLOCK: Clock = Clock { now_ms: 1_700_000_000_000, seed: 1 };
const TOKEN: &str = "1700000000000-a";

struct NoHost;

impl ScriptHost for NoHost {
    fn refuses(&self, _: &Call<'_>) -> Option<String> {
        None
    }
    fn is_cluster(&self) -> bool {
        false
    }
    fn answer(&self, _: Args<'_>) -> Option<Reply<'static>> {
        None
    }
    fn knows(&self, _: Args<'_>) -> bool {
        false
    }
    fn log(&self, _: u8, _: &str) {}
}

/// Runs requests on one draft and applies its effects, as a leader does.
fn run(keyspace: &Arc<Keyspace>, clock: Clock, lines: &[&str]) -> Vec<Reply<'static>> {
    let mut engine = Engine::new(keyspace.clone(), Arc::new(NoHost));
    engine.begin(clock);
    let mut replies = Vec::new();
    for line in lines {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let call = Call { command: lookup(&args).unwrap(), args: &args, db: 0 };
        assert!(engine.call(&call, &mut |reply| replies.push(reply.into_owned())));
    }
    apply(keyspace, clock, &engine.finish().0);
    replies
}

fn apply(keyspace: &Keyspace, clock: Clock, effects: &crate::entry::Effects) {
    let mut writer = crate::entry::EntryWriter::default();
    writer.effects(effects);
    let Ok(Some(crate::entry::Record::Effects { commands, .. })) = writer.reader().next_record()
    else {
        panic!("the record was written above");
    };
    for (db, args) in &commands {
        let calls = [Call { command: lookup(args).unwrap(), args, db: *db }];
        keyspace.write(&calls, clock, &mut NoObserver, &mut |_| {});
    }
}

fn later(ms: u64) -> Clock {
    Clock { now_ms: CLOCK.now_ms + ms, seed: ms + 2 }
}

#[test]
fn a_command_runs_once_for_each_token() {
    let keyspace = Arc::new(Keyspace::new(1));
    let increment = format!("once n {TOKEN} incrby n 5");
    let twice = run(&keyspace, CLOCK, &[&increment, &increment]);
    assert_eq!(twice, [Reply::Integer(5), Reply::Integer(5)]);
    assert_eq!(run(&keyspace, later(1000), &[&increment]), [Reply::Integer(5)]);
    let other = run(&keyspace, later(2000), &["once n 1700000000000-b incrby n 5"]);
    assert_eq!(other, [Reply::Integer(10)]);
}

#[test]
fn kept_replies_are_no_keys_and_survive_flushes_and_checkpoints() {
    let keyspace = Arc::new(Keyspace::new(1));
    let increment = format!("once n {TOKEN} incr n");
    run(&keyspace, CLOCK, &[&increment]);
    assert_eq!(keyspace.len(0), 1);
    let args: [&[u8]; 1] = [b"flushall"];
    let flush = Call { command: lookup(&args).unwrap(), args: &args, db: 0 };
    keyspace.write(&[flush], later(1), &mut NoObserver, &mut |_| {});
    let (restored, mut pin) = (Arc::new(Keyspace::new(1)), keyspace.pin(None));
    while let Some((unit, bytes)) = pin.next_unit() {
        restored.load_unit(unit, &bytes).unwrap();
    }
    for keyspace in [&keyspace, &restored] {
        assert_eq!(
            run(keyspace, later(2), &[&increment, "exists n"]),
            [Reply::Integer(1), Reply::Integer(0)]
        );
    }
}

#[test]
fn kept_replies_move_with_their_slot() {
    let (source, target) = (Arc::new(Keyspace::new(1)), Arc::new(Keyspace::new(1)));
    let increment = format!("once n {TOKEN} incr n");
    run(&source, CLOCK, &[&increment]);
    let slot = crate::slot::slot_of(b"n");
    target.import_slots(&[slot], &source);
    assert!(!source.has_keys_in(kept_replies_unit(slot)));
    assert_eq!(run(&target, later(1), &[&increment]), [Reply::Integer(1)]);
}

#[test]
fn a_token_is_refused_for_another_command_and_after_its_time() {
    let keyspace = Arc::new(Keyspace::new(1));
    run(&keyspace, CLOCK, &[&format!("once n {TOKEN} incr n")]);
    let error = |clock, line: &str| match &run(&keyspace, clock, &[line])[..] {
        [Reply::Error(text)] => text.to_string(),
        other => panic!("{other:?}"),
    };
    let reused = error(later(1), &format!("once n {TOKEN} incrby n 2"));
    assert_eq!(reused, "ERR the token was used for another command");
    let expired = error(later(300_000), &format!("once n {TOKEN} incr n"));
    assert!(expired.starts_with("UNKNOWN the token has expired"), "{expired}");
    for (line, text) in [
        ("blpop n 0", "ERR ONCE cannot run a command that blocks"),
        ("flushall", "ERR ONCE runs only commands that access keys"),
        ("once n 1-a get n", "ERR ONCE runs only commands that access keys"),
        ("get", "ERR wrong number of arguments for the command after the token"),
    ] {
        assert_eq!(error(later(1), &format!("once n {TOKEN} {line}")), text, "{line}");
    }
}

#[test]
fn a_refusal_without_effects_is_not_kept() {
    let keyspace = Arc::new(Keyspace::new(1));
    let unknown = format!("once n {TOKEN} evalsha {} 1 n", "0".repeat(40));
    let tried = run(&keyspace, CLOCK, &[&unknown, &format!("once n {TOKEN} eval return(1) 1 n")]);
    assert!(matches!(&tried[..], [Reply::Error(_), Reply::Integer(1)]), "{tried:?}");
}
