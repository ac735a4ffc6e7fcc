// Requests to the page's own member. `web/console.py` answers them.

const PATIENCE_MS = { login: 7000, state: 7000, "top-keys": 20000 }; // a member waits some seconds for the others

export class LoginNeeded extends Error {}
export class NoAnswer extends Error {}

export async function ask(path, body) {
  if (!sessionStorage.token && path !== "login") throw new LoginNeeded("log in first");
  const { answer, text } = await send(path, body);
  if (answer.status === 401) throw new LoginNeeded(reasonOf(answer, text));
  if (!answer.ok) throw new Error(reasonOf(answer, text));
  return JSON.parse(text);
}

export async function logIn(login) {
  sessionStorage.token = (await ask("login", login)).token;
  sessionStorage.user = login.user ?? "";
}

async function send(path, body) {
  const options = { method: body ? "POST" : "GET", headers: { "X-Raftkv-Token": sessionStorage.token ?? "" }, body: JSON.stringify(body) };
  // A member that hangs keeps the connection. Without a limit, this page would go on saying that all is well.
  if (PATIENCE_MS[path]) options.signal = AbortSignal.timeout(PATIENCE_MS[path]);
  try {
    const answer = await fetch(`/api/${path}`, options);
    return { answer, text: await answer.text() };
  } catch {
    throw new NoAnswer(options.signal?.aborted ? "this member hangs, or is busy" : "this member does not answer");
  }
}

// A member that is starting gives its reason as plain text, and a proxy has a page of its own.
function reasonOf(answer, text) {
  const type = answer.headers.get("Content-Type") ?? "";
  if (type.startsWith("application/json")) return JSON.parse(text).error;
  return (type.startsWith("text/plain") && text.trim()) || `this member does not answer (HTTP status ${answer.status})`;
}
