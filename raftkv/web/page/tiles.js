// The tiles with the totals of the cluster.

import { byId, colourOf, element, update } from "./elements.js";
import { age, bytes, clockTime, counted, percent, short, sum, time } from "./numbers.js";

// `known`: the members as they have answered last.
export function showTiles(known, groups, hasKeyspace, staleS) {
  const alive = groups.flatMap((group) => group.members).filter((member) => member.status);
  const sources = groups.map((group) => group.source).filter(Boolean);
  const total = (name) => sum(groups.map((group) => group.load?.[name] ?? 0));
  const [keys, expiring] = [total("keys"), total("keys_expiring")];
  const problems = groups.flatMap((group) => group.problems);
  const silent = groups.filter((group) => !group.load).map((group) => `without shard ${group.number}`).join(", ");
  const hits = sum(known.map((member) => Number(member.info.keyspace_hits)));
  const lookups = hits + sum(known.map((member) => Number(member.info.keyspace_misses)));
  const pending = sum(sources.map((member) => member.status.outbox ?? 0));
  const clients = sum(alive.map((member) => Number(member.info.connected_clients)));
  const writeUs = Math.max(0, ...sources.map((member) => member.history.at(-1)?.[2] ?? 0));
  const tiles = [
    ["Commands per second", short(total("commands_per_s")), silent || `${counted(clients, "client")}, including this page`],
    ["p99 write latency", time(writeUs), silent || (writeUs ? "until commit" : "no commits")],
    (hasKeyspace || keys > 0) && ["Keys", short(keys), silent || (expiring ? counted(expiring, "has a TTL", "have a TTL") : "none has a TTL")],
    (!hasKeyspace || pending > 0) && ["Pending effects", short(pending), silent || "in the outbox", colourOf(problems, "outbox_")],
    ["Memory", bytes(total("memory_bytes")), silent || aboutLimit(groups), colourOf(problems, "memory_")],
    hasKeyspace && ["Hit ratio", lookups ? percent(hits, lookups) : "–", `of ${counted(lookups, "read")}`],
  ].filter(Boolean);
  if (groups.some((group) => group.archive)) tiles.push(["Backed up until", ...aboutArchive(groups, staleS), colourOf(problems, "archive_")]);
  update(byId("tiles"), tiles.map(([name, value, about, kind = ""]) =>
    element("div", { className: `tile ${kind}` }, element("span", {}, name), element("strong", {}, value), element("small", {}, about)),
  ));
}

// Each group has the limit for itself, so a sum would hide a full group.
function aboutLimit(groups) {
  const share = ({ load }) => load.memory_bytes / load.memory_limit_bytes;
  const [fullest] = groups.filter(({ load }) => load.memory_limit_bytes).sort((a, b) => share(b) - share(a));
  if (!fullest) return "no limit";
  if (groups.length === 1) return `of ${bytes(fullest.load.memory_limit_bytes)}`;
  return `shard ${fullest.number} is ${Math.round(100 * share(fullest))} % full`;
}

// The cluster is backed up as far as its slowest group.
function aboutArchive(groups, staleS) {
  const without = groups.find((group) => !group.archive);
  if (without) return ["–", `shard ${without.number} ${without.load ? "has no archive" : "does not answer"}`];
  const [slowest] = groups.map((group) => group.archive).sort((a, b) => a.safe_time - b.safe_time);
  if (!slowest.safe_time) return ["–", "no backup yet"];
  const writer = slowest.member ? `, by member ${slowest.member}` : "";
  return [clockTime(slowest.safe_time), `${age(slowest.safe_age_seconds + staleS)} ago${writer}`];
}
