//! Scripts at the engine's limits, and scripts that are killed. Other replies are covered by the
//! stories (`tests/stories/scripting`).

use std::sync::Arc;

use resp::Reply;

use super::context::ScriptHost;
use super::engine::Engine;
use crate::command::{Args, lookup};
use crate::keyspace::{Call, Clock, Keyspace};

const CLOCK: Clock = Clock { now_ms: 1_700_000_000_000, seed: 1 };

/// Kills the script that calls PING.
struct Killer(Arc<Keyspace>);

impl ScriptHost for Killer {
    fn refuses(&self, _: &Call<'_>) -> Option<String> {
        None
    }

    fn is_cluster(&self) -> bool {
        false
    }

    fn answer(&self, _: Args<'_>) -> Option<Reply<'static>> {
        self.0.kill_script();
        Some(Reply::OK)
    }

    fn knows(&self, _: Args<'_>) -> bool {
        false
    }

    fn log(&self, _: u8, _: &str) {}
}

fn engine() -> Engine {
    engine_over(Arc::new(Keyspace::new(1)))
}

fn engine_over(keyspace: Arc<Keyspace>) -> Engine {
    let mut engine = Engine::new(keyspace.clone(), Arc::new(Killer(keyspace)));
    engine.begin(CLOCK);
    engine
}

fn call<'a>(args: Args<'a>) -> Call<'a> {
    Call { command: lookup(args).unwrap(), args, db: 0 }
}

fn run(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    let mut answer = Reply::Null;
    let _ = engine.call(&call(args), &mut |reply| answer = reply.into_owned());
    answer
}

/// A library that keeps `mib` MiB of data, with a function that returns `mib`.
fn library(name: &str, mib: usize) -> String {
    format!(
        "#!lua name={name}
         local held, piece = {{}}, ('x'):rep(1024 * 1024)
         for i = 1, {mib} do held[i] = piece .. i end
         redis.register_function('{name}', function() return #held end)"
    )
}

#[test]
fn libraries_too_large_for_one_state_still_run() {
    let mut engine = engine();
    for name in ["a", "b"] {
        run(&mut engine, &[b"function", b"load", library(name, 150).as_bytes()]);
    }
    for name in ["a", "b"] {
        let answer = run(&mut engine, &[b"fcall", name.as_bytes(), b"0"]);
        assert_eq!(answer, Reply::Integer(150), "{name}");
    }
}

#[test]
fn data_of_libraries_does_not_trigger_full_collections() {
    let mut engine = engine();
    let litter = "redis.register_function('litter', function()
                      local t = {}
                      for i = 1, 100000 do t[i] = i end
                  end)";
    let library = format!("{}\n{litter}", library("a", 20));
    run(&mut engine, &[b"function", b"load", library.as_bytes()]);
    let before = engine.function_interpreter().memory_bytes();
    assert_eq!(run(&mut engine, &[b"fcall", b"litter", b"0"]), Reply::Null);
    let after = engine.function_interpreter().memory_bytes();
    assert!(after > before + 1024 * 1024, "{before} to {after} bytes: a full collection ran");
}

#[test]
fn any_number_of_different_scripts_runs() {
    let mut engine = engine();
    for number in 0..2_500 {
        let text = format!("return {number}");
        let answer = run(&mut engine, &[b"eval", text.as_bytes(), b"0"]);
        assert_eq!(answer, Reply::Integer(number));
    }
}

#[test]
fn scripts_see_the_redis_version_of_the_feature_level() {
    let keyspace = Arc::new(Keyspace::new(1));
    let mut engine = engine_over(keyspace.clone());
    for (level, version, number) in [(1, "7.2.4", 0x70204), (2, "8.2.3", 0x80203)] {
        keyspace.set_level(level);
        engine.begin(CLOCK);
        let answer = run(&mut engine, &[b"eval", b"return redis.REDIS_VERSION", b"0"]);
        assert_eq!(answer, Reply::Bulk(version.as_bytes().into()));
        let answer = run(&mut engine, &[b"eval", b"return redis.REDIS_VERSION_NUM", b"0"]);
        assert_eq!(answer, Reply::Integer(number));
    }
}

#[test]
fn a_full_lua_state_is_replaced() {
    let mut engine = engine();
    // A library, since filling the state with long scripts would take longer.
    engine.context.borrow_mut().registering = Some(Vec::new());
    let library = library("a", 260);
    let scripts = engine.script_interpreter();
    scripts.load(&library.as_bytes()[library.find('\n').unwrap()..]).unwrap();
    assert!(scripts.is_full());
    assert!(!engine.script_interpreter().is_full());
}

#[test]
fn a_script_killed_in_a_coroutine_ends() {
    let text = "local function spin() while true do end end
                redis.call('ping')
                for _ = 1, 100 do
                    pcall(function()
                        coroutine.resume(coroutine.create(spin))
                        while true do end
                    end)
                end
                return 'went on'";
    let answer = run(&mut engine(), &[b"eval", text.as_bytes(), b"0"]);
    assert!(matches!(&answer, Reply::Error(text) if text.contains("killed by user")), "{answer:?}");
}
