// Cluster clients that count in many slots while these move: `node moves.mjs PORT`, until their input ends.
//
// Each reply must be the next number, and any error ends the program. It prints a line after each round.

import assert from "node:assert/strict";
import { Cluster } from "ioredis";
import { createCluster } from "redis";

const port = Number(process.argv[2]);
const ioredis = new Cluster([{ host: "127.0.0.1", port }]);
const nodeRedis = await createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] }).connect();
process.stdin.on("end", () => process.exit()).resume();

async function count(slot, round) {
  assert.equal(await ioredis.incr(`ioredis:${slot}`), round);
  assert.equal(await nodeRedis.incr(`node-redis:${slot}`), round);
  const key = `transaction:${slot}`;
  assert.deepEqual(await ioredis.multi().incr(key).get(key).exec(), [[null, round], [null, String(round)]]);
}

for (let round = 1; ; round++) {
  await Promise.all(Array.from({ length: 20 }, (_, slot) => count(slot, round)));
  console.log(round);
}
