// Two servers of Socket.IO, connected by the Redis adapter: messages that one emits reach the client of the
// other. See ../README.md.
// @ts-check

const { createAdapter } = require("@socket.io/redis-adapter");
const { createClient, SocketClosedUnexpectedlyError } = require("redis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");

const { sendSteadily } = require("./jobs");

// The adapter does not wait for its PUBLISH, which fails if the connection breaks meanwhile, with any server.
process.on("unhandledRejection", (error) => {
  if (!(error instanceof SocketClosedUnexpectedlyError || /ECONNRESET|EPIPE/.test(`${error}`))) throw error;
});

async function start() {
  const publisher = createClient({ url: process.env.REDIS_URL });
  const subscriber = publisher.duplicate();
  // They reconnect by themselves, but an error without a listener would end the program.
  for (const client of [publisher, subscriber]) client.on("error", (error) => console.log(`${error}`));
  await Promise.all([publisher.connect(), subscriber.connect()]);
  const server = new Server({ adapter: createAdapter(publisher, subscriber) });
  return server.listen(0);
}

async function main() {
  const [sender, receiver] = [await start(), await start()];
  const address = /** @type {import("node:net").AddressInfo} */ (receiver.httpServer.address());
  const client = io(`http://127.0.0.1:${address.port}`);
  client.on("message", (number) => console.log(`done ${number}`));
  await new Promise((resolve) => client.on("connect", () => resolve(undefined)));
  sendSteadily((number) => sender.emit("message", number));
}

main();
