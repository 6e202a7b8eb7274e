// What the programs for BullMQ, Bull and Socket.IO have in common. See ../README.md.
// @ts-check

const { existsSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const PAUSE_MS = 600;
const POLL_MS = 50;
const TOGETHER = 4;
const BACKLOG = 16;

/** Whether jobs must not end yet, so that a backlog builds up. */
const isHeld = () => existsSync(process.env.HOLD_FILE ?? "");

async function waitWhileHeld() {
  while (isHeld()) await sleep(POLL_MS);
}

/**
 * Sends numbered jobs or messages until the program is killed, some of them together. Repeats none that fails.
 * @param {(number: number) => unknown} send
 */
async function sendSteadily(send) {
  let [number, wasHeld] = [0, false];
  for (;;) {
    const held = isHeld();
    const end = number + (held && !wasHeld ? BACKLOG : TOGETHER);
    wasHeld = held;
    for (; number < end; number++) {
      try {
        await send(number);
        console.log(`sent ${number}`);
      } catch (error) {
        console.log(`failed ${number}: ${error}`);
      }
    }
    await sleep(PAUSE_MS);
  }
}

module.exports = { sendSteadily, waitWhileHeld };
