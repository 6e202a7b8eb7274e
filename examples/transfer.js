// Transfers between two accounts that never overdraw. WATCH makes EXEC fail if another client has changed the
// balance since it was read; the transfer then starts again.

const assert = require("node:assert/strict");
const { Redis } = require("ioredis");

const FROM = "example:{bank}:ada";
const TO = "example:{bank}:grace";

/**
 * Runs an action on a connection of its own, since WATCH belongs to a connection. The connection does not
 * reconnect, because ioredis would resend the transaction without its WATCH.
 * @template T
 * @param {(redis: Redis) => Promise<T>} action
 * @returns {Promise<T>}
 */
async function connected(action) {
  const redis = new Redis(process.env.REDIS_URL ?? "redis://127.0.0.1:7001", { retryStrategy: () => null });
  try {
    return await action(redis);
  } finally {
    redis.disconnect();
  }
}

/**
 * @param {Redis} redis
 * @param {number} amount
 * @returns {Promise<boolean>} whether the balance was enough
 */
async function transfer(redis, amount) {
  for (;;) {
    await redis.watch(FROM);
    if (Number(await redis.get(FROM)) < amount) {
      await redis.unwatch();
      return false;
    }
    const replies = await redis.multi().decrby(FROM, amount).incrby(TO, amount).exec();
    if (replies !== null) return true;
  }
}

async function main() {
  await connected((redis) => redis.mset(FROM, 100, TO, 0));
  const results = await Promise.all(Array.from({ length: 5 }, () => connected((redis) => transfer(redis, 30))));
  const balances = await connected((redis) => redis.mget(FROM, TO));
  console.log(`${results.filter(Boolean).length} of 5 transfers succeeded; balances: ${balances.join(" and ")}`);
  assert.deepEqual(balances, ["10", "90"]);
}

main();
