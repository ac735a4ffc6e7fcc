// One call of a queue library: `node backlogs.mjs PORT LIBRARY CALL COUNT`. It fails if the library reports an error.

import { once } from "node:events";

const [port, name, call, count] = process.argv.slice(2);
const library = await import(name);
const connection = { host: "127.0.0.1", port: Number(port) };

const job = (id) => ({ name: "work", queueName: "q", data: { id }, opts: { jobId: id } });
const jobs = Array.from({ length: Number(count) }, (_, number) => job(`job${number}`));
const queue = () => (name === "bull" ? new library.default("q", { redis: connection }) : new library.Queue("q", { connection }));

const calls = {
  addBulk: () => queue().addBulk(jobs),
  flow: () => new library.FlowProducer({ connection }).add({ ...job("parent"), queueName: "parents", children: jobs }),
  drain: () => queue().drain(),
  async completeOne() {
    const worker = new library.Worker("q", async () => 1, { connection, removeOnComplete: { count: Number(count) } });
    await once(worker, "completed");
    await worker.close();
  },
};

await calls[call]();
process.exit();
