// What a cluster's status means: the sentence at the top of the page, and the totals below it. Pure.
// @ts-check
/** @import { Replica, Shard, Status } from "./contract" */

import { duration, list, plural } from "./format.js";

/** A node that started more recently is worth a sentence. */
const RECENT_S = 900;

/**
 * How bad it is: commands fail, someone should look, or nothing is wrong.
 * @typedef {"critical" | "warning" | "ok"} Level
 */

/**
 * The state in sentences, the most important one first.
 * @param {Status} status
 * @returns {{ level: Level, headline: string, details: string[] }}
 */
export function assess(status) {
  const down = status.shards.filter((shard) => shard.leader === null).map(({ id }) => id);
  const its = down.length === 1 ? "its" : "their";
  const leaderless = `${some("Shard", down, "has", "have")} no leader: ${its} keys are unavailable.`;
  const warnings = [
    ...locks(status, down), ...deadMachines(status), ...unreachable(status.shards), ...missing(status),
    ...complaints(status.shards), ...degraded(status), ...certificates(status.shards),
  ];
  const notes = [...lastStart(status.shards), versions(status.shards)];
  const [headline, ...details] = [...(down.length ? [leaderless] : []), ...warnings];
  if (headline === undefined) return { level: "ok", headline: healthy(status), details: notes };
  return { level: down.length ? "critical" : "warning", headline, details: [...details, ...notes] };
}

/** @param {Status} status */
export function totals({ shards }) {
  const replicas = shards.flatMap((shard) => shard.replicas);
  return {
    commands_per_second: sum(shards, (shard) => shard.commands_per_second),
    p99_us: slowest(replicas),
    keys: sum(shards, (shard) => shard.keys),
    memory_bytes: sum(shards, (shard) => shard.memory_bytes),
    clients: sum(replicas, (replica) => replica.clients ?? 0),
  };
}

/**
 * The sum of the shards' memory limits; null unless each has one.
 * @param {Status} status
 */
export function memoryLimit({ shards }) {
  return shards.every((shard) => shard.memory_max_bytes) ? sum(shards, (shard) => shard.memory_max_bytes ?? 0) : null;
}

/**
 * The highest 99th percentile of these replicas; null if none is known.
 * @param {Replica[]} replicas
 */
export function slowest(replicas) {
  const known = replicas.flatMap(({ p99_us }) => p99_us ?? []);
  return known.length ? Math.max(...known) : null;
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} value
 */
export function sum(items, value) {
  return items.reduce((total, item) => total + value(item), 0);
}

/**
 * How bad it is for one shard.
 * @param {Shard} shard
 * @returns {Level}
 */
export function level(shard) {
  if (shard.leader === null) return "critical";
  return shard.replicas.every((replica) => replica.health === "ok") ? "ok" : "warning";
}

/** @param {Status} status */
function healthy({ cluster, shards, machines }) {
  if (cluster.is_standalone) return "This node is healthy.";
  const { migration } = cluster;
  if (migration) return `All is well, and slots move to ${plural(migration.to_shards, "shard")}.`;
  const nodes = sum(shards, (shard) => shard.replicas.length);
  const hosts = machines.length ? plural(machines.length, "machine") : plural(nodes, "node");
  return `All is well: ${plural(shards.length, "shard")} on ${hosts}.`;
}

/** @param {Status} status */
function degraded({ health: { processes, links } }) {
  const sick = processes.filter(({ state }) => state === "degraded");
  const bypassed = links.filter(({ reason, relay }) => reason && relay);
  return [
    ...sick.map(({ name, reason }) => `The process of ${name} is degraded by ${reason}.`),
    ...bypassed.map(({ from, to, state, relay }) => `The link from ${from} to ${to} is ${state}: ${relay} relays it.`),
  ];
}

/** @param {Status} status */
function deadMachines({ machines }) {
  const dead = machines.filter(({ state }) => state === "down").map(({ address }) => address);
  if (!dead.length) return [];
  return [dead.length === 1 ? `Machine ${dead[0]} is down.` : `Machines ${list(dead)} are down.`];
}

/**
 * Which shards have fewer replicas than they are to have, as after a recovery.
 * @param {Status} status
 */
function missing({ cluster: { wanted_replicas }, shards }) {
  const short = shards.filter(({ replicas }) => replicas.length < (wanted_replicas ?? 0));
  if (!short.length) return [];
  const fewest = Math.min(...short.map(({ replicas }) => replicas.length));
  const which = some("Shard", short.map(({ id }) => id), "has", "have");
  return [`${which} only ${fewest} of ${wanted_replicas} replicas: start more machines if none is on its way.`];
}

/** @param {Shard[]} shards */
function certificates(shards) {
  const [first, ...others] = shards.flatMap(({ replicas }) => replicas.filter((one) => one.certificate_warning));
  if (!first) return [];
  const more = others.length ? [`The same holds for ${plural(others.length, "other node")}.`] : [];
  return [`The certificate of node ${first.node} ${first.certificate_warning}.`, ...more];
}

/**
 * What transactions across shards keep locked, and what frees it. A shard without a leader is reported as a whole.
 * @param {Status} status
 * @param {number[]} down the shards without a leader
 */
function locks({ in_doubt }, down) {
  const waiting = in_doubt.filter(({ shard }) => !down.includes(shard));
  const said = waiting.slice(0, 2).map(({ shard, home, age_ms, key_count, locks_all }) => {
    const locked = `${locks_all ? "all its keys" : plural(key_count, "key")} locked for ${duration(age_ms / 1_000)}`;
    const remedy = down.includes(home) ? "restart its nodes that are down" : "check the network if this lasts";
    return `Shard ${shard} has kept ${locked}, waiting for shard ${home}: ${remedy}.`;
  });
  const others = [...new Set(waiting.slice(2).map(({ shard }) => shard))];
  return others.length ? [...said, `${some("Shard", others, "has", "have")} more locked keys.`] : said;
}

/**
 * Which nodes are unreachable, and which shards would not survive another failure.
 * @param {Shard[]} shards
 */
function unreachable(shards) {
  const nodes = shards.flatMap(({ replicas }) => replicas.filter(({ role }) => role === "unreachable"));
  if (!nodes.length) return [];
  const weak = shards.filter((shard) => shard.leader !== null && losesQuorumNext(shard)).map(({ id }) => id);
  return [
    `${some("Node", nodes.map(({ node }) => node), "is", "are")} unreachable.`,
    ...(weak.length ? [`${some("Shard", weak, "stops", "stop")} if another replica fails.`] : []),
  ];
}

/** @param {Shard} shard */
function losesQuorumNext({ replicas }) {
  const reachable = replicas.filter(({ role }) => role !== "unreachable").length;
  return reachable < replicas.length && reachable <= Math.floor(replicas.length / 2) + 1;
}

/**
 * What is wrong with reachable nodes. A shard without a leader is reported as a whole.
 * @param {Shard[]} shards
 */
function complaints(shards) {
  const ill = shards
    .flatMap((shard) => (shard.leader === null ? [] : shard.replicas))
    .filter(({ role, health }) => role !== "unreachable" && health !== "ok");
  const said = ill.slice(0, 2).map(({ node, health }) => `Node ${node}: ${health}.`);
  const others = ill.slice(2).map(({ node }) => node);
  return others.length ? [...said, `${some("Node", others, "is", "are")} unhealthy too.`] : said;
}

/**
 * The last start of a node if it is recent; a single node always says when it started.
 * @param {Shard[]} shards
 */
function lastStart(shards) {
  const replicas = shards.flatMap((shard) => shard.replicas);
  const [last] = replicas.toSorted((a, b) => (a.uptime_s ?? Infinity) - (b.uptime_s ?? Infinity));
  if (last?.uptime_s === undefined || (replicas.length > 1 && last.uptime_s > RECENT_S)) return [];
  return [`Node ${last.node} started ${duration(last.uptime_s)} ago.`];
}

/** @param {Shard[]} shards */
function versions(shards) {
  const all = new Set(shards.flatMap(({ replicas }) => replicas.flatMap(({ version }) => version ?? [])));
  return `Version${all.size > 1 ? "s" : ""} ${list([...all].sort())}.`;
}

/**
 * "Node 4 is", "Nodes 4 and 7 are".
 * @param {string} noun
 * @param {number[]} ids
 * @param {string} one the verb for one
 * @param {string} more the verb for more
 */
function some(noun, ids, one, more) {
  const sorted = ids.toSorted((a, b) => a - b);
  return ids.length === 1 ? `${noun} ${ids[0]} ${one}` : `${noun}s ${list(sorted)} ${more}`;
}
