// The time slider. One request is under way at a time, and the next asks for wherever the slider is by then.
import { pause, read } from "./api.js";
import { button, form, h, problem, say, time, timeField } from "./dom.js";
import { Watcher } from "./live.js";
import { remember, settings } from "./query.js";

const STEPS = 1000;
const REPLAY_MS = 20_000;
const SPANS = { "All history": Infinity, Week: 604_800_000, Day: 86_400_000, Hour: 3_600_000, "5 minutes": 300_000 };

export class Player {
  slider = h("input", {
    type: "range",
    max: STEPS,
    value: STEPS,
    "aria-label": "Time",
    oninput: () => this.seek(this.momentAt(this.slider.value)),
  });
  span = h(
    "select",
    { onchange: () => this.chooseSpan() },
    Object.keys(SPANS).map((name) => h("option", { selected: name === settings().covers }, name)),
  );
  play = button("Replay", () => (this.replaying ? this.stop() : this.replay()));
  shown = h("b", "Now");
  ends = h("small");
  refusal = problem();

  // `first` is the present's map. `show` gets each map and its moment; none means now.
  constructor(first, at, show) {
    Object.assign(this, { map: first, show });
    const jump = form(timeField("Go to", "at", at), "Show", (said) => this.jump(said.at));
    const buttons = h(
      "div.row",
      this.play,
      button("Now", () => this.jump()),
      h("label", "Slider covers", this.span),
    );
    this.element = h("div", h("p", "Showing: ", this.shown), this.slider, this.ends, buttons, jump, this.refusal);
    show(first);
    this.jump(at);
    new Watcher(this.element, () => this.followPresent(), { everyMs: 2000 });
  }

  // Reads the map again, unless it shows the past.
  async followPresent() {
    if (this.shownAt) return;
    await this.want(this.at);
    if (this.error) throw this.error;
  }

  chooseSpan() {
    remember({ covers: this.span.selectedIndex > 0 ? this.span.value : undefined });
    this.place();
  }

  // Lays the slider's span around the moment.
  place() {
    const [span, now] = [SPANS[this.span.value], +this.map.now_wall_ms];
    this.to = Math.min(now, (this.at ?? now) + span / 2);
    this.from = Math.max(this.map.earliest_wall_ms, this.to - span);
    this.endsNow = this.to === now;
    this.slider.value = this.at ? (STEPS * (this.at - this.from)) / (this.to - this.from) : STEPS;
    say(this.ends, `${time(this.from)} to ${this.endsNow ? "now" : time(this.to)}`);
  }

  momentAt(step) {
    return step >= STEPS && this.endsNow ? undefined : Math.round(this.from + ((this.to - this.from) * step) / STEPS);
  }

  jump(at) {
    this.seek(at);
    this.place();
  }

  seek(at) {
    this.stop();
    this.refusedMoment = "";
    return this.want(at);
  }

  want(at) {
    this.at = at;
    this.slider.ariaValueText = time(at) || "now";
    return (this.loading ??= this.load().finally(() => (this.loading = null)));
  }

  async load() {
    for (let done = false; !done;) {
      const at = this.at;
      this.error = await this.frame(at).catch((error) => error);
      const passes = this.error?.passes;
      if (this.error && !passes && at && at === this.at) this.returnToShown();
      say(this.refusal, this.error?.message ?? this.refusedMoment);
      if (passes) await pause(200);
      done = !this.element.isConnected || (at === this.at && !passes);
    }
  }

  // Handles a moment that has no map. The controls return to the shown map, so a map of the present goes on refreshing.
  returnToShown() {
    this.refusedMoment = this.error.message;
    this.stop();
    this.want(this.shownAt);
    this.place();
  }

  async frame(at) {
    const map = await read("Usage/GetAddressMap", { vswitch: this.map.vswitch, cidr: this.map.cidr, at_wall_ms: at });
    // The server answers for the next minute with the present state, in case the caller's clock is ahead.
    if (at > +map.now_wall_ms) throw new Error("That time is in the future; choose an earlier time");
    this.map = map;
    this.shownAt = at;
    say(this.shown, time(at) || "Now");
    if (!this.at) this.place();
    this.show(this.map, at);
  }

  async replay() {
    const run = (this.replaying = { begun: performance.now(), from: this.slider.value % STEPS });
    say(this.play, "Pause");
    while (this.replaying === run && this.element.isConnected) {
      this.slider.value = run.from + (STEPS * (performance.now() - run.begun)) / REPLAY_MS;
      if (this.slider.value >= STEPS) this.stop();
      await Promise.all([this.want(this.momentAt(this.slider.value)), pause(50)]);
    }
  }

  stop() {
    this.replaying = null;
    say(this.play, "Replay");
  }
}
