// @langchain/redis: `node langchain.mjs PORT`. Both vector stores keep every document, and find the nearest ones.

import { client, embeddings, textOf, topicOf, writeAll } from "./retrieval.mjs";
import assert from "node:assert/strict";
import { FluentRedisVectorStore, Num, RedisCache, RedisVectorStore, Text } from "@langchain/redis";
import { report } from "./job.mjs";

// The first store names each new key after the number of documents in FT.INFO. A low number would overwrite one.
const plain = new RedisVectorStore(embeddings, {
  redisClient: client,
  indexName: "plain",
  customSchema: { topic: { type: "TAG" } },
});
const fluent = new FluentRedisVectorStore(embeddings, {
  redisClient: client,
  indexName: "fluent",
  customSchema: [
    { name: "topic", type: "text" },
    { name: "number", type: "numeric" },
  ],
});
const cache = new RedisCache(client);

const numbers = await writeAll(async (number) => {
  const document = { pageContent: textOf(number), metadata: { topic: topicOf(number), number } };
  await plain.addDocuments([document]);
  await fluent.addDocuments([document], { keys: [`doc:fluent:${number}`] });
  await cache.update(textOf(number), "model", [{ text: String(number) }]);
});

const numbersOf = (documents) => documents.map(({ metadata }) => metadata.number);
for (const number of numbers) {
  assert.equal((await cache.lookup(textOf(number), "model"))[0].text, String(number));
}
assert.deepEqual(numbersOf(await plain.similaritySearch("rain", 2, "*rain*")), [1, 7]);
const tea = await embeddings.embedQuery("tea");
const filtered = await plain.similaritySearchVectorWithScoreAndMetadata(tea, 1, { topic: ["rain"] });
assert.equal(filtered[0][0].metadata.topic, "rain");
const firstOwl = Text("topic").eq("owls").and(Num("number").lt(6));
assert.deepEqual(numbersOf(await fluent.similaritySearch("tea", 9, firstOwl)), [5]);
assert.deepEqual(numbersOf(await fluent.similaritySearch("tea", 9, Text("content").eq("7 about rain"))), [7]);
for (const store of [plain, fluent]) {
  assert.deepEqual(new Set(numbersOf(await store.similaritySearch("tea", 2 * numbers.length))), new Set(numbers));
  assert.deepEqual(numbersOf(await store.asRetriever(3).invoke("tea")), [0, 6, 12]);
  await store.delete({ ids: ["0"] });
  assert.deepEqual(numbersOf(await store.similaritySearch("tea", 1)), [6]);
  await store.delete({ deleteAll: true });
}
assert.deepEqual([await client.keys("doc:*"), await client.ft._list()], [[], []]);
report({ steps: numbers.length });
