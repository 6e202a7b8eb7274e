// A lock with an expiry. An acknowledged SET survives a failover, so one cluster is enough: no Redlock is needed.
//
// A holder that is paused can still outlive its lock. So each holder also gets a fencing token, a number that only
// grows. The resource that the lock protects should refuse tokens below the highest that it has seen.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { setTimeout: sleep } = require("node:timers/promises");
const { Redis } = require("ioredis");

const redis = new Redis(process.env.REDIS_URL ?? "redis://127.0.0.1:7001");
const LOCK = "example:{report}:lock";
const FENCE = "example:{report}:fence";
const EXPIRY_MS = 10_000;
const RETRY_MS = 10;

// Returns the fencing token, or nil if another owner has the lock. It also succeeds for the current owner, so a
// resent request does not wait for its own lock.
const ACQUIRE = `
  local owner = redis.call("GET", KEYS[1])
  if owner and owner ~= ARGV[1] then return nil end
  redis.call("SET", KEYS[1], ARGV[1], "PX", ARGV[2])
  return redis.call("INCR", KEYS[2])`;

/**
 * Waits for the lock, runs the action, and releases the lock.
 * @param {(token: number) => Promise<void>} action
 */
async function withLock(action) {
  const owner = randomUUID();
  let token;
  while ((token = await redis.eval(ACQUIRE, 2, LOCK, FENCE, owner, EXPIRY_MS)) === null) {
    await sleep(RETRY_MS);
  }
  try {
    await action(Number(token));
  } finally {
    // Deletes the lock only if it has not expired and passed to another owner.
    await redis.call("DELEX", LOCK, "IFEQ", owner);
  }
}

async function main() {
  let holders = 0;
  let highest = 0;
  /** @param {string} name */
  const worker = (name) =>
    withLock(async (token) => {
      assert.equal(++holders, 1, "two workers hold the lock");
      assert.ok(token > highest, "the token is stale");
      highest = token;
      console.log(`${name} holds the lock with token ${token}`);
      await sleep(20); // The work.
      holders--;
    });
  await Promise.all(["first", "second", "third"].map(worker));
}

main().finally(() => redis.disconnect());
