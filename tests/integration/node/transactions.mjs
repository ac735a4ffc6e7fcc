// ioredis at a member of tests/support/journals.py: `node transactions.mjs PORT`. It sends transactions until its input
// ends, and prints the reply to each.

import assert from "node:assert/strict";
import { Redis } from "ioredis";

const client = new Redis({ port: Number(process.argv[2]) });
let isOver = false;
process.stdin.on("end", () => (isOver = true)).resume();

await assert.rejects(client.multi().call("ADD", "lost").call("ADD").exec(), /EXECABORT/);
await assert.rejects(client.watch("key"), /a command of your own/);
assert.equal(await client.multi().call("ADD", "unguarded").exec(), null);
for (let number = 0; !isOver; number++) {
  const word = `node${number}`;
  const replies = await client.multi().call("ADD", word).call("REFUSE", "lost").call("ADD", word).exec();
  assert.match(replies[1][0].message, /^ERR no/);
  console.log(word, replies[0][1], replies[2][1]);
}
client.disconnect();
