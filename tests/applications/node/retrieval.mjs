// What the jobs with JSON and search share. Import it first: it switches tracing off, and ends a job that connects to
// anything but its member.

import { Socket } from "node:net";
import { createClient } from "redis4";
import { steps, until } from "./job.mjs";

const HOST = "127.0.0.1";
const PORT = Number(process.argv[2]);
const TOPICS = ["tea", "rain", "chess", "trams", "bread", "owls"];

for (const name of Object.keys(process.env)) {
  if (/^LANG(CHAIN|SMITH)_/.test(name)) delete process.env[name];
}

const connect = Socket.prototype.connect;
Socket.prototype.connect = function (...parameters) {
  const [{ host, port }] = parameters.flat();
  if (host !== HOST || port !== PORT) {
    console.error(`a library has tried to connect to ${host}:${port}`);
    process.exit(1);
  }
  return connect.apply(this, parameters);
};

// These libraries depend on version 4 of node-redis.
export const client = createClient({ socket: { host: HOST, port: PORT } });
client.on("error", () => {});
await client.connect();

export const topicOf = (number) => TOPICS[number % TOPICS.length];
export const textOf = (number) => `note ${number} about ${topicOf(number)}`;

// One dimension for each topic, and one that grows with the number in the text.
function embed(text) {
  const number = Number(text.match(/\d+/) ?? 0);
  return [...TOPICS.map((topic) => Number(text.includes(topic))), 0.01 + number / 100];
}

export const DIMENSIONS = TOPICS.length + 1;
export const embeddings = {
  embedQuery: async (text) => embed(text),
  embedDocuments: async (texts) => texts.map(embed),
};

// Do all steps while the leader is killed, and return their numbers. Only a step with an error is repeated, so a lost
// write stays lost.
export async function writeAll(step) {
  const numbers = [];
  for await (const number of steps()) {
    await until(() => step(number).then(() => true));
    numbers.push(number);
  }
  return numbers;
}
