// Three servers of Socket.IO ask each other. The adapter counts the subscribers of a channel to know how many will
// answer. See ../README.md.
// @ts-check

const { deepStrictEqual } = require("node:assert");
const { once } = require("node:events");

const { createAdapter } = require("@socket.io/redis-adapter");
const { Redis } = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

const NAMES = ["a", "b", "c"];
const ANSWER_LIMIT_MS = 30_000;

/**
 * Starts a server with one client, both of which answer with this name.
 * @param {string} name
 */
async function start(name) {
  const publisher = new Redis(process.env.REDIS_URL ?? "");
  const subscriber = publisher.duplicate();
  const adapter = createAdapter(publisher, subscriber, { requestsTimeout: ANSWER_LIMIT_MS });
  const server = new Server({ adapter }).listen(0);
  // It follows the adapter's subscriptions.
  await subscriber.ping();
  server.on("who", (answer) => answer(name));
  const address = /** @type {import("node:net").AddressInfo} */ (server.httpServer.address());
  io(`http://127.0.0.1:${address.port}`).on("who", (answer) => answer(name));
  const [socket] = await once(server, "connection");
  socket.data.name = name;
  return server;
}

async function main() {
  const servers = [];
  for (const name of NAMES) servers.push(await start(name));
  for (const [number, server] of servers.entries()) {
    deepStrictEqual((await server.fetchSockets()).map((socket) => socket.data.name).sort(), NAMES);
    deepStrictEqual((await server.timeout(ANSWER_LIMIT_MS).emitWithAck("who")).sort(), NAMES);
    deepStrictEqual((await server.serverSideEmitWithAck("who")).sort(), NAMES.filter((_, other) => other !== number));
  }
  console.log("passed");
  process.exit(0);
}

main();
