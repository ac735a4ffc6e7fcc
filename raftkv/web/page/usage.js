// What applications do: slow and frequent commands, the types of keys, and the hot and big keys.

import { byId, column, element, empty, table, update, withCode } from "./elements.js";
import { age, bytes, clockTime, short, sum, time } from "./numbers.js";

const OWN_COMMANDS = /^(raft\.|(info|slowlog|latency|hello|ping|client|command|commandlog|config|cluster)(\||$))/i; // of tools, not of applications

const fields = (text) => Object.fromEntries(text.split(",").map((pair) => pair.split("=")));

export function showSlow(alive, nowS) {
  const rows = alive.flatMap((member) => member.slow).sort((a, b) => b.unix_s - a.unix_s).slice(0, 8).map((each) => [
    element("code", { title: each.client ? `client ${each.client}` : "" }, each.words.join(" ").slice(0, 120)),
    time(each.duration_us),
    element("span", { className: "soft" }, `${age(nowS - each.unix_s)} ago`),
  ]);
  const heads = [column("Command"), column("Duration", true), column("", true)];
  update(byId("slow"), [rows.length ? table(heads, rows) : empty("No slow commands.")]);
}

export function showCommands(members) {
  const totals = new Map();
  for (const { info } of members) {
    for (const [name, value] of Object.entries(info)) {
      if (!name.startsWith("cmdstat_")) continue;
      const { calls, usec } = fields(value);
      const [c, u] = totals.get(name.slice(8)) ?? [0, 0];
      totals.set(name.slice(8), [c + Number(calls), u + Number(usec)]);
    }
  }
  const chosen = [...totals].filter(([name, [calls]]) => calls && !OWN_COMMANDS.test(name)).sort((a, b) => b[1][0] - a[1][0]).slice(0, 8);
  const rows = chosen.map(([name, [calls, usec]]) => [element("code", {}, name.toUpperCase()), short(calls), time(usec / calls)]);
  const heads = [column("Command"), column("Calls", true), column("Per call", true)];
  update(byId("commands"), [rows.length ? table(heads, rows) : empty("No commands yet.")]);
}

export function showTypes(groups) {
  const totals = new Map();
  let looked = 0;
  for (const { source: member, load } of groups) { // each has looked at some of its keys
    const counts = Object.entries(member.info).filter(([name]) => name.startsWith("type_")).map(([name, count]) => [name.slice(5), Number(count)]);
    const seen = sum(counts.map(([, count]) => count));
    for (const [name, count] of counts) totals.set(name, (totals.get(name) ?? 0) + count * Math.max(1, load.keys / seen));
    looked = Math.max(looked, seen);
  }
  const types = [...totals];
  const all = sum(types.map(([, count]) => count));
  const shares = types.sort((a, b) => b[1] - a[1]).map(([, count]) => Math.round((100 * count) / all));
  shares[0] = 100 - sum(shares.slice(1)); // rounded one by one, they can have another sum
  const lines = types.map(([name, count], place) => {
    const bar = element("span");
    bar.style.width = `${(100 * count) / all}%`;
    return element("p", { className: "share" }, `${name} `, element("span", { className: "soft" }, `${shares[place] || "< 1"} %`), element("meter-bar", {}, bar));
  });
  if (looked >= 2000) lines.push(empty(`Estimated from 2,000 keys${groups.length > 1 ? " of each shard" : ""}.`));
  update(byId("types"), lines.length ? lines : [empty("There are no keys.")]);
}

export function showTopKeys({ hot, big, gaps }) {
  const list = (title, keys, figures, cells) => {
    const heads = [column(title), ...["Shard", "Database", "Slot", ...figures].map((text) => column(text, true))];
    const rows = keys.map((each) => [element("code", {}, each.key), each.group, each.db, each.slot, ...cells(each)]);
    return rows.length ? table(heads, rows) : empty(`${title}: none found.`);
  };
  const rate = (value) => `${value && value < 10 ? value.toFixed(1) : short(value)}/s`;
  byId("top-keys").replaceChildren(
    element("div", { className: "columns" },
      list("Hot keys", hot, ["Reads", "Writes"], (each) => [rate(each.reads_per_s), rate(each.writes_per_s)]),
      list("Big keys", big, ["Type", "Size"], (each) => [each.type, bytes(each.size_bytes)])),
    ...gaps.map((gap) => empty("Incomplete: ", ...withCode(gap))),
    empty(`Sampled at ${clockTime(Date.now() / 1000)}.`));
}
