// Shows a state of the cluster, or the last one with its age. It judges nothing: the verdict and the problems come from
// health/problems.py.

import { showCharts } from "./charts.js";
import { COLOURS, byId, element, empty, update, withCode } from "./elements.js";
import { showEvents } from "./events.js";
import { showLoads, showMembers } from "./members.js";
import { age, clockTime } from "./numbers.js";
import { showTiles } from "./tiles.js";
import { showCommands, showSlow, showTypes } from "./usage.js";

const FILLED = ["stale", "problems", "tiles", "chart-gaps", "loads", "upgrade", "members", "top-keys", "events", "slow", "commands", "types"];

const known = new Map(); // id -> member, as it has answered last: a dead member had a past, too
let last; // the newest state, and when it arrived by the browser's clock

export function show(state) {
  for (const member of state.members) if (member.status) known.set(member.id, { ...member, seenMs: state.now_ms });
  const groups = groupsOf(state);
  byId("board").hidden = false;
  byId("board").classList.remove("stale");
  byId("stale").hidden = true;
  byId("backup").hidden = !state.may.backup;
  byId("logout").hidden = !sessionStorage.user;
  byId("sample").hidden = !state.may.top_keys;
  byId("no-sample").hidden = state.may.top_keys;
  byId("sampling").hidden = byId("key-types").hidden = !hasKeyspace(groups);
  showHealth(state.health);
  showUpgrade(state.upgrade);
  showCharts(state.members, state.now_ms / 1000, false);
  showLoads(groups);
  showMembers(state, groups);
  showWithAges(state, groups, 0);
  showCommands([...known.values()]);
  showTypes(groups.filter((group) => group.source && group.load));
  last = { state, groups, atS: Date.now() / 1000 };
}

// The page's own member has sent no state. `reason`: why.
export function showStale(reason) {
  setHealth("bad", reason);
  if (!last) return;
  const { state, groups, atS } = last;
  const staleS = Date.now() / 1000 - atS;
  const { id, address } = state.members.find((member) => member.id === state.asked);
  byId("board").classList.add("stale");
  byId("stale").hidden = false;
  update(byId("stale"), [
    element("strong", {}, `Member ${id} (${address}) has sent no figures since ${clockTime(atS)}. Those below are ${age(staleS)} old.`),
    element("p", {}, ...withCode(reason)),
    element("p", {}, ...otherDashboards(state)),
  ]);
  const silent = (member) => (member.id === id ? { id, address, error: reason } : member);
  showMembers({ ...state, may: {} }, groups.map((group) => ({ ...group, members: group.members.map(silent) })));
  showCharts(state.members, state.now_ms / 1000, true);
  showWithAges(state, groups, staleS);
}

// Also removes all text about the cluster, because the next user may have other permissions.
export function hideBoard() {
  byId("board").hidden = byId("stale").hidden = byId("backup").hidden = byId("logout").hidden = true;
  for (const id of FILLED) byId(id).replaceChildren();
  known.clear();
  last = undefined;
}

function otherDashboards({ asked, members }) {
  const others = members.filter(({ id }) => id !== asked).map(({ id, address }) => {
    const href = known.get(id)?.dashboard;
    return href ? element("a", { href }, `member ${id}`) : `member ${id} (${address})`;
  });
  return others.flatMap((each, place) => [place ? ", " : "Try another member: ", each]);
}

// The parts that say how long ago something was.
function showWithAges(state, groups, staleS) {
  const alive = state.members.filter((member) => member.status);
  const nowS = state.now_ms / 1000 + staleS;
  showTiles([...known.values()], groups, hasKeyspace(groups), staleS);
  showEvents([...known.values()], 1000 * nowS);
  if (state.may.slow) showSlow(alive, nowS);
  else update(byId("slow"), [empty("The slow log contains keys and values, so it requires the permission +slowlog|get.")]);
}

const hasKeyspace = (groups) => groups.some((group) => group.load?.has_keyspace); // a custom state machine has none

// `source` speaks for the group, unless all of its members are silent.
function groupsOf(state) {
  const { status } = state.members.find((member) => member.id === state.asked);
  const move = state.members.map((member) => member.status?.moving).find((each) => each?.keys) ?? status.moving; // the source's leader counts keys
  return state.groups.map((group) => {
    const { databases = [], slots = [] } = status.groups?.find((each) => each.group === group.number) ?? {};
    const members = state.members.filter((member) => group.members.includes(member.id));
    const alive = members.filter((member) => member.status);
    const leader = alive.find((member) => member.id === group.leader);
    const moving = move?.to === group.number ? move : null;
    const problems = state.health.problems.filter((problem) => problem.group === group.number);
    return { ...group, leaderId: group.leader, databases, slots, moving, members, leader, problems, source: leader ?? alive[0] };
  });
}

export function setHealth(kind, text) {
  byId("health").className = kind;
  update(byId("health"), [element("span", {}, ...withCode(text))]);
  document.title = `${kind === "good" ? "" : "! "}raftkv`;
}

function showHealth({ verdict, summary, problems }) {
  setHealth(COLOURS[verdict], summary);
  byId("problems").hidden = !problems.length;
  update(byId("problems"), problems.map((problem) =>
    element("li", { key: `${problem.kind} ${problem.group}`, className: COLOURS[problem.severity] },
      element("strong", {}, problem.text), element("p", {}, ...withCode(problem.next_step)))));
}

function showUpgrade({ summary }) {
  byId("upgrading").hidden = !summary.length;
  update(byId("upgrade"), summary.map((line) => element("p", {}, ...withCode(line))));
}
