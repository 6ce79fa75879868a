// The time slider. One request is under way at a time, and the next asks for wherever the slider is by then.
import { pause, read, repeat } from "./api.js";
import { button, form, h, moment, problem, say, time, timeField } from "./dom.js";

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
    { onchange: () => this.place() },
    Object.keys(SPANS).map((name) => h("option", name)),
  );
  play = button("Replay", () => (this.replaying ? this.stop() : this.replay()));
  shown = h("b", "Now");
  ends = h("small");
  refusal = problem();

  // `first` is the present's map. `show` gets each map and its moment; none means now.
  constructor(first, at, show) {
    Object.assign(this, { map: first, show });
    const jump = form(timeField("Go to", "at", at), "Show", (said) => this.jump(moment(said.at)));
    const buttons = h(
      "div.row",
      this.play,
      button("Now", () => this.jump()),
      h("label", "Slider covers", this.span),
    );
    this.element = h("div", h("p", "Showing: ", this.shown), this.slider, this.ends, buttons, jump, this.refusal);
    show(first);
    this.jump(at);
    repeat(this.element, 2000, () => this.at || this.seek());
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
      const error = await this.frame(at).catch((error) => error);
      say(this.refusal, error?.message ?? "");
      if (error?.passes) await pause(200);
      done = !this.element.isConnected || (at === this.at && !error?.passes);
    }
  }

  async frame(at) {
    this.map = await read("Usage/GetAddressMap", { vswitch: this.map.vswitch, cidr: this.map.cidr, at_wall_ms: at });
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
