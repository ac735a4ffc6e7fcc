// Makes elements, and brings the page up to date with them.
// Text from the server only ever becomes text nodes, so no key and no command can bring HTML into this page.

export const COLOURS = { healthy: "good", degraded: "warn", warning: "warn", critical: "bad" }; // of verdicts and severities

export const byId = (id) => document.getElementById(id);

export function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children.filter((child) => child !== null && child !== undefined));
  return made;
}

export function table(heads, rows) {
  const cell = (name, content, place) => element(name, { className: heads[place].number ? "number" : "" }, content);
  const lines = rows.map((row) => {
    const cells = row.map((content, place) => {
      const made = cell("td", content, place);
      if (heads[place].text) made.dataset.label = heads[place].text;
      return made;
    });
    return element("tr", { key: cells[0].textContent, tabIndex: -1 }, ...cells);
  });
  const head = element("tr", {}, ...heads.map((each, place) => cell("th", each.text, place)));
  return element("div", { className: "scroll" }, element("table", {}, element("thead", {}, head), element("tbody", {}, ...lines)));
}

export const column = (text, number = false) => ({ text, number });
export const empty = (...content) => element("p", { className: "empty" }, ...content);
export const marked = (colour, text) => element("span", { className: colour && `badge ${colour}` }, text);
export const withCode = (text) => text.split("`").map((part, place) => (place % 2 ? element("code", {}, part) : part));

// The colour of the worst problem whose kind begins with `prefix`.
export function colourOf(problems, prefix) {
  const colours = problems.filter((problem) => problem.kind.startsWith(prefix)).map((problem) => COLOURS[problem.severity]);
  return colours.includes("bad") ? "bad" : colours[0] ?? "";
}

// Like `replaceChildren`, but changes only what differs, so the focus, selections and scroll positions stay.
// An element with the property `key` also stays when others come or go before it. Listeners are not copied.
export function update(parent, children) {
  const keys = new Set(children.map((child) => child.key));
  for (const old of [...parent.childNodes]) if (old.key && !keys.has(old.key)) old.remove();
  children.forEach((child, place) => {
    const old = parent.childNodes[place] ?? null;
    if (old?.nodeName !== child.nodeName || old.key !== child.key) parent.insertBefore(child, old);
    else if (old instanceof Text) updateText(old, child.data);
    else updateElement(old, child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

// A selection before the first difference stays, such as the name of a script before its running time.
function updateText(old, text) {
  if (old.data === text) return;
  let same = 0;
  while (old.data[same] === text[same]) same += 1;
  old.replaceData(same, old.length - same, text.slice(same));
}

function updateElement(old, made) {
  for (const name of old.getAttributeNames()) if (!made.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of made.attributes) {
    if (name === "style") old.style.cssText = value; // the Content-Security-Policy forbids setting the attribute
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  update(old, [...made.childNodes]);
}
