// BullMQ at the memory limit: `node bullmq_full.mjs PORT`. Adds jobs until -OOM, and then lets a worker finish them.

import { randomBytes } from "node:crypto";
import { Queue, Worker } from "bullmq";
import { note, report, until } from "./job.mjs";

const connection = { port: Number(process.argv[2]), maxRetriesPerRequest: null };
const queue = new Queue("large", { connection });

let added = 0;
try {
  for (;; added++) await queue.add("job", { text: randomBytes(10_000).toString("hex") }, { removeOnComplete: true });
} catch (error) {
  if (!error.message.includes("OOM")) throw error;
}

let finished = 0;
const worker = new Worker("large", async () => {}, { connection, concurrency: 5 });
worker.on("completed", () => finished++);
worker.on("error", note);
await until(async () => finished >= added);
report({ added, finished });
