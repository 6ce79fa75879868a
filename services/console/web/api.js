// Calls to the API, and the loop that repeats them while a page is open.

export const session = { may_read: true, may_change: false };

// The token of `berthctl console` leaves the address bar at once, so that no copied link has it.
export function takeToken() {
  const token = /^#token=([\w-]+)$/.exec(location.hash)?.[1];
  if (!token) return;
  localStorage.token = token;
  // It may be another user's.
  session.name = null;
  history.replaceState(null, "", "#/");
}

export async function request(path, body, timeoutMs = 15_000) {
  const headers = { "content-type": "application/json" };
  if (localStorage.token) headers.authorization = `Bearer ${localStorage.token}`;
  const signal = AbortSignal.timeout(timeoutMs);
  const response = await fetch(path, {
    method: body ? "POST" : "GET",
    headers,
    signal,
    body: JSON.stringify(body),
  }).catch(() => null);
  const answer = await response?.json().catch(() => null);
  if (answer && response.ok) return answer;
  const message = answer?.error?.message ?? "The server does not answer. Wait, or open the console of another server.";
  const error = new Error(message.replace(/^\w+_wall_ms:?/, "That time"));
  throw Object.assign(error, { passes: !answer || response.status >= 429, status: response?.status });
}

export const call = (method, fields = {}, timeoutMs) => request(`api/berth.v1.${method}`, fields, timeoutMs);

// Any replica answers, also without a leader.
export const read = (method, fields) => call(method, { ...fields, stale: true });

// The leader knows more, if there is one.
export const readLeader = (method, fields) => call(method, fields, 2500).catch(() => read(method, fields));

// A stale read shares a large cluster's findings with other readers. A follower's answer is not complete.
export async function readFindings() {
  const shared = await read("Usage/ListWarnings");
  return shared.complete ? shared : call("Usage/ListWarnings", {}, 2500).catch(() => shared);
}

export const pause = (ms) => new Promise((resume) => setTimeout(resume, ms));

// Runs `step` until the element has left the page. A hidden tab asks nothing.
export async function repeat(element, everyMs, step) {
  await step();
  for (await pause(everyMs); element.isConnected; await pause(everyMs)) {
    if (!document.hidden) await step();
  }
}
