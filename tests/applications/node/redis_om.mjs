// redis-om: `node redis_om.mjs PORT`. Entities in hashes and in JSON are kept, and found by each type of field.

import { client, textOf, topicOf, writeAll } from "./retrieval.mjs";
import assert from "node:assert/strict";
import { Repository, Schema } from "redis-om";
import { report } from "./job.mjs";

const FIELDS = {
  number: { type: "number", sortable: true },
  text: { type: "text" },
  author: { type: "string" },
  labels: { type: "string[]" },
  isEven: { type: "boolean" },
  written: { type: "date", sortable: true },
  place: { type: "point" },
};
const dateOf = (number) => new Date(Date.UTC(2020, 0, 1 + number));
const repositories = ["HASH", "JSON"].map(
  (dataStructure) => new Repository(new Schema(dataStructure, FIELDS, { dataStructure }), client),
);
for (const repository of repositories) await repository.createIndex();

const numbers = await writeAll(async (number) => {
  for (const repository of repositories) {
    await repository.save(String(number), {
      number,
      text: textOf(number),
      author: `no-reply@${topicOf(number)}.example`,
      labels: ["a note", topicOf(number)],
      isEven: number % 2 === 0,
      written: dateOf(number),
      place: { longitude: number / 100, latitude: 0 },
    });
  }
});

const about = (...topics) => numbers.filter((number) => topics.includes(topicOf(number)));
const found = async (search) => (await search.sortAscending("number").return.all()).map(({ number }) => number);
for (const repository of repositories) {
  const where = (field) => repository.search().where(field);
  await repository.createIndex();
  assert.deepEqual(await found(repository.search()), numbers);
  assert.deepEqual(await found(where("text").matches("owl notes")), about("owls"));
  assert.deepEqual(await found(where("text").matchesExactly("7 about rain")), [7]);
  assert.deepEqual(await found(where("text").matches("braad", { fuzzyMatching: true })), about("bread"));
  assert.deepEqual(await found(where("author").equals("no-reply@tea.example")), about("tea"));
  assert.deepEqual(await found(where("labels").containsOneOf("tea", "rain")), about("tea", "rain"));
  assert.deepEqual(await found(where("isEven").is.not.true().and("number").lt(4).or("number").eq(8)), [1, 3, 8]);
  assert.deepEqual(await found(where("written").between(dateOf(2), dateOf(3))), [2, 3]);
  assert.deepEqual(await found(where("place").inRadius((circle) => circle.origin(0, 0).radius(2).kilometers)), [0, 1]);
  assert.equal((await repository.search().return.max("written")).number, numbers.at(-1));
  assert.deepEqual((await repository.fetch("1")).labels, ["a note", "rain"]);
  await repository.remove("1");
  assert.equal(await where("labels").contains("a note").return.count(), numbers.length - 1);
  await repository.dropIndex();
}
report({ steps: numbers.length });
