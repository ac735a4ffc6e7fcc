// Numbers, sizes and times as text.

export const sum = (numbers) => numbers.reduce((all, each) => all + each, 0);

// Three digits. The unit is chosen after rounding, so 999,600 is "1.00 M".
function scaled(value, units) {
  const rounded = Number(value.toPrecision(3));
  const [unit, size] = units.find(([, each]) => rounded >= each);
  return `${rounded / size < 1000 ? (rounded / size).toPrecision(3) : (rounded / size).toLocaleString("en")} ${unit}`;
}

export const short = (value) => (value < 1e5 ? Math.round(value).toLocaleString("en") : scaled(value, [["G", 1e9], ["M", 1e6], ["k", 1e3]]));
export const counted = (count, noun, plural = `${noun}s`) => `${short(count)} ${count === 1 ? noun : plural}`;

// Rounded down, so that only all is 100 %.
export const percent = (part, all) => (part === all ? "100 %" : `${(Math.floor((1000 * part) / all) / 10).toFixed(1)} %`);

export function bytes(value) {
  for (const [unit, size] of [["TiB", 2 ** 40], ["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10]]) {
    if (value >= size) return `${(value / size).toFixed(value >= 100 * size ? 0 : 1)} ${unit}`;
  }
  return `${value} B`;
}

export function time(us) {
  if (!us) return "–";
  return Math.round(us) < 1000 ? `${Math.round(us)} µs` : scaled(us, [["s", 1e6], ["ms", 1e3]]);
}

export function age(seconds) {
  for (const [unit, size] of [["d", 86400], ["h", 3600], ["min", 60]]) {
    if (seconds >= size) return `${Math.floor(seconds / size)} ${unit}`;
  }
  return `${Math.max(0, Math.round(seconds))} s`;
}

export const clockTime = (unixS) => new Date(1000 * unixS).toLocaleTimeString("en-GB");
