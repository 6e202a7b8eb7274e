// The pure parts of the page. `cargo xtask test` runs these with Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";

import * as format from "./format.js";
import { pauseAfter } from "./poll.js";
import { ceiling, fillGaps, indexAfter, labels, owners, runs, samples, timeTicks } from "./scale.js";
import { assess, memoryLimit, totals } from "./summary.js";

/** @returns {import("./contract").Replica} */
function replica(node, role = "follower", health = "ok") {
  return { node, address: "10.0.0.1:6379", role, health, clients: 2, p99_us: node * 10, version: "0.2.0" };
}

/** A shard with three replicas; the first leads. */
function shard(id, replicas = [replica(id + 1, "leader"), replica(id + 4), replica(id + 7)]) {
  const leader = replicas.find(({ role }) => role === "leader")?.node ?? null;
  return { id, ranges: [], leader, keys: 10, memory_bytes: 1024, commands_per_second: 5, replicas };
}

function status(shards, more = {}) {
  const cluster = { id: "6f1c", is_standalone: false, epoch: 1, feature_level: 2, migration: null };
  const health = { processes: [], links: [] };
  return { now_ms: 0, node: 1, cluster, shards, machines: [], health, backups: [], in_doubt: [], ...more };
}

test("values are short and have a unit", () => {
  assert.equal(format.count(undefined), "–");
  assert.deepEqual([0, 0.25, 9.96, 12.4, 9999, 15600, 2.5e6].map(format.count),
    ["0", "0.3", "10", "12", "9,999", "15.6k", "2.5M"]);
  assert.deepEqual([0, 1023, 1536, 2 ** 40].map(format.bytes), ["0 B", "1,023 B", "1.5 KiB", "1 TiB"]);
  assert.deepEqual([4, 1500, 2.5e6].map(format.latency), ["4 µs", "1.5 ms", "2.5 s"]);
  assert.deepEqual([34, 720, 12000, 86400, 450000].map(format.duration),
    ["34 s", "12 min", "3 h 20 min", "1 d", "5 d 5 h"]);
  assert.deepEqual([0, 0.0001, 0.051].map(format.percent), ["0 %", "<0.1 %", "5.1 %"]);
});

test("lists of any length stay readable", () => {
  assert.deepEqual([[], [1], [1, 2], [1, 2, 3, 4]].map((items) => format.list(items)),
    ["", "1", "1 and 2", "1, 2, 3 and 4"]);
  assert.equal(format.list([1, 2, 3, 4, 5, 6]), "1, 2, 3 and 3 more");
});

test("characters that hide or reorder others are escaped", () => {
  assert.equal(format.visible("a\u202eb\u0007\n\u200b"), "a\\u{202e}b\\x07\\x0a\\u{200b}");
  assert.equal(format.visible("<b>مفتاح😀"), "<b>مفتاح😀");
  assert.deepEqual(["", "a b", "\u00a0"].map(format.visible), ['""', '"a b"', '"\u00a0"']);
  assert.equal(format.visible("z".repeat(1_000_000)).length, 1_001);
});

test("a healthy cluster is well", () => {
  const { level, headline } = assess(status([shard(0), shard(1)]));
  assert.deepEqual([level, headline], ["ok", "All is well: 2 shards on 6 nodes."]);
});

test("a shard without a leader comes before everything else", () => {
  const gone = [replica(3, "unreachable", "no answer"), replica(6, "unreachable", "no answer"), replica(9)];
  const { level, headline, details } = assess(status([shard(0), shard(2, gone)]));
  assert.deepEqual([level, headline], ["critical", "Shard 2 has no leader: its keys are unavailable."]);
  assert.equal(details[0], "Nodes 3 and 6 are unreachable.");
});

test("keys that wait for another shard are a warning, with its remedy", () => {
  const waiting = (id, more) => ({ shard: id, home: 2, age_ms: 12_000, key_count: 3, locks_all: false, ...more });
  const down = status([shard(0), shard(2, [replica(3)])], { in_doubt: [waiting(0), waiting(2, { home: 0 })] });
  assert.deepEqual(assess(down).details, [
    "Shard 0 has kept 3 keys locked for 12 s, waiting for shard 2: restart its nodes that are down.",
    "Version 0.2.0.",
  ]);
  const in_doubt = [waiting(0, { locks_all: true }), waiting(1), waiting(3)];
  const { level, headline, details } = assess(status([0, 1, 2, 3].map((id) => shard(id)), { in_doubt }));
  assert.deepEqual([level, headline, details[1]], [
    "warning",
    "Shard 0 has kept all its keys locked for 12 s, waiting for shard 2: check the network if this lasts.",
    "Shard 3 has more locked keys.",
  ]);
});

test("an unreachable replica is a warning, with the shard that has none to spare", () => {
  const replicas = [replica(1, "leader"), replica(4), replica(7, "unreachable", "no answer")];
  const { level, headline, details } = assess(status([shard(0, replicas)]));
  assert.deepEqual([level, headline], ["warning", "Node 7 is unreachable."]);
  assert.equal(details[0], "Shard 0 stops if another replica fails.");
});

test("the last start is told while it is recent", () => {
  const started = (uptime_s) => ({ ...replica(7), uptime_s });
  const details = (uptime_s) => assess(status([shard(0, [replica(1, "leader"), started(uptime_s)])])).details;
  assert.deepEqual(details(120), ["Node 7 started 2 min ago.", "Version 0.2.0."]);
  assert.deepEqual(details(9000), ["Version 0.2.0."]);
});

test("memory stands beside its limit if every shard has one", () => {
  const limited = (id) => ({ ...shard(id), memory_max_bytes: 4096 });
  assert.equal(format.bytesOf(2048, memoryLimit(status([limited(0), limited(1)]))), "2 KiB\nof 8 KiB");
  assert.equal(format.bytesOf(2048, memoryLimit(status([limited(0), shard(1)]))), "2 KiB");
});

test("totals add up shards and take the slowest node's latency", () => {
  assert.deepEqual(totals(status([shard(0), shard(1)])),
    { commands_per_second: 10, p99_us: 80, keys: 20, memory_bytes: 2048, clients: 12 });
});

test("axes end at round values", () => {
  assert.deepEqual([0, 0.7, 15600, 1000, 9.5].map((value) => ceiling(value, 10)), [1, 0.8, 20000, 1000, 10]);
  assert.deepEqual([1, 1100, 2 ** 20].map((value) => ceiling(value, 2)), [1, 1536, 2 ** 20]);
});

test("times on an axis are round in local time", () => {
  const hour = 3_600_000;
  const { ticks, step_ms } = timeTicks(10 * hour + 1, 34 * hour, 5, 2 * hour);
  assert.equal(step_ms, 6 * hour);
  assert.deepEqual(ticks.map((at) => at / hour), [16, 22, 28, 34]);
});

test("history fills only the gaps of the page's own samples", () => {
  const at = (at_ms) => ({ at_ms });
  const filled = fillGaps([at(100), at(102), at(150)], [at(80), at(90), at(101), at(120), at(148)], 5);
  assert.deepEqual(filled.map(({ at_ms }) => at_ms), [80, 90, 100, 102, 120, 150]);
});

test("history becomes samples with times", () => {
  const [first, second] = samples({
    from_ms: 1000, step_ms: 10,
    commands_per_second: [1, null], p99_us: [2, null], memory_bytes: [3, null], clients: [4, null],
  });
  assert.deepEqual(first, { at_ms: 1000, commands_per_second: 1, p99_us: 2, memory_bytes: 3, clients: 4 });
  assert.deepEqual([second.at_ms, second.clients], [1010, null]);
});

test("a cell of the ring belongs to the shard with most of its slots", () => {
  const owner = owners([{ id: 0, ranges: [[0, 69]] }, { id: 7, ranges: [[70, 191]] }], 4, 64);
  assert.deepEqual(owner, [0, 7, 7, null]);
  assert.deepEqual(runs(owner).map(({ shard: id, cells }) => [id, cells]), [[0, 1], [7, 2], [null, 1]]);
});

test("labels on the ring do not overlap", () => {
  const many = runs(Array.from({ length: 256 }, (_, cell) => Math.floor(cell / 2)));
  const places = labels(many, 256).map(({ middle }) => middle);
  assert.equal(places.length, 43);
  assert.ok(places.every((place, index) => !index || place - places[index - 1] >= 6));
});

test("keys move a slider within its values", () => {
  const after = (key, index) => indexAfter(key, index, 5);
  assert.deepEqual([after("ArrowLeft", 0), after("ArrowRight", 0), after("End", 0), after("Tab", 0)],
    [0, 1, 4, undefined]);
});

test("pauses grow with failures up to a limit", () => {
  assert.deepEqual([0, 1, 2, 9].map((failures) => pauseAfter(failures, 2000, 1)), [2000, 4000, 8000, 30000]);
  assert.equal(pauseAfter(9, 2000, 0), 15000);
});

test("one copy out of three is not well", () => {
  const one = status([shard(0, [replica(1, "leader")])]);
  one.cluster.wanted_replicas = 3;
  one.machines = [{ address: "kv-1:6379", state: "up" }, { address: "kv-2:6379", state: "down" }];
  const { level, headline, details } = assess(one);
  assert.deepEqual([level, headline], ["warning", "Machine kv-2:6379 is down."]);
  assert.match(details[0], /^Shard 0 has only 1 of 3 replicas/);
});

test("a certificate that expires is a warning", () => {
  const soon = { ...replica(1, "leader"), certificate_warning: "expires in 3 days: replace it" };
  const { level, headline } = assess(status([shard(0, [soon, replica(2)])]));
  assert.deepEqual([level, headline], ["warning", "The certificate of node 1 expires in 3 days: replace it."]);
});

test("a degraded machine and a bypassed link are warnings", () => {
  const health = {
    processes: [{ name: "kv-2:6379", state: "degraded", reason: "a slow disk" }],
    links: [{ from: "a", to: "b", state: "unreachable", reason: "no answer", relay: "c" }],
  };
  const { level, headline, details } = assess(status([shard(0, [replica(1, "leader"), replica(2)])], { health }));
  assert.deepEqual([level, headline], ["warning", "The process of kv-2:6379 is degraded by a slow disk."]);
  assert.equal(details[0], "The link from a to b is unreachable: c relays it.");
});
