// A queue of BullMQ: this program sends its jobs, and runs them. See ../README.md.
// @ts-check

const { setTimeout: sleep } = require("node:timers/promises");

const { Queue, Worker } = require("bullmq");

const { sendSteadily, waitWhileHeld } = require("./jobs");

const JOB_MS = 100;

const { REDIS_URL, KEY_TAG } = process.env;
const settings = { connection: { url: REDIS_URL }, ...(KEY_TAG && { prefix: KEY_TAG }) };

/** @param {import("bullmq").Job<{ number: number }>} job */
const work = async (job) => {
  await waitWhileHeld();
  await sleep(JOB_MS);
  console.log(`done ${job.data.number}`);
};
const worker = new Worker("jobs", work, settings);
worker.on("error", (error) => console.log(`worker: ${error.message}`));

const queue = new Queue("jobs", settings);
queue.on("error", (error) => console.log(`queue: ${error.message}`));
sendSteadily((number) => queue.add("work", { number }));
