// The dashboard. It asks its own member every two seconds for the state of all members, and carries out the user's actions.

import { LoginNeeded, NoAnswer, ask, logIn } from "./api.js";
import { hideBoard, setHealth, show, showStale } from "./board.js";
import { byId, element, empty, withCode } from "./elements.js";
import { showTopKeys } from "./usage.js";

const INTERVAL_MS = 2000;
const DOWNLOAD_INTERVAL_MS = 500;

let endPause;

async function keepRefreshing() {
  for (;;) {
    await refresh();
    await new Promise((resolve) => setTimeout((endPause = resolve), INTERVAL_MS));
  }
}

async function refresh() {
  try {
    const state = await askForState();
    if (!sessionStorage.token) return; // the user has logged out meanwhile
    show(state);
    byId("login").hidden = true;
    byId("password").value = byId("wrong").textContent = "";
  } catch (error) {
    if (error instanceof LoginNeeded) showLogin();
    else showStale(error.message);
  }
}

// A member forgets its sessions when it restarts, and may need no password.
async function askForState() {
  try {
    if (sessionStorage.token) return await ask("state");
  } catch (error) {
    if (!(error instanceof LoginNeeded)) throw error;
  }
  if ((await ask("access")).needs_password) throw new LoginNeeded();
  await logIn({});
  return ask("state");
}

// Ignores further clicks until the action has ended. With the attribute `disabled`, the button would lose the focus.
async function whileBusy(button, action) {
  if (button.ariaDisabled) return;
  button.ariaDisabled = "true";
  try {
    await action();
  } finally {
    button.ariaDisabled = null;
  }
}

// ---- logging in

function showLogin() {
  hideBoard();
  setHealth("", "please log in");
  if (!byId("login").hidden) return;
  byId("login").hidden = false;
  byId("password").focus();
}

byId("login").addEventListener("submit", (event) => {
  event.preventDefault();
  whileBusy(byId("login").querySelector("button"), async () => {
    try {
      await logIn({ user: byId("user").value, password: byId("password").value });
      endPause();
    } catch (error) {
      byId("wrong").textContent = error.message.startsWith("WRONGPASS") ? "The user or the password is wrong." : error.message;
    }
  });
});

// The page forgets the token first, because the member may not answer.
byId("logout").addEventListener("click", () => {
  ask("logout", {}).catch(() => {});
  sessionStorage.clear();
  showLogin();
});

// ---- actions

const explained = (error) => (error instanceof NoAnswer ? `${error.message}. Try again later, or at another member.` : error.message);

let closing = null; // the promise of the dialog's close event, which comes a moment after it has closed

// Returns whether the user has agreed. Without `yes`, the dialog only has the button OK.
async function showDialog(title, text, yes) {
  const dialog = byId("question");
  while (closing) await closing; // one answer must not count for two questions
  byId("title").textContent = title;
  byId("text").replaceChildren(...withCode(text));
  byId("yes").textContent = yes ?? "OK";
  byId("no").hidden = !yes;
  dialog.returnValue = "no";
  dialog.showModal();
  closing = new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  await closing;
  closing = null;
  return dialog.returnValue === "yes";
}

byId("members").addEventListener("click", async ({ target }) => {
  if (!target.matches("button")) return;
  const [to, row] = [Number(target.value), target.closest("tr")];
  const text = "The current leader transfers leadership. Writes wait for a few milliseconds, and no acknowledged write is lost.";
  if (!(await showDialog(`Make member ${to} the leader?`, text, "Make leader"))) return;
  row.focus(); // a leader has no such button, so the focus would be lost
  try {
    await ask("transfer", { to });
  } catch (error) {
    showDialog("The transfer was not confirmed", explained(error));
  }
});

byId("backup").addEventListener("click", () => whileBusy(byId("backup"), async () => {
  const text = "This member takes a snapshot in the background, and your browser downloads it. It contains all data.";
  if (!(await showDialog("Take a backup?", text, "Take a backup"))) return;
  let address;
  try {
    ({ address } = await ask("backup", {}));
    await download(address);
  } catch (error) {
    showDialog(address ? "The download was not confirmed" : "No backup was taken", explained(error));
  }
}));

// If a navigation to the address failed, the browser's error page would replace this one.
async function download(address) {
  element("a", { href: address, download: "" }).click();
  while (!(await ask("download")).is_sent) await new Promise((resolve) => setTimeout(resolve, DOWNLOAD_INTERVAL_MS));
}

byId("sample").addEventListener("click", () => whileBusy(byId("sample"), async () => {
  try {
    showTopKeys(await ask("top-keys", {}));
  } catch (error) {
    byId("top-keys").replaceChildren(empty("The sample failed: ", ...withCode(explained(error))));
  }
}));

keepRefreshing();
