// `node bullmq.mjs PORT,... DATABASE PREFIX IN_FLIGHT WARMUP_SECONDS SECONDS`: one queue and its workers in BullMQ. Each
// completed job is replaced by a new one. Prints one line after the warm-up, and then the fields of a LoadResult.

import assert from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const [portList, database, prefix, ...numbers] = process.argv.slice(2);
const ports = portList.split(",").map(Number);
const [inFlight, warmupSeconds, seconds] = numbers.map(Number);
const PATIENCE_SECONDS = 60;
// A single worker fetches its jobs one after the other, which would measure only the latency of a write.
const WORKERS = 10;
const text = "x".repeat(200);

function fail(error) {
  console.error(error.message);
  process.exit(1);
}

function optionsOf(client) {
  const port = ports[client % ports.length];
  return { prefix, connection: { host: "127.0.0.1", port, db: Number(database), maxRetriesPerRequest: null } };
}

const queue = new Queue("jobs", { ...optionsOf(0), defaultJobOptions: { removeOnComplete: true } });
const onCompleted = new Map();
for (let count = 0; count < WORKERS; count++) {
  const options = { ...optionsOf(count + 1), concurrency: inFlight / WORKERS };
  const worker = new Worker("jobs", async ({ data }) => data.number, options);
  worker.on("completed", (job, number) => onCompleted.get(number)());
  worker.on("error", fail);
}
queue.on("error", fail);
process.on("uncaughtException", fail);
setTimeout(fail, 1000 * (warmupSeconds + seconds + PATIENCE_SECONDS), new Error("a job was not completed"));

let started = 0;
let done = 0;
let isOver = false;

async function runJob() {
  const number = started++;
  const completed = new Promise((resolve) => onCompleted.set(number, resolve));
  await queue.add("echo", { number, text });
  await completed;
  onCompleted.delete(number);
  done++;
}

async function produce() {
  while (!isOver) await runJob();
}

await runJob(); // The server compiles the scripts.
const producers = Array.from({ length: inFlight }, produce);
await sleep(1000 * warmupSeconds);
console.log("warm");

const before = { done, cpu: process.cpuUsage(), ms: performance.now() };
await sleep(1000 * seconds);
const elapsed = (performance.now() - before.ms) / 1000;
const { user, system } = process.cpuUsage(before.cpu);
const ops = done - before.done;
const result = { ops, ops_per_second: ops / elapsed, cpu_seconds: (user + system) / 1e6, wall_seconds: elapsed };

isOver = true;
await Promise.all(producers);
result.total_ops = done - before.done;
const left = (await queue.count()) + (await queue.getActiveCount()) + (await queue.getFailedCount());
assert.equal(left, 0, "jobs are left in the queue");
console.log(JSON.stringify(result));
process.exit(0);
