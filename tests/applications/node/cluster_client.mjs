// ioredis as a cluster client: `node cluster_client.mjs PORT SCRIPT LIBRARY KEY...`. See test_cluster_clients.py.

import { Cluster } from "ioredis";
import { report } from "./job.mjs";

const [port, script, library, ...keys] = process.argv.slice(2);
const connect = () => new Cluster([{ host: "127.0.0.1", port: Number(port) }]);
const client = connect();
const onEach = (role, action) => Promise.all(client.nodes(role).map(action));
const sum = (numbers) => numbers.reduce((total, number) => total + number);

await client.ping();
const [sha] = await onEach("all", (node) => node.script("LOAD", script));
await onEach("master", (node) => node.function("LOAD", library));
const counts = [];
for (const key of keys) {
  await client.evalsha(sha, 1, key);
  counts.push(await client.fcall("bump", 1, key));
}
await onEach("master", (node) => node.function("DELETE", "shop"));
const pages = await onEach("master", (node) => node.scanStream().toArray());
const size = sum(await onEach("master", (node) => node.dbsize()));
await connect().subscribe("ioredis");
const subscribers = sum(await onEach("all", async (node) => (await node.pubsub("NUMSUB", "ioredis"))[1]));
await onEach("master", (node) => node.flushall());
const left = sum(await onEach("master", (node) => node.dbsize()));
report({ counts, scanned: pages.flat(2).sort(), size, subscribers, left });
