// The dashboard. It asks its own member every two seconds for the state of all members, and carries out the user's actions.

import { LoginNeeded, NoAnswer, ask, logIn } from "./api.js";
import { hideBoard, setHealth, show, showStale } from "./board.js";
import { byId, empty } from "./elements.js";
import { showTopKeys } from "./usage.js";

const INTERVAL_MS = 2000;

async function refresh() {
  try {
    show(await askForState());
  } catch (error) {
    if (error instanceof LoginNeeded) return showLogin();
    showStale(error.message);
  }
  setTimeout(refresh, INTERVAL_MS);
}

// A member forgets its sessions when it restarts, and may need no password.
async function askForState() {
  try {
    return await ask("state");
  } catch (error) {
    if (!(error instanceof LoginNeeded)) throw error;
  }
  await logIn({});
  return ask("state");
}

// ---- logging in

function showLogin() {
  hideBoard();
  byId("login").hidden = false;
  byId("password").focus();
  setHealth("", "please log in");
}

byId("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  try {
    await logIn({ user: byId("user").value, password: byId("password").value });
    byId("login").hidden = true;
    byId("password").value = byId("wrong").textContent = "";
    refresh();
  } catch (error) {
    byId("wrong").textContent = error.message.startsWith("WRONGPASS") ? "The user or the password is wrong." : error.message;
  }
});

byId("logout").addEventListener("click", async () => {
  try {
    await ask("logout", {});
  } finally {
    sessionStorage.clear();
    location.reload();
  }
});

// ---- actions

const explained = (error) => (error instanceof NoAnswer ? `${error.message}. Try again later, or at another member.` : error.message);

async function whileDisabled(button, action) {
  button.disabled = true;
  try {
    await action();
  } finally {
    button.disabled = false;
  }
}

let closing = null; // the promise of the dialog's close event, which comes a moment after it has closed

// Returns whether the user has agreed.
async function confirmed(title, text, yes) {
  const dialog = byId("question");
  while (closing) await closing; // one answer must not count for two questions
  byId("title").textContent = title;
  byId("text").textContent = text;
  byId("yes").textContent = yes;
  dialog.returnValue = "no";
  dialog.showModal();
  closing = new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  await closing;
  closing = null;
  return dialog.returnValue === "yes";
}

byId("members").addEventListener("click", async ({ target }) => {
  if (!target.matches("button")) return;
  const to = Number(target.value);
  const text = "The current leader transfers leadership. Writes wait for a few milliseconds, and no acknowledged write is lost.";
  if (!(await confirmed(`Make member ${to} the leader?`, text, "Make leader"))) return;
  try {
    await ask("transfer", { to });
  } catch (error) {
    confirmed("The transfer was not confirmed", explained(error), "OK");
  }
});

byId("backup").addEventListener("click", async () => {
  const text = "This member takes a snapshot in the background, and your browser downloads it. It contains all data.";
  if (!(await confirmed("Take a backup?", text, "Take a backup"))) return;
  await whileDisabled(byId("backup"), async () => {
    try {
      location.href = (await ask("backup", {})).address;
    } catch (error) {
      confirmed("No backup was taken", explained(error), "OK");
    }
  });
});

byId("sample").addEventListener("click", () => whileDisabled(byId("sample"), async () => {
  try {
    showTopKeys(await ask("top-keys", {}));
  } catch (error) {
    byId("top-keys").replaceChildren(empty(`The sample failed: ${explained(error)}`));
  }
}));

refresh();
