// A job queue that loses no job. A worker moves each job to a list of its own, and deletes it there only when the
// work is done. So a job can run twice, after a crash, but it always runs.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { Redis } = require("ioredis");

const redis = new Redis(process.env.REDIS_URL ?? "redis://127.0.0.1:7001");
// The hash tag keeps both lists in one slot, as a cluster with several shards requires.
const WAITING = "example:{jobs}:waiting";
const WORKING = "example:{jobs}:worker-1";

/**
 * Adds a job. With ONCE it is added once, even if ioredis resends the command after a lost connection.
 * @param {string} job
 */
async function enqueue(job) {
  await redis.call("ONCE", WAITING, `${Date.now()}-${randomUUID()}`, "RPUSH", WAITING, job);
}

/**
 * Returns this worker's unfinished job, or else waits for a new one.
 * @returns {Promise<string | null>} null if the queue stays empty
 */
async function take() {
  return (await redis.lindex(WORKING, 0)) ?? redis.blmove(WAITING, WORKING, "LEFT", "RIGHT", 0.2);
}

/**
 * Runs jobs until the queue is empty.
 * @param {(job: string) => void} run
 */
async function work(run) {
  for (let job = await take(); job !== null; job = await take()) {
    run(job);
    await redis.lrem(WORKING, 1, job);
  }
}

async function main() {
  await redis.del(WAITING, WORKING);
  const jobs = ["resize", "email", "invoice"];
  for (const job of jobs) await enqueue(job);

  console.log(`the worker takes "${await take()}", crashes, and starts again`);

  /** @type {string[]} */
  const done = [];
  await work((job) => {
    console.log(`done: ${job}`);
    done.push(job);
  });
  assert.deepEqual(done, jobs);
}

main().finally(() => redis.disconnect());
