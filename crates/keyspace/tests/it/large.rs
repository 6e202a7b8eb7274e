//! The cost of commands on large sets and hashes. A command that visits or copies every element
//! would take fifty times as long for fifty times as many.

use resp::Reply;

use crate::world::World;

/// Greater than one, since a small collection fits into the CPU's caches, and other tests run at
/// the same time.
const RATIO_MAX: u32 = 30;

/// Set `s` and hash `h` with `len` elements each.
fn filled(len: usize) -> World {
    let mut world = World::new(1);
    let names: Vec<String> = (0..len).map(|at| format!("m{at}")).collect();
    for names in names.chunks(1000) {
        let mut members: Vec<&[u8]> = vec![b"sadd", b"s"];
        members.extend(names.iter().map(|name| name.as_bytes()));
        world.run(&members);
        let mut fields: Vec<&[u8]> = vec![b"hset", b"h"];
        fields.extend(names.iter().flat_map(|name| [name.as_bytes(), b"value"]));
        world.run(&fields);
    }
    assert_eq!(world.words("scard s"), Reply::Integer(len as i64));
    assert_eq!(world.words("hlen h"), Reply::Integer(len as i64));
    world
}

#[test]
fn strings_that_differ_in_few_bytes_cost_a_script_no_more_than_others() {
    // By itself, Lua hashes a short string whole, but only every tenth byte of a long one.
    let cost = |len: usize| {
        let script = format!(
            "local all, pad = {{}}, string.rep('x', {len}) \
             for i = 1000, 9999 do all[i] = pad .. i .. 'end' end"
        );
        let mut world = World::new(1);
        let time = |_| {
            let begun = std::time::Instant::now();
            assert_eq!(world.run(&[b"eval", script.as_bytes(), b"0"]), Reply::Null);
            begun.elapsed()
        };
        (0..5).map(time).min().unwrap()
    };
    let (hidden, seen) = (cost(300), cost(20));
    assert!(hidden < seen * 15, "{hidden:?} against {seen:?}");
}

#[test]
fn commands_on_a_million_elements_take_hardly_longer_than_on_20_000() {
    // Not fewer than 20,000, since SPOP removes some thousands.
    let (mut small, mut large) = (filled(20_000), filled(1_000_000));
    for words in [
        &["sismember", "s", "m777"][..],
        &["sadd", "s", "m777"],
        &["srandmember", "s"],
        &["srandmember", "s", "10"],
        &["srandmember", "s", "-10"],
        &["sscan", "s", "999"],
        &["sintercard", "2", "s", "s", "limit", "10"],
        &["smove", "s", "t", "none"],
        &["hget", "h", "m777"],
        &["hset", "h", "m777", "other"],
        &["hrandfield", "h", "10", "withvalues"],
        &["hscan", "h", "999"],
        &["hincrby", "h", "n", "1"],
        &["spop", "s"],
        &["spop", "s", "3"],
    ] {
        let (at_small, at_large) = (small.cost(words), large.cost(words));
        assert!(at_large < at_small * RATIO_MAX, "{words:?}: {at_large:?} against {at_small:?}");
    }
}
