// For the benchmark: fills a queue of BullMQ with JOBS jobs, runs them, and prints the jobs a second.
// @ts-check

const { Queue, Worker } = require("bullmq");

/** As many as the benchmark's other loads have clients. */
const CONCURRENCY = 50;

const jobs = Number(process.env.JOBS);
const settings = { connection: { url: process.env.REDIS_URL }, prefix: "{bull}" };

async function main() {
  const queue = new Queue("jobs", settings);
  await queue.addBulk(Array(jobs).fill({ name: "mail", data: { text: "x".repeat(200) } }));
  let [started, done] = [0, 0];
  const worker = new Worker("jobs", async () => {}, { ...settings, concurrency: CONCURRENCY });
  await new Promise((resolve, reject) => {
    worker.once("active", () => (started = performance.now()));
    worker.on("completed", () => ++done === jobs && resolve(undefined));
    worker.on("error", reject);
  });
  const seconds = (performance.now() - started) / 1000;
  const completed = await queue.getCompletedCount();
  if (completed !== jobs) throw new Error(`${completed} of ${jobs} jobs are completed`);
  console.log(`${jobs / seconds}`);
  process.exit(0);
}

main();
