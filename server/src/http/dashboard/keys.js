// Hot keys, big keys, indexes, slow commands and keys across shards: numbers for everyone, names after a login.
// @ts-check
/** @import { Keys, Status } from "./contract" */

import { showBars } from "./bars.js";
import { byId, html, repeat, setText } from "./elements.js";
import { bytes, count, latency, percent, time, visible } from "./format.js";
import { ask, poll, Refusal } from "./poll.js";

const PAUSE_MS = 5_000;

export class KeyLists {
  #hot = byId("hot");
  #big = byId("big");
  #indexes = byId("indexes");
  #slow = byId("slow");
  #spread = byId("spread");
  #form = byId("login", HTMLFormElement);
  #message = byId("login-message");
  #logout = byId("logout", HTMLButtonElement);
  /**
   * The `Authorization` header. It is stored nowhere else, so that a reload forgets it.
   * @type {string | null}
   */
  #credentials = null;
  /** Whether to ask for names: not after a refusal, until the next login. */
  #isAsking = true;
  #hasNames = false;

  constructor() {
    const refresh = poll(() => this.#ask(), PAUSE_MS);
    this.#form.addEventListener("submit", (event) => {
      event.preventDefault();
      const password = byId("password", HTMLInputElement);
      this.#credentials = basic(byId("user", HTMLInputElement).value, password.value);
      password.value = "";
      this.#isAsking = true;
      setText(this.#message, "Logging in…");
      refresh();
    });
    this.#logout.addEventListener("click", () => this.#hide("You are logged out."));
  }

  /**
   * Shows the numbers, unless the names are there.
   * @param {Status} status
   */
  showNumbers({ hot_keys: { shares }, big_keys }) {
    if (this.#hasNames) return;
    showBars(this.#hot, shares.map((size) => ({ name: null, value: percent(size), size })));
    showBars(this.#big, big_keys.bytes.map((size) => ({ name: null, value: bytes(size), size })));
  }

  async #ask() {
    if (!this.#isAsking) return true;
    const credentials = this.#credentials;
    try {
      const keys = await ask("keys.json", credentials ? { Authorization: credentials } : {});
      // The viewer may have logged out, or in as someone else.
      if (credentials === this.#credentials) this.#showNames(keys);
      return true;
    } catch (error) {
      if (credentials !== this.#credentials) return true;
      if (error instanceof Refusal && error.status === 401) {
        this.#hide(`Names are hidden: ${error.message}.`);
        return true;
      }
      setText(this.#message, "The node does not answer.");
      return false;
    }
  }

  /** @param {Keys} keys */
  #showNames({ hot, big, indexes, slow, spread, locked }) {
    this.#hasNames = true;
    this.#form.hidden = true;
    this.#logout.hidden = this.#credentials === null;
    setText(this.#message, "");
    showBars(this.#hot, hot.map(({ key, db, shard, share, commands_per_second }) => ({
      name: visible(key), shard, value: percent(share), size: share,
      about: about(shard, db, `${count(commands_per_second)}/s`),
    })));
    showBars(this.#big, big.map(({ key, db, shard, type, bytes: size }) => ({
      name: visible(key), shard, value: bytes(size), size, about: about(shard, db, type),
    })));
    showBars(this.#indexes, indexes.map((index) => ({
      name: visible(index.name), value: bytes(index.bytes), size: index.bytes, about: aboutIndex(index),
    })));
    byId("indexes-section").hidden = indexes.length === 0;
    showBars(this.#slow, slow.map(({ at_ms, us, node, command }) => ({
      name: command.map(visible).join(" "), value: latency(us), size: us,
      about: `${time(at_ms, "both")}, node ${node}`,
    })));
    showBars(this.#spread, spread.map(({ prefix, share, per_second }) => ({
      name: `${visible(prefix)}*`, value: percent(share), size: share, about: `${count(per_second)}/s`,
    })));
    byId("spread-section").hidden = spread.length === 0;
    showLocked(locked);
  }

  /**
   * Removes the credentials, and everything that they showed.
   * @param {string} why
   */
  #hide(why) {
    this.#credentials = null;
    this.#isAsking = false;
    this.#hasNames = false;
    this.#form.hidden = false;
    this.#logout.hidden = true;
    setText(this.#message, why);
    for (const list of [this.#hot, this.#big, this.#indexes, this.#slow, this.#spread]) showBars(list, []);
    byId("indexes-section").hidden = true;
    byId("spread-section").hidden = true;
    showLocked([]);
  }
}

/** @param {Keys["locked"]} locked */
function showLocked(locked) {
  const lines = locked.filter(({ keys }) => keys.length).map(({ shard, home, keys, key_count }) => {
    const more = key_count > keys.length ? ` and ${count(key_count - keys.length)} more` : "";
    return `Locked in shard ${shard}, waiting for shard ${home}: ${keys.map(visible).join(" ")}${more}`;
  });
  repeat(byId("locked"), lines, () => html("li"), setText);
}

/** @param {Keys["indexes"][number]} index */
function aboutIndex({ db, documents, failures, unlinked_vectors, is_building }) {
  return [
    db && `database ${db}`,
    `${count(documents)} keys${is_building ? " so far" : ""}`,
    failures && `${count(failures)} left out`,
    unlinked_vectors && `${count(unlinked_vectors)} vectors to link`,
  ].filter(Boolean).join(", ");
}

/** @param {number} shard @param {number} db @param {string} text */
function about(shard, db, text) {
  return `shard ${shard}, ${db ? `database ${db}, ` : ""}${text}`;
}

/**
 * HTTP Basic authentication, in UTF-8 as the store's users are.
 * @param {string} user
 * @param {string} password
 */
function basic(user, password) {
  const utf8 = new TextEncoder().encode(`${user}:${password}`);
  return `Basic ${btoa(String.fromCharCode(...utf8))}`;
}
