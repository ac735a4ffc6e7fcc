// LangGraph.js: `node langgraph.mjs PORT`. Its checkpointers keep every turn, and resume an interrupted run.

import { client, DIMENSIONS, embeddings, textOf, topicOf, writeAll } from "./retrieval.mjs";
import assert from "node:assert/strict";
import { Annotation, Command, interrupt, START, StateGraph } from "@langchain/langgraph";
import { RedisSaver } from "@langchain/langgraph-checkpoint-redis";
import { ShallowRedisSaver } from "@langchain/langgraph-checkpoint-redis/shallow";
import { RedisStore } from "@langchain/langgraph-checkpoint-redis/store";
import { report } from "./job.mjs";

const TURNS = 7;
// In each thread. The failover begins in the middle of one.

const State = Annotation.Root({
  number: Annotation(),
  seen: Annotation({ reducer: (seen, added) => [...new Set([...seen, ...added])], default: () => [] }),
});
const builder = new StateGraph(State)
  .addNode("record", ({ number }) => ({ seen: [number ?? interrupt("Which number?")] }))
  .addEdge(START, "record");
const threadOf = (id) => ({ configurable: { thread_id: id }, durability: "sync" });
const chatOf = (number) => threadOf(`chat-${Math.floor(number / TURNS)}`);

const checkpointer = new RedisSaver(client, { defaultTTL: 60 });
const graph = builder.compile({ checkpointer });
const store = new RedisStore(client, { index: { dims: DIMENSIONS, embed: embeddings, fields: ["text"] } });
await store.setup();
await graph.invoke({ number: null }, threadOf("waiting"));

const numbers = await writeAll(async (number) => {
  await graph.invoke({ number }, chatOf(number));
  await store.put(["notes", topicOf(number)], `note-${number}`, { text: textOf(number), number });
});

async function historyOf(thread, options) {
  const states = [];
  for await (const state of graph.getStateHistory(thread, options)) states.push(state);
  return states;
}

for (const first of numbers.filter((number) => number % TURNS === 0)) {
  assert.deepEqual((await graph.getState(chatOf(first))).values.seen, numbers.slice(first, first + TURNS));
}
assert.deepEqual((await graph.invoke(new Command({ resume: 5 }), threadOf("waiting"))).seen, [5]);
assert.equal((await historyOf(chatOf(0), { limit: 100 })).length, 3 * TURNS);
assert.equal((await historyOf(chatOf(0), { limit: 100, filter: { source: "input" } })).length, TURNS);
await checkpointer.deleteThread("chat-0");
assert.deepEqual(await historyOf(chatOf(0)), []);

const shallow = builder.compile({ checkpointer: new ShallowRedisSaver(client) });
await shallow.invoke({ number: 1 }, threadOf("shallow"));
assert.deepEqual((await shallow.invoke({ number: 2 }, threadOf("shallow"))).seen, [1, 2]);

for (const number of numbers) {
  assert.equal((await store.get(["notes", topicOf(number)], `note-${number}`)).value.number, number);
}
const nearest = await store.search(["notes"], { query: "rain", limit: 2 });
assert.deepEqual(new Set(nearest.map(({ key }) => key)), new Set(["note-1", "note-7"]));
report({ steps: numbers.length });
