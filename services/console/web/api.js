// Calls to the API, and the choice between the leader's answer and the answering server's own.

const LEADER_TIMEOUT_MS = 2500;
const NO_LEADER = "This server reaches no leader, so the pages may be out of date. See Cluster.";

// Aborted while the leader cannot be asked. That ends the reads that wait for it, and makes new reads skip it.
let leaderCalls = new AbortController();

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

export async function request(path, body, timeoutMs = 15_000, cancel = undefined) {
  const headers = { "content-type": "application/json" };
  if (localStorage.token) headers.authorization = `Bearer ${localStorage.token}`;
  const signal = AbortSignal.any([AbortSignal.timeout(timeoutMs), cancel].filter(Boolean));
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
  const passes = !answer || response.status >= 429;
  throw Object.assign(error, { passes, status: response?.status, leader: answer?.error?.leader_endpoint });
}

export const call = (method, fields = {}, ...limits) => request(`api/berth.v1.${method}`, fields, ...limits);

const readStale = (method, fields, timeoutMs) => call(method, { ...fields, stale: true }, timeoutMs);

// Reads from the leader, as berthctl does. If that is impossible, the server answers from its own data.
export async function read(method, fields, timeoutMs) {
  try {
    return await call(method, fields, timeoutMs, leaderCalls.signal);
  } catch (error) {
    if (!error.passes) throw error;
    return readStale(method, fields, timeoutMs);
  }
}

// Finds out whether the leader can be asked. Returns why the answers may be old, or "" if they are current.
export async function checkLeader() {
  try {
    await call("Admin/ListMembers", {}, LEADER_TIMEOUT_MS);
    if (leaderCalls.signal.aborted) leaderCalls = new AbortController();
    return "";
  } catch (error) {
    if (!error.passes) return error.message;
    leaderCalls.abort();
    // A follower cannot forward a call that came with a certificate. It names its leader, so its own data are current.
    if (error.leader) return "";
    return call("Admin/ClusterStatus", {}, LEADER_TIMEOUT_MS).then(
      () => NO_LEADER,
      ({ message }) => message,
    );
  }
}

// A stale read shares a large cluster's findings with other readers. A follower's answer is not complete.
export async function readFindings() {
  const shared = await readStale("Usage/ListWarnings");
  return shared.complete ? shared : read("Usage/ListWarnings");
}

export const pause = (ms) => new Promise((resume) => setTimeout(resume, ms));
