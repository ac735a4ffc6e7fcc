// The charts of throughput and latency. A member forgets its history when it restarts, so the page keeps what it has seen.

import { byId, update } from "./elements.js";
import { age, clockTime, short, sum, time } from "./numbers.js";

const SHOWN_S = [60, 120, 240, 600]; // half of each is a round time, too
const HISTORY_S = SHOWN_S.at(-1);
const STEP_S = 2; // as in RAFT.HISTORY
const INTERVAL_S_MAX = STEP_S + 1; // of a member that runs: its times are whole seconds
const LATE_S = 10; // members that start together differ by less
const WIDTH = 600;
const HEIGHT = 170;
const [LEFT, BOTTOM, TOP] = [52, 20, 8];

const histories = new Map(); // id of a member -> its intervals, oldest first
const throughput = makeChart(byId("throughput"), ["commands"], short);
const latency = makeChart(byId("times"), ["writeUs", "readUs"], time);

export function showCharts(members, nowS, isStale) {
  const alive = members.filter((member) => member.status);
  for (const member of alive) remember(member, nowS);
  const moments = momentsBetween(nowS - HISTORY_S, Math.min(...alive.map((member) => member.history.at(-1)?.[0] ?? nowS)));
  const firstS = moments[0]?.second ?? nowS;
  const view = { moments, nowS, isStale, shownS: SHOWN_S.find((each) => each >= nowS - firstS) ?? HISTORY_S };
  throughput(view);
  latency(view);
  const gaps = members.map((member) => gapOf(member, firstS)).filter(Boolean);
  byId("chart-gaps").hidden = !gaps.length;
  update(byId("chart-gaps"), [new Text(`The charts lack ${gaps.join(", and ")}.`)]);
}

// In a longer interval, the member was stalled or frozen. Its figures must not fill the time in which it did nothing.
function remember({ id, history }, nowS) {
  const fresh = history.map(([endS, commands, writeUs, readUs], place) =>
    ({ startS: Math.max(history[place - 1]?.[0] ?? endS - STEP_S, endS - INTERVAL_S_MAX), endS, commands, writeUs, readUs }));
  const kept = (histories.get(id) ?? []).filter(({ endS }) => endS >= nowS - HISTORY_S && endS <= (fresh[0]?.endS ?? Infinity));
  histories.set(id, [...kept, ...fresh.filter(({ endS }) => endS > (kept.at(-1)?.endS ?? 0))]);
}

// Each member ends its intervals at times of its own. So for each even second, look up the interval that it lies in.
function momentsBetween(firstS, lastS) {
  const moments = [];
  for (let second = STEP_S * Math.ceil(firstS / STEP_S); second <= lastS; second += STEP_S) {
    const found = [...histories.values()].flatMap((history) => history.find(({ startS, endS }) => startS < second && second <= endS) ?? []);
    const most = (name) => Math.max(...found.map((each) => each[name])) || null; // without commands, there is no latency
    if (found.length) moments.push({ second, commands: sum(found.map((each) => each.commands)), writeUs: most("writeUs"), readUs: most("readUs") });
  }
  return moments;
}

// A member may be silent, or have restarted before this page was opened.
function gapOf({ id, status }, firstS) {
  const history = histories.get(id) ?? [];
  if (!history.length) return status ? "" : `member ${id}`;
  const before = history[0].startS > firstS + LATE_S && `before ${clockTime(history[0].startS)}`;
  const after = !status && `after ${clockTime(history.at(-1).endS)}`;
  return before || after ? `member ${id} ${[before, after].filter(Boolean).join(" and ")}` : "";
}

// Returns a function that shows a view in `place`. `names`: the fields of a moment that get a line.
function makeChart(place, names, spell) {
  let view, pointerX;
  const draw = () => update(place, [drawing(view, names, spell, place.clientWidth || WIDTH, pointerX)]);
  place.addEventListener("pointermove", (event) => {
    pointerX = event.clientX - place.getBoundingClientRect().left;
    draw();
  });
  place.addEventListener("pointerleave", () => {
    pointerX = undefined;
    draw();
  });
  new ResizeObserver(() => view && draw()).observe(place);
  return (newest) => {
    view = newest;
    draw();
  };
}

function svg(name, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...children);
  return made;
}

// An even number, because its half is a label, too.
function roundedUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 1.5, 2, 3, 4, 5, 6, 8, 10].map((step) => step * power).find((each) => each >= value && each % 2 === 0);
}

function drawing({ moments, nowS, shownS, isStale }, names, spell, width, pointerX) {
  const most = roundedUp(Math.max(4, ...names.flatMap((name) => moments.map((moment) => moment[name]))));
  const x = (second) => LEFT + ((second - nowS + shownS) / shownS) * (width - LEFT - 4);
  const y = (value) => TOP + (1 - value / most) * (HEIGHT - TOP - BOTTOM);
  const made = svg("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, role: "img" });
  for (const share of [0, 0.5, 1]) {
    const level = y(most * share);
    made.append(svg("line", { class: "grid", x1: LEFT, x2: width, y1: level, y2: level }));
    made.append(svg("text", { x: LEFT - 8, y: level + 4, "text-anchor": "end" }, share ? spell(most * share) : "0"));
  }
  for (const [agoS, anchor] of [[shownS, "start"], [shownS / 2, "middle"], [0, "end"]]) {
    const text = isStale ? clockTime(nowS - agoS) : agoS ? `${age(agoS)} ago` : "now";
    made.append(svg("text", { x: x(nowS - agoS), y: HEIGHT - 4, "text-anchor": anchor }, text));
  }
  names.forEach((name, number) => {
    const parts = pieces(moments.filter((moment) => moment[name] !== null));
    const paths = parts.map((part) => `M${part.map((moment) => `${x(moment.second).toFixed(1)},${y(moment[name]).toFixed(1)}`).join("L")}`);
    if (names.length === 1) {
      const areas = parts.map((part, each) => `${paths[each]}L${x(part.at(-1).second)},${y(0)}L${x(part[0].second)},${y(0)}Z`);
      made.append(svg("path", { class: "area", d: areas.join("") }));
    }
    made.append(svg("path", { class: "ab"[number], d: paths.map((path) => `${path}h1`).join("") })); // a lone moment is a dot
  });
  if (pointerX !== undefined && moments.length) {
    const distance = (moment) => Math.abs(x(moment.second) - pointerX);
    const nearest = moments.reduce((best, each) => (distance(each) < distance(best) ? each : best));
    made.append(cursor(x(nearest.second), width, `${clockTime(nearest.second)}  ${names.map((name) => spell(nearest[name])).join(" / ")}`));
  }
  return made;
}

// The runs of moments without a gap.
function pieces(moments) {
  const parts = [];
  for (const each of moments) {
    if (each.second - STEP_S === parts.at(-1)?.at(-1).second) parts.at(-1).push(each);
    else parts.push([each]);
  }
  return parts;
}

function cursor(x, width, text) {
  const isRight = x > width / 2;
  return svg("g", {},
    svg("line", { class: "cursor", x1: x, x2: x, y1: TOP, y2: HEIGHT - BOTTOM }),
    svg("text", { x: x + (isRight ? -6 : 6), y: TOP + 10, "text-anchor": isRight ? "end" : "start" }, text));
}
