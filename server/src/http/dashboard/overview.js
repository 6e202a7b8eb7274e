// The top of the page: whether everything is well, how old that is, and the most important numbers.
// @ts-check
/** @import { Status } from "./contract" */

import { showBars } from "./bars.js";
import { byId, html, repeat, setText } from "./elements.js";
import { bytes, count, duration, latency, ofLimit, percent, plural, time } from "./format.js";
import { Refusal } from "./poll.js";
import { assess, memoryLimit, sum, totals } from "./summary.js";

/** Two polls that took as long as they may. */
const OLD_AFTER_MS = 12_000;

/** Enough to tell clusters apart. */
const ID_LENGTH = 8;

export class Overview {
  #state = byId("state");
  #headline = byId("headline");
  #details = byId("details");
  #source = byId("source");
  #age = byId("age");
  /** @type {number | null} */
  #shown_ms = null;

  constructor() {
    setInterval(() => this.#showAge(), 1_000);
  }

  /** @param {Status} status */
  show(status) {
    const { level, headline, details } = assess(status);
    this.#shown_ms = performance.now();
    this.#say(level, headline, details);
    document.body.classList.remove("old");
    document.body.classList.toggle("standalone", status.cluster.is_standalone);
    const cluster = status.cluster.is_standalone ? "" : `Cluster ${status.cluster.id.slice(0, ID_LENGTH)}, `;
    setText(this.#source, `${cluster}node ${status.node}`);
    setText(this.#age, time(status.now_ms, "seconds"));
    const { commands_per_second, p99_us, keys, memory_bytes, clients } = totals(status);
    setText(byId("commands"), count(commands_per_second));
    setText(byId("p99"), latency(p99_us));
    setText(byId("keys"), count(keys));
    setText(byId("memory"), bytes(memory_bytes));
    setText(byId("memory-limit"), ofLimit(memoryLimit(status)));
    setText(byId("clients"), count(clients));
    showBars(byId("work"), work(status), 1);
  }

  /**
   * The node did not answer with a status.
   * @param {unknown} error
   */
  fail(error) {
    const isAnswer = error instanceof Refusal;
    const why = isAnswer ? `This node says “${error.message}”.` : "This node does not answer.";
    const shown = this.#shown_ms === null ? "There are no data yet." : "Below is what it last said.";
    this.#say("unknown", why, [shown]);
    this.#showAge();
  }

  /** @param {string} level @param {string} headline @param {string[]} details */
  #say(level, headline, details) {
    this.#state.dataset.level = level;
    setText(this.#headline, headline);
    repeat(this.#details, details, () => html("li"), setText);
    document.title = level === "ok" ? "Ringfort" : `${headline} – Ringfort`;
  }

  #showAge() {
    const age_ms = this.#shown_ms === null ? 0 : performance.now() - this.#shown_ms;
    const isOld = age_ms > OLD_AFTER_MS || this.#state.dataset.level === "unknown";
    document.body.classList.toggle("old", isOld);
    if (isOld && this.#shown_ms !== null) setText(this.#age, `${duration(age_ms / 1_000)} old`);
  }
}

/**
 * What runs: slots that move, and backups.
 * @param {Status} status
 * @returns {import("./bars.js").Row[]}
 */
function work({ cluster: { migration }, backups }) {
  const rows = [];
  if (migration) {
    const { to_shards, slots, slots_done, seconds_left } = migration;
    const part = slots ? slots_done / slots : 1;
    const left = seconds_left === null ? "" : `, ${duration(seconds_left)} left`;
    rows.push({
      name: `Slots move to ${plural(to_shards, "shard")}`,
      value: `${percent(part)}${left}`,
      size: part,
    });
  }
  if (backups.length) {
    const part = sum(backups, ({ keys_sent }) => keys_sent) / (sum(backups, ({ keys }) => keys) || 1);
    rows.push({ name: `Backup of ${plural(backups.length, "shard")}`, value: percent(part), size: part });
  }
  return rows;
}
