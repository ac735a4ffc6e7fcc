// The tables of shards and members.

import { byId, colourOf, column, element, marked, table, update } from "./elements.js";
import { age, bytes, counted, short, sum } from "./numbers.js";

const SLOTS = 16384;

const figure = (value, unit) => (value === undefined || value === null ? "–" : `${short(Number(value))}${unit}`);

export function showLoads(groups) {
  const rows = groups.map(({ number, load, problems }) => [
    element("b", {}, `Shard ${number}`),
    figure(load?.commands_per_s, "/s"),
    figure(load?.cpu_percent, " %"),
    figure(load?.keys, ""),
    load ? marked(colourOf(problems, "memory_"), bytes(load.memory_bytes)) : "–",
    load?.memory_limit_bytes ? bytes(load.memory_limit_bytes) : "–",
  ]);
  const figures = ["Executed commands", "CPU, busiest member", "Keys", "Memory", "Limit"];
  byId("sharding").hidden = groups.length === 1;
  update(byId("loads"), [table([column(""), ...figures.map((text) => column(text, true))], rows)]);
}

export function showMembers(state, groups) {
  update(byId("members"), groups.flatMap((group) => [...(groups.length > 1 ? [heading(group)] : []), membersTable(state, group)]));
}

function heading({ number, databases, slots, moving, members, leaderId }) {
  const owned = [
    databases.length && `${databases.length === 1 ? "database" : "databases"} ${ranges(databases)}`,
    ...slots.map(describeSlots),
  ].filter(Boolean).join("; ") || "no database";
  return element("h3", {}, `Shard ${number}`, element("span", { className: "soft" }, owned),
    leaderId ? null : marked("bad", "no leader"),
    members.some(({ id, status }) => id === leaderId && status) ? element("span", { className: "soft" }, `member ${leaderId} leads`) : null,
    moving && element("span", { className: "badge warn" }, `${placed(moving)} comes from shard ${moving.from}: ${percentOf(moving)} %`));
}

const placed = ({ db, prefix }) => (prefix ? `prefix "${prefix}" of database ${db}` : `database ${db}`);

function describeSlots(slots) {
  const count = sum(slots.ranges.map(([first, last]) => last + 1 - first));
  if (count < SLOTS) return `${count} of ${SLOTS} slots of ${placed(slots)}`;
  return slots.prefix ? placed(slots) : `the rest of ${placed(slots)}`;
}

// A whole database changes its group at once, so its keys count, and not its slots.
const percentOf = (move) =>
  Math.floor(100 * Math.min(1, move.slots === SLOTS && move.keys ? move.keys_copied / move.keys : move.slots_moved / move.slots));

// [0, 2, 3, 4] is "0, 2–4".
function ranges(numbers) {
  const all = new Set(numbers);
  const ends = numbers.filter((each) => !all.has(each + 1));
  return numbers.filter((each) => !all.has(each - 1)).map((first, place) => (first === ends[place] ? first : `${first}–${ends[place]}`)).join(", ");
}

function membersTable(state, { members, leader, problems }) {
  const seen = new Map((leader?.status.peers ?? []).map((peer) => [peer.id, peer]));
  const versions = state.members.map((member) => member.info?.raftkv_version).filter(Boolean);
  const newest = versions.sort((a, b) => a.localeCompare(b, "en", { numeric: true })).at(-1);
  const rows = members.map((member) => {
    const name = element("span", {}, element("b", {}, `${member.id} `), element("code", { className: "soft" }, member.address));
    const peer = seen.get(member.id);
    const behind = member === leader ? "none" : lagOf(member, peer);
    const own = problems.filter((problem) => problem.members.includes(member.id));
    const lagging = member.status?.stays_behind
      ? marked(colourOf(own, "apply_backlog"), `${Math.round(member.status.backlog_ms / 1000)} s`)
      : marked(colourOf(own, "follower_behind"), behind);
    if (!member.status) {
      const isBusy = own.some((problem) => problem.kind === "script_running");
      const silent = element("span", { className: "badge bad", title: member.error }, isBusy ? "runs a script" : "does not answer");
      return [name, silent, "–", lagging, "–", "–", "–", "–", "–", "–", "–", ""];
    }
    const { status, info } = member;
    const isVoter = status.voters.includes(member.id);
    const role = isVoter || status.role === "leader" ? status.role.replace("pre-", "") : "learner";
    const critical = own.filter((problem) => problem.severity === "critical");
    name.append(...critical.flatMap(({ kind, text }) => [" ", element("span", { className: "badge bad", title: text }, kind.replaceAll("_", " "))]));
    return [
      name,
      element("span", { className: `badge ${role}` }, role),
      element("span", info.raftkv_version === newest ? {} : { className: "badge warn", title: `others have ${newest}` }, info.raftkv_version),
      lagging,
      figure(info.connected_clients, ""),
      figure(info.shard_ops_per_sec, "/s"),
      figure(info.shard_cpu_percent, " %"),
      marked(colourOf(own, "memory_"), bytes(Number(info.used_memory))),
      marked(colourOf(own, "disk_"), info.disk_free_bytes ? bytes(Number(info.disk_free_bytes)) : "–"),
      marked(colourOf(own, "wrong_clock"), `${status.clock_offset_ms} ms`),
      age(status.uptime_ms / 1000),
      state.may.transfer && leader && member !== leader && isVoter && !critical.length ? element("button", { value: member.id }, "Make leader") : "",
    ];
  });
  const heads = [column("Member"), column(""), column("Version"), column("Lag", true), column("Clients", true),
    column("Commands", true), column("CPU", true),
    column("Memory", true), column("Free disk", true), column("Clock offset", true), column("Uptime", true), column("", true)];
  return table(heads, rows);
}

// `peer`: the member as its leader sees it. In an idle cluster, even a dead member lacks no entry, which says nothing.
function lagOf(member, peer) {
  if (!peer || peer.lag === null) return "–";
  const follows = member.status && peer.connected;
  if (!peer.lag) return follows ? "none" : "–";
  return follows || peer.match ? counted(peer.lag, "entry", "entries") : "–"; // a new leader may never have heard of it
}
