// The dashboard of a cluster: asks the node for its status, and hands it to the parts of the page.
// @ts-check
/** @import { Status } from "./contract" */

import { showBars } from "./bars.js";
import { byId, setText } from "./elements.js";
import { bytes, count, latency, percent, plural } from "./format.js";
import { showHealth } from "./health.js";
import { KeyLists } from "./keys.js";
import { showMachines } from "./machines.js";
import { Overview } from "./overview.js";
import { ask, poll } from "./poll.js";
import { Ring } from "./ring.js";
import { ShardTable } from "./shards.js";
import { Traffic } from "./traffic.js";

const PAUSE_MS = 2_000;

/**
 * The shard that the viewer chose. One that is pointed at takes its place for that time.
 * @type {number | null}
 */
let chosen = null;

const overview = new Overview();
const ring = new Ring(highlight, (shard) => {
  choose(chosen === shard ? null : shard);
  if (chosen !== null) table.reveal(chosen);
});
const table = new ShardTable(highlight, choose);
const traffic = new Traffic();
const keys = new KeyLists();

poll(async () => {
  let status;
  try {
    status = await ask("status.json");
  } catch (error) {
    overview.fail(error);
    return false;
  }
  show(status);
  return true;
}, PAUSE_MS);

/** @param {Status} status */
function show(status) {
  overview.show(status);
  ring.show(status);
  table.show(status.shards);
  showMachines(status.machines);
  showHealth(status);
  traffic.add(status);
  showTransactions(status);
  showTypes(status);
  keys.showNumbers(status);
}

/** @param {Status} status */
function showTransactions({ shards, transactions }) {
  byId("transactions").hidden = shards.length < 2;
  setText(byId("transactions-rate"), count(transactions.per_second));
  setText(byId("transactions-share"), percent(transactions.share));
  setText(byId("transactions-p99"), latency(transactions.p99_us));
  setText(byId("lock-waits"), count(transactions.lock_waits_per_second));
  setText(byId("lock-wait-p99"), latency(transactions.lock_wait_p99_us));
}

/** @param {Status} status */
function showTypes({ types }) {
  const sorted = types.toSorted((a, b) => b.bytes - a.bytes);
  showBars(byId("types"), sorted.map(({ type, keys: number, bytes: size }) => ({
    name: type, value: bytes(size), size, about: plural(number, "key"),
  })));
}

/** @param {number | null} pointed */
function highlight(pointed) {
  const shard = pointed ?? chosen;
  ring.highlight(shard);
  table.highlight(shard);
}

/** @param {number | null} shard */
function choose(shard) {
  chosen = shard;
  highlight(shard);
}
