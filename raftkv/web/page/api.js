// Requests to the page's own member. `web/console.py` answers them.

// A member that hangs keeps the connection. Without a limit, this page would go on saying that all is well.
const PATIENCE_MS = 7000; // a member waits some seconds for the others

// These can take minutes, so they have no limit of their own. They fail when another request, such as a refresh, times out.
const LONG = new Set(["backup", "top-keys", "transfer"]);
let hang = new AbortController();

export class LoginNeeded extends Error {}
export class NoAnswer extends Error {}

export async function ask(path, body) {
  const { token } = sessionStorage;
  const { answer, text } = await send(path, body);
  if (answer.status === 401) {
    if (path !== "login" && sessionStorage.token === token) delete sessionStorage.token;
    throw new LoginNeeded(reasonOf(answer, text));
  }
  if (!answer.ok) throw new Error(reasonOf(answer, text));
  return JSON.parse(text);
}

export async function logIn(login) {
  sessionStorage.token = (await ask("login", login)).token;
  sessionStorage.user = login.user ?? "";
}

async function send(path, body) {
  const options = { method: body ? "POST" : "GET", headers: { "X-Raftkv-Token": sessionStorage.token ?? "" }, body: JSON.stringify(body) };
  options.signal = LONG.has(path) ? hang.signal : AbortSignal.timeout(PATIENCE_MS);
  try {
    const answer = await fetch(`/api/${path}`, options);
    return { answer, text: await answer.text() };
  } catch {
    if (!options.signal.aborted) throw new NoAnswer("this member does not answer");
    hang.abort();
    hang = new AbortController();
    throw new NoAnswer("this member hangs, or is busy");
  }
}

// A member that is starting gives its reason as plain text, and a proxy has a page of its own.
function reasonOf(answer, text) {
  const type = answer.headers.get("Content-Type") ?? "";
  if (type.startsWith("application/json")) return JSON.parse(text).error;
  return (type.startsWith("text/plain") && text.trim()) || `this member does not answer (HTTP status ${answer.status})`;
}
