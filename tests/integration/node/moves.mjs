// Cluster clients that count in many slots while these move: `node moves.mjs PORT`, until their input ends.
//
// Each reply must be the next number, and an unexpected error ends the program. It prints a line after each round.

import assert from "node:assert/strict";
import { Cluster } from "ioredis";
import { createCluster, DisconnectsClientError } from "redis";

const port = Number(process.argv[2]);
const ioredis = new Cluster([{ host: "127.0.0.1", port }], { retryDelayOnMoved: 100 }); // docs/guides/clients.md says why
const nodeRedis = await createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] }).connect();
process.stdin.on("end", () => process.exit()).resume();

const lostRounds = new Map();

// node-redis closes its connection to a shard that has lost its last slot, and fails the commands in flight. Their
// outcome is unknown, so the count begins anew in another key.
async function countWithNodeRedis(slot, round) {
  const lostRound = lostRounds.get(slot) ?? 0;
  try {
    assert.equal(await nodeRedis.incr(`node-redis:${slot}:${lostRound}`), round - lostRound);
  } catch (error) {
    if (!(error instanceof DisconnectsClientError)) throw error;
    lostRounds.set(slot, round);
  }
}

async function count(slot, round) {
  assert.equal(await ioredis.incr(`ioredis:${slot}`), round);
  await countWithNodeRedis(slot, round);
  const key = `transaction:${slot}`;
  assert.deepEqual(await ioredis.multi().incr(key).get(key).exec(), [[null, round], [null, String(round)]]);
}

for (let round = 1; ; round++) {
  await Promise.all(Array.from({ length: 20 }, (_, slot) => count(slot, round)));
  console.log(round);
}
