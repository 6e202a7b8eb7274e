// The table of shards. Each can be opened to show its replicas.
// @ts-check
/** @import { Replica, Shard } from "./contract" */

import { byId, html, repeat, setColour, setText } from "./elements.js";
import { bytesOf, count, duration, latency, list } from "./format.js";
import { level, slowest, sum } from "./summary.js";

/** Clusters up to this size start with all replicas shown, if the window has room for them. */
const OPEN_SHARDS_MAX = 4;
const OPEN_WIDTH_MIN = 860;

/**
 * The columns with numbers. Those without `ofReplica` belong to the shard's data as a whole.
 * @type {{
 *   title: string, format: (value: number | null | undefined, shard?: Shard) => string,
 *   ofShard: (shard: Shard) => number | null, ofReplica?: (replica: Replica) => number | undefined,
 * }[]}
 */
const COLUMNS = [
  {
    title: "Cmds/s",
    format: count,
    ofShard: (shard) => shard.commands_per_second,
    ofReplica: (replica) => replica.commands_per_second,
  },
  {
    title: "p99",
    format: latency,
    ofShard: (shard) => slowest(shard.replicas),
    ofReplica: (replica) => replica.p99_us,
  },
  {
    title: "Lag",
    format: count,
    ofShard: (shard) => Math.max(0, ...shard.replicas.map((replica) => replica.lag_entries ?? 0)),
    ofReplica: (replica) => replica.lag_entries,
  },
  {
    title: "Clients",
    format: count,
    ofShard: (shard) => sum(shard.replicas, (replica) => replica.clients ?? 0),
    ofReplica: (replica) => replica.clients,
  },
  { title: "Keys", format: count, ofShard: (shard) => shard.keys },
  {
    title: "Memory",
    format: (value, shard) => bytesOf(value, shard?.memory_max_bytes),
    ofShard: (shard) => shard.memory_bytes,
  },
];
const TITLES = ["State", ...COLUMNS.map(({ title }) => title), "Version"];

export class ShardTable {
  #table = byId("shards", HTMLTableElement);
  /** @type {Map<number, HTMLTableSectionElement>} */
  #rows = new Map();
  /** @type {Shard[]} */
  #shards = [];
  #onPoint;
  #onChoose;

  /**
   * @param {(shard: number | null) => void} onPoint the pointer or the focus is at a shard, or left
   * @param {(shard: number | null) => void} onChoose a shard was opened, or closed
   */
  constructor(onPoint, onChoose) {
    this.#onPoint = onPoint;
    this.#onChoose = onChoose;
    const head = byId("shards-head", HTMLTableRowElement);
    head.append(
      this.#heading("Shard", (shard) => -shard.id),
      this.#heading("State", (shard) => ["ok", "warning", "critical"].indexOf(level(shard))),
      ...COLUMNS.map(({ title, ofShard }) => this.#heading(title, (shard) => ofShard(shard) ?? 0)),
      html("th", "", "Version"),
    );
  }

  /** @param {Shard[]} shards */
  show(shards) {
    this.#shards = shards;
    for (const [id, row] of this.#rows) {
      if (shards.some((shard) => shard.id === id)) continue;
      row.remove();
      this.#rows.delete(id);
    }
    const isOpen = shards.length <= OPEN_SHARDS_MAX && innerWidth >= OPEN_WIDTH_MIN;
    for (const shard of shards) {
      const rows = this.#rows.get(shard.id) ?? this.#addRows(shard.id, isOpen);
      showShard(rows, shard);
    }
  }

  /** @param {number | null} highlighted */
  highlight(highlighted) {
    for (const [id, rows] of this.#rows) rows.classList.toggle("highlighted", id === highlighted);
  }

  /**
   * Opens a shard and moves it into view.
   * @param {number} id
   */
  reveal(id) {
    const rows = this.#rows.get(id);
    if (!rows) return;
    setOpen(rows, true);
    // Only the table scrolls: the viewer may still look at the ring above it.
    this.#table.parentElement?.scrollTo({ top: rows.offsetTop - rows.offsetHeight });
  }

  /** @param {number} id @param {boolean} isOpen */
  #addRows(id, isOpen) {
    const button = html("button", "shard-name", html("span", "swatch"), String(id));
    button.type = "button";
    button.setAttribute("aria-label", `Shard ${id}: replicas`);
    setColour(button, id);
    const name = html("th", "", button);
    name.scope = "row";
    const rows = html("tbody", "", html("tr", "shard", name, ...cells()));
    setOpen(rows, isOpen);
    rows.addEventListener("pointerenter", () => this.#onPoint(id));
    rows.addEventListener("pointerleave", () => this.#onPoint(null));
    rows.addEventListener("focusin", () => this.#onPoint(id));
    rows.addEventListener("focusout", () => this.#onPoint(null));
    button.addEventListener("click", () => {
      const willOpen = !rows.classList.contains("open");
      setOpen(rows, willOpen);
      this.#onChoose(willOpen ? id : null);
    });
    this.#rows.set(id, rows);
    this.#table.append(rows);
    return rows;
  }

  /**
   * A column's heading, which sorts the shards once: rows that move by themselves cannot be read.
   * @param {string} title
   * @param {(shard: Shard) => number} order
   */
  #heading(title, order) {
    const button = html("button", "", title);
    button.type = "button";
    const heading = html("th", "", button);
    heading.scope = "col";
    button.addEventListener("click", () => {
      const isRepeated = heading.getAttribute("aria-sort") === "descending";
      for (const other of heading.parentElement?.children ?? []) other.removeAttribute("aria-sort");
      heading.setAttribute("aria-sort", isRepeated ? "ascending" : "descending");
      const sorted = this.#shards.toSorted((a, b) => order(b) - order(a) || a.id - b.id);
      if (isRepeated) sorted.reverse();
      this.#table.append(...sorted.flatMap((shard) => this.#rows.get(shard.id) ?? []));
    });
    return heading;
  }
}

/** @param {HTMLElement} rows @param {boolean} isOpen */
function setOpen(rows, isOpen) {
  rows.classList.toggle("open", isOpen);
  rows.querySelector("button")?.setAttribute("aria-expanded", String(isOpen));
}

function cells() {
  return TITLES.map((title) => {
    const cell = html("td");
    cell.dataset.title = title;
    return cell;
  });
}

/** @param {HTMLTableSectionElement} rows @param {Shard} shard */
function showShard(rows, shard) {
  rows.dataset.level = level(shard);
  const name = () => html("th", "", html("span"), html("bdi", "address"));
  repeat(rows, [null, ...shard.replicas], () => html("tr", "replica", name(), ...cells()), (row, replica) => {
    if (replica) showReplica(row, replica);
    else showCells(row, [state(shard), ...COLUMNS.map(({ format, ofShard }) => format(ofShard(shard), shard)), ""]);
  });
}

/** @param {Element} row @param {Replica} replica */
function showReplica(row, replica) {
  const { node, address, role, health, version, uptime_s } = replica;
  const values = COLUMNS.map(({ format, ofReplica }) => (ofReplica ? format(ofReplica(replica)) : ""));
  const isSilent = role === "unreachable";
  showCells(row, [health === "ok" || isSilent ? role : health, ...values, version ?? ""]);
  row.children[1].setAttribute("title", health);
  row.setAttribute("data-level", health === "ok" ? "ok" : "warning");
  const name = row.children[0];
  name.setAttribute("title", `${address}${uptime_s === undefined ? "" : `, up for ${duration(uptime_s)}`}`);
  setText(name.children[0], `node ${node}`);
  setText(name.children[1], address);
}

/** @param {Element} row @param {string[]} texts */
function showCells(row, texts) {
  texts.forEach((text, index) => setText(row.children[index + 1], text));
  // This column is the only one that may be too narrow.
  row.children[1].setAttribute("title", texts[0]);
}

/**
 * What is wrong with a shard, or who leads it.
 * @param {Shard} shard
 */
function state({ leader, replicas }) {
  if (leader === null) return "no leader";
  const gone = replicas.filter(({ role }) => role === "unreachable").map(({ node }) => node);
  if (gone.length) return `node ${list(gone)} unreachable`;
  return replicas.find(({ health }) => health !== "ok")?.health ?? `node ${leader} leads`;
}
