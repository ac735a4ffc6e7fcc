// The list of recent events.

import { byId, element, update } from "./elements.js";
import { age } from "./numbers.js";

const EVENTS_SHOWN = 10;
const SAME_EVENT_MS = 5000;
const EVENT_KINDS = {
  role: "leader", peer_connected: "good", started: "good", archive_works_again: "good", disk_has_room: "good",
  flushed: "warn", disk_filling_up: "warn", peer_disconnected: "bad", member_restarts: "bad", archive_failed: "bad",
  disk_full: "bad", scrub_found_damage: "bad", move_finished: "good", move_stopped: "warn", link_relayed: "warn",
}; // name in the log -> colour

function eventsOf({ id, status, info, seenMs }) {
  const start = { age_ms: status.uptime_ms, name: "started", text: `Member ${id} started, with version ${info.raftkv_version}` };
  return [start, ...status.events].map((event) => ({ ...event, id, atMs: seenMs - event.age_ms }));
}

export function showEvents(members, nowMs) {
  const all = members.flatMap(eventsOf).sort((a, b) => a.atMs - b.atMs);
  const events = all.filter((event, place) => !all.slice(0, place).some((earlier) => isSame(earlier, event)));
  update(byId("events"), events.slice(-EVENTS_SHOWN).reverse().map((event) =>
    element("li", { key: event.text, className: EVENT_KINDS[event.name] ?? "" },
      element("span", {}, event.text),
      element("time", { className: "soft", title: new Date(event.atMs).toLocaleString("en-GB") }, `${age((nowMs - event.atMs) / 1000)} ago`)),
  ));
}

// Several members tell the same event. A term has one leader, however late a member hears of it.
function isSame(earlier, later) {
  const isNear = earlier.id !== later.id && later.atMs - earlier.atMs < SAME_EVENT_MS;
  return earlier.text === later.text && (isNear || later.name === "role");
}
