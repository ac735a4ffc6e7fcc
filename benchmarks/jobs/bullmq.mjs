// `node bullmq.mjs PORT IN_FLIGHT WARMUP_SECONDS SECONDS`: one queue and one worker of BullMQ. Each completed job is
// replaced by a new one. Prints one line after the warm-up, and then the fields of a LoadResult.

import assert from "node:assert";
import { Queue, Worker } from "bullmq";

const [port, inFlight, warmupSeconds, seconds] = process.argv.slice(2).map(Number);
const PATIENCE_SECONDS = 60;
const text = "x".repeat(200);

function fail(error) {
  console.error(error.message);
  process.exit(1);
}

const connection = { host: "127.0.0.1", port, maxRetriesPerRequest: null };
const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: true } });
const worker = new Worker("jobs", async ({ data }) => data.number, { connection, concurrency: inFlight });
const onCompleted = new Map();
worker.on("completed", (job, number) => onCompleted.get(number)());
worker.on("error", fail);
queue.on("error", fail);
process.on("uncaughtException", fail);
setTimeout(fail, 1000 * (warmupSeconds + seconds + PATIENCE_SECONDS), new Error("a job was not completed"));

let started = 0;

async function runJob() {
  const number = started++;
  const completed = new Promise((resolve) => onCompleted.set(number, resolve));
  await queue.add("echo", { number, text });
  await completed;
  onCompleted.delete(number);
}

async function runFor(duration) {
  const startedBefore = started;
  const cpuBefore = process.cpuUsage();
  const began = performance.now();
  const elapsed = () => (performance.now() - began) / 1000;
  async function produce() {
    while (elapsed() < duration) await runJob();
  }
  await Promise.all(Array.from({ length: inFlight }, produce));
  const ops = started - startedBefore;
  const { user, system } = process.cpuUsage(cpuBefore);
  return { ops, total_ops: ops, ops_per_second: ops / elapsed(), cpu_seconds: (user + system) / 1e6, wall_seconds: elapsed() };
}

await runJob(); // The server compiles the scripts.
await runFor(warmupSeconds);
console.log("warm");
const result = await runFor(seconds);
const left = (await queue.count()) + (await queue.getActiveCount()) + (await queue.getFailedCount());
assert.equal(left, 0, "jobs are left in the queue");
console.log(JSON.stringify(result));
process.exit(0);
