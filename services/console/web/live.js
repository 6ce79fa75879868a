// Keeps every part of the open page up to date, and shows in the banner when a part is not.
import { checkLeader, read, session } from "./api.js";
import { button, h, problem, say, time, update } from "./dom.js";

const TICK_MS = 250;
const RETRY_MS = 2000;
// How much longer than the last time a refresh may take before its part counts as out of date.
const LATE_MS = 5000;
// A costly part rests this many times as long as it took to read, but at most `REST_MAX_MS`.
const REST_FACTOR = 9;
const REST_MAX_MS = 60_000;

const banner = document.querySelector("#banner");
const watchers = new Set();
let serverProblem = "";

// Calls `load` again and again, until `element` has left the page. `load` reads the data and shows them.
export class Watcher {
  // Shows the error while the part has no data yet. Later errors appear in the banner, and the old data stay.
  refusal = problem();
  pending = 0;

  constructor(element, load, { everyMs = 5000, isCostly = false } = {}) {
    Object.assign(this, { element, load, everyMs, isCostly });
    element.ariaBusy = true;
    watchers.add(this);
    this.refresh();
  }

  // Loads now, or after the load that is under way. Loads never overlap, so an old answer cannot replace a newer one.
  refresh() {
    if (this.pending < 2) {
      this.pending++;
      this.last = Promise.resolve(this.last).then(() => this.run());
    }
    return this.last;
  }

  async run() {
    const begunMs = Date.now();
    try {
      await this.load();
      const tookMs = Date.now() - begunMs;
      this.restMs = Math.max(this.everyMs, this.isCostly ? Math.min(REST_FACTOR * tookMs, REST_MAX_MS) : 0);
      this.lateAtMs = Date.now() + this.restMs + tookMs + LATE_MS;
      this.readAtMs = begunMs;
      this.error = undefined;
    } catch (error) {
      this.restMs = error.passes ? RETRY_MS : this.everyMs;
      this.error = error;
    }
    say(this.refusal, this.readAtMs ? "" : this.error.message);
    this.element.ariaBusy = null;
    this.endedMs = Date.now();
    this.pending--;
  }

  // The difference is negative after the computer's clock was set back.
  isDue() {
    return this.pending === 0 && Math.abs(Date.now() - this.endedMs) >= this.restMs;
  }

  isStale() {
    return this.readAtMs && (this.error || Date.now() > this.lateAtMs);
  }
}

const pageWatchers = () => [...watchers].filter(({ element }) => element !== banner && element.isConnected);

function refreshPage() {
  for (const watcher of pageWatchers()) watcher.refresh();
}

function showStaleness() {
  const stale = pageWatchers().filter((watcher) => watcher.isStale());
  const oldestMs = Math.min(...stale.map(({ readAtMs }) => readAtMs));
  const age = stale.length > 0 && `This page is out of date: it shows data from ${time(oldestMs)}.`;
  const cause = serverProblem || stale.find(({ error }) => error)?.error.message;
  say(banner, [age, cause].filter(Boolean).join(" "));
}

// A hidden tab reads nothing.
function tick() {
  for (const watcher of watchers) {
    if (!watcher.element.isConnected) watchers.delete(watcher);
    else if (!document.hidden && watcher.isDue()) watcher.refresh();
  }
  showStaleness();
}

async function checkServer() {
  const hadProblem = Boolean(serverProblem);
  const found = await checkLeader();
  // The pages "Sign in" and "No access" have no data that could be old.
  serverProblem = session.name && session.may_read ? found : "";
  if (hadProblem && !serverProblem) refreshPage();
}

export function startRefreshing() {
  new Watcher(banner, checkServer, { everyMs: RETRY_MS });
  setInterval(tick, TICK_MS);
  document.addEventListener("visibilitychange", tick);
  addEventListener("refresh", refreshPage);
}

// Returns an element that always has what `render` returns. Its method `refresh` reads again at once.
export function live(render, options) {
  const content = h("div");
  // A refusal such as "there is no such claim" is the current answer, so it replaces the old content.
  const showRefusal = (error) => {
    if (![400, 404, 409].includes(error.status)) throw error;
    return h("p.bad", { role: "alert" }, error.message);
  };
  const box = h("div", content);
  const watcher = new Watcher(box, async () => update(content, await render(content).catch(showRefusal)), options);
  box.prepend(watcher.refusal);
  box.refresh = () => watcher.refresh();
  return box;
}

// Returns a list that grows by a page at a time. A filtered page may be empty although more follow.
export function paged(method, fields, key, render) {
  let wanted = 100;
  const showMore = () => {
    wanted += 100;
    list.refresh();
  };
  const list = live(async () => {
    const items = [];
    let page = {};
    do {
      page = await read(method, { ...fields, page_token: page.next_page_token });
      items.push(...page[key]);
    } while (page.next_page_token && items.length < wanted);
    return [render(items), page.next_page_token && button("Show more", showMore)];
  });
  return list;
}
