//! Hot keys, big keys, indexes, slow commands and the keys of transactions across shards, of all nodes and by name.

use bytes::Bytes;
use serde::Serialize;

use super::ClusterView;

/// Keys and commands in each list.
const SHOWN_MAX: usize = 32;
/// Keys with a smaller part of all commands do not stand out.
const SHARE_MIN: f64 = 0.001;
/// Characters of a name. The whole name of a long key would only fill the page.
const NAME_CHARS_MAX: usize = 200;

/// A key with many commands.
#[derive(Serialize)]
pub struct HotKey {
    /// Its name, as text.
    pub key: String,
    db: u32,
    slot: u32,
    /// The shard that has it.
    pub shard: u32,
    /// Its part of all commands.
    pub share: f64,
    /// On all replicas together.
    pub commands_per_second: f64,
}

/// The beginning of keys that cause transactions across shards.
#[derive(Serialize)]
pub struct SpreadPrefix {
    /// As text.
    pub prefix: String,
    /// Its part of all these transactions. One with several prefixes counts for each.
    pub share: f64,
    /// At all nodes together.
    pub per_second: f64,
}

/// A key that takes much memory.
#[derive(Serialize)]
pub struct BigKey {
    /// Its name, as text.
    pub key: String,
    db: u32,
    slot: u32,
    /// The shard that has it.
    pub shard: u32,
    /// As TYPE names it.
    #[serde(rename = "type")]
    pub kind: String,
    /// The memory that it takes.
    pub bytes: u64,
}

/// A search index, summed over the leaders of all shards.
#[derive(Default, Serialize)]
pub struct Index {
    name: String,
    db: u32,
    documents: u64,
    /// Keys that are left out because a field has the wrong type.
    failures: u64,
    bytes: u64,
    /// Vectors that are not in their graph yet.
    unlinked_vectors: u64,
    /// Searches wait until it has all keys.
    is_building: bool,
}

/// A command in the slow log of a node.
#[derive(Serialize)]
pub struct SlowCommand {
    /// When it ran, in Unix milliseconds.
    pub at_ms: u64,
    /// How long it took, in microseconds.
    pub us: u64,
    /// The node that logged it.
    pub node: u64,
    /// Its name and arguments, as text.
    pub command: Vec<String>,
}

/// The keys with the most commands, the hottest first. Several nodes can have executed commands for one key:
/// its leader, and replicas for READONLY clients.
pub fn hottest(view: &ClusterView) -> Vec<HotKey> {
    let all: f64 = view.nodes.iter().map(|node| node.measured.commands_per_second).sum();
    let mut sums = std::collections::BTreeMap::new();
    for node in &view.nodes {
        for hot in &node.measured.hot_keys {
            let sum = sums.entry((hot.database, &hot.key)).or_insert((node.shard, hot.slot, 0.0));
            sum.2 += hot.commands_per_second;
        }
    }
    let of_key = |((db, key), (shard, slot, rate)): ((u32, &Bytes), (u32, u32, f64))| HotKey {
        key: name(key),
        db,
        slot,
        shard,
        share: if all > 0.0 { (rate / all).min(1.0) } else { 0.0 },
        commands_per_second: rate,
    };
    let mut hot: Vec<HotKey> = sums.into_iter().map(of_key).collect();
    hot.retain(|hot| hot.share >= SHARE_MIN);
    hot.sort_by(|a, b| b.commands_per_second.total_cmp(&a.commands_per_second));
    hot.truncate(SHOWN_MAX);
    hot
}

/// The prefixes with the most transactions across shards, the first has most.
pub fn most_spread(view: &ClusterView) -> Vec<SpreadPrefix> {
    let rates = || view.nodes.iter().filter_map(|node| node.measured.transactions.as_ref());
    let mut sums = std::collections::BTreeMap::<&Bytes, f64>::new();
    for spread in rates().flat_map(|rates| &rates.prefixes) {
        *sums.entry(&spread.prefix).or_default() += spread.per_second;
    }
    // The prefixes' rates fade more slowly than that of all transactions.
    let all = sums
        .values()
        .fold(rates().map(|rates| rates.per_second).sum(), |all: f64, it| all.max(*it));
    let of_prefix = |(prefix, per_second): (&Bytes, f64)| SpreadPrefix {
        prefix: name(prefix),
        share: per_second / all,
        per_second,
    };
    let mut spread: Vec<SpreadPrefix> = sums.into_iter().map(of_prefix).collect();
    spread.retain(|spread| spread.share >= SHARE_MIN);
    spread.sort_by(|a, b| b.per_second.total_cmp(&a.per_second));
    spread.truncate(SHOWN_MAX);
    spread
}

/// The largest keys of all shards, the largest first.
pub fn biggest(view: &ClusterView) -> Vec<BigKey> {
    let leaders = view.nodes.iter().filter(|node| node.leads());
    let keys = leaders.flat_map(|node| node.measured.big_keys.iter().map(|big| (node.shard, big)));
    let mut big: Vec<BigKey> = keys
        .map(|(shard, big)| BigKey {
            key: name(&big.key),
            db: big.database,
            slot: big.slot,
            shard,
            kind: big.r#type.clone(),
            bytes: big.bytes,
        })
        .collect();
    big.sort_by_key(|big| std::cmp::Reverse(big.bytes));
    big.truncate(SHOWN_MAX);
    big
}

/// The largest indexes, the largest first.
pub fn indexes(view: &ClusterView) -> Vec<Index> {
    let mut sums = std::collections::BTreeMap::<(u32, &Bytes), Index>::new();
    for size in
        view.nodes.iter().filter(|node| node.leads()).flat_map(|node| &node.measured.indexes)
    {
        let new = || Index { name: name(&size.name), db: size.database, ..Index::default() };
        let sum = sums.entry((size.database, &size.name)).or_insert_with(new);
        sum.documents += size.documents;
        sum.failures += size.failures;
        sum.bytes += size.bytes;
        sum.unlinked_vectors += size.unlinked_vectors;
        sum.is_building |= size.unscanned_slots > 0;
    }
    let mut indexes: Vec<Index> = sums.into_values().collect();
    indexes.sort_by_key(|index| std::cmp::Reverse(index.bytes));
    indexes.truncate(SHOWN_MAX);
    indexes
}

/// The latest slow commands of all nodes, the newest first.
pub fn slowest(view: &ClusterView) -> Vec<SlowCommand> {
    let of_nodes = view.nodes.iter().flat_map(|node| {
        node.measured.slow_commands.iter().map(|slow| SlowCommand {
            at_ms: slow.at_ms,
            us: slow.us,
            node: node.node_id,
            command: slow.arguments.iter().map(|argument| name(argument)).collect(),
        })
    });
    let mut slow: Vec<SlowCommand> = of_nodes.collect();
    slow.sort_by_key(|slow| std::cmp::Reverse(slow.at_ms));
    slow.truncate(SHOWN_MAX);
    slow
}

/// Bytes as text: what is not printable UTF-8 is escaped as redis-cli does, and a long name is cut.
pub(super) fn name(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\r' => text.push_str("\\r"),
                '\t' => text.push_str("\\t"),
                _ if is_invisible(character) => text.extend(character.escape_unicode()),
                _ => text.push(character),
            }
        }
        chunk.invalid().iter().for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
        if text.len() > 4 * NAME_CHARS_MAX {
            break;
        }
    }
    match text.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Control characters, and those that change the order of the text around them.
fn is_invisible(character: char) -> bool {
    let embeds = '\u{202a}'..='\u{202e}';
    let isolates = '\u{2066}'..='\u{2069}';
    let marks = ['\u{61c}', '\u{200e}', '\u{200f}'];
    character.is_control()
        || embeds.contains(&character)
        || isolates.contains(&character)
        || marks.contains(&character)
}

#[cfg(test)]
mod tests {
    use super::name;

    #[test]
    fn names_are_printable_text_of_limited_length() {
        assert_eq!(name("schlüssel:1".as_bytes()), "schlüssel:1");
        assert_eq!(name(b"a\xffb\0c\n\\"), "a\\xffb\\u{0}c\\n\\\\");
        assert_eq!(name("<b>\u{202e}x".as_bytes()), "<b>\\u{202e}x");
        let long = name(&vec![b'x'; 1 << 20]);
        assert_eq!(long.chars().count(), 201);
        assert!(long.ends_with('…'));
    }
}
