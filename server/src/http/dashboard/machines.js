// The table of machines.
// @ts-check
/** @import { Machine } from "./contract" */

import { byId, html, repeat, setText } from "./elements.js";
import { list } from "./format.js";

/** @type {((machine: Machine) => string)[]} */
const COLUMNS = [
  ({ address }) => address,
  ({ state }) => state,
  ({ name }) => name,
  ({ zone }) => zone || "–",
  ({ shards }) => list(shards) || "none: a spare",
  ({ leads }) => list(leads) || "–",
];

/** @param {Machine[]} machines */
export function showMachines(machines) {
  byId("machines").hidden = !machines.length;
  const makeRow = () => html("tr", "", ...COLUMNS.map(() => html("td", "")));
  repeat(byId("machine-rows"), machines, makeRow, (row, machine) => {
    row.dataset.level = machine.state === "down" ? "warning" : "ok";
    COLUMNS.forEach((text, index) => setText(row.cells[index], text(machine)));
  });
}
