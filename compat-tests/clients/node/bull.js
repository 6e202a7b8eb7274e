// A queue of Bull: this program sends its jobs, and runs them. See ../README.md.

const { setTimeout: sleep } = require("node:timers/promises");

const Queue = require("bull");

const { sendSteadily, waitWhileHeld } = require("./jobs");

const JOB_MS = 100;

const { REDIS_URL, KEY_TAG } = process.env;

const queue = new Queue("older-jobs", REDIS_URL, KEY_TAG ? { prefix: KEY_TAG } : {});
queue.on("error", (error) => console.log(`queue: ${error.message}`));
queue.process(async (job) => {
  await waitWhileHeld();
  await sleep(JOB_MS);
  console.log(`done ${job.data.number}`);
});
sendSteadily((number) => queue.add({ number }));
