// The table of processes and links, with the verdicts of the failure detector.
// @ts-check
/** @import { Status } from "./contract" */

import { byId, html, repeat, setText } from "./elements.js";
import { latency } from "./format.js";

/** With more links than this, only those with a fault are listed. */
const HEALTHY_LINKS_MAX = 12;

/** @param {Status} status */
export function showHealth({ health: { processes, links } }) {
  byId("health").hidden = !links.length;
  const listed = links.filter(({ reason, relay }) => reason || relay || links.length <= HEALTHY_LINKS_MAX);
  const rows = [
    ...processes.map(({ name, state, reason, hold_s }) => [
      name, state, reason ?? "–", reason ? "gets no leaders" : hold_s ? `gets no leaders for ${hold_s} s` : "–",
    ]),
    ...listed.map(({ from, to, state, reason, round_trip_us, relay }) => [
      `${from} → ${to}`, state, reason ?? `a round trip takes ${latency(round_trip_us)}`,
      relay ? `relayed through ${relay}` : "–",
    ]),
  ];
  const makeRow = () => html("tr", "", ...rows[0].map(() => html("td", "")));
  repeat(byId("health-rows"), rows, makeRow, (row, cells) => {
    row.dataset.level = cells[1] === "healthy" ? "ok" : "warning";
    cells.forEach((text, index) => setText(row.cells[index], text));
  });
}
