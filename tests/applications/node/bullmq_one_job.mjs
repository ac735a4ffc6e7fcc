// BullMQ: `node bullmq_one_job.mjs PORT`. Adds one job, and reports the error.

import { Queue } from "bullmq";
import { attempt, report } from "./job.mjs";

const queue = new Queue("sums", { connection: { port: Number(process.argv[2]) } });
await attempt(() => queue.add("sum", {}));
report({});
