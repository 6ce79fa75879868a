// The list of a subnet's addresses and pods.
import { h, link, podLink, say, swatch, time, utc } from "./dom.js";
import { List } from "./list.js";
import { settings } from "./query.js";

const COLUMNS = {
  Address: ["first", (row) => (row.first === row.last ? link("address", row.address) : row.address)],
  State: ["state", (row) => h("span.state", swatch(row.state), row.state)],
  Namespace: ["namespace", (row) => row.namespace],
  Pod: ["pod", (row) => (row.allocation ? podLink(row.allocation, row.pod) : row.pod)],
  Node: ["node", (row) => link("node", row.node)],
  Claim: ["claim", (row) => link("claim", row.claim)],
  Since: ["sinceMs", (row) => time(row.sinceMs)],
  Details: ["details", (row) => row.details],
};

const searchable = ({ address, state, namespace, pod, node, claim, details }) =>
  [address, state, namespace && `${namespace}/${pod}`, node, claim, details].join(" ");

export class AddressList {
  state = h("select", { name: "state", onchange: () => this.chooseState() }, h("option", { value: "" }, "All"));
  missing = h("p.warn");
  readAt = h("small");

  constructor(fileName, typed) {
    const { state } = settings();
    if (state) this.state.append(h("option", { selected: true }, state));
    this.list = new List({
      fileName,
      typed,
      columns: COLUMNS,
      exported: ["address", "state", "namespace", "pod", "node", "claim", "since", "details"],
      none: "Every address is free.",
      pageSize: 15,
      controls: h("label", "State", this.state),
      admits: (row) => !this.state.value || row.state === this.state.value,
      text: searchable,
      ranges: (row) => [row],
    });
    this.element = h("div", this.missing, this.list.element, this.readAt);
  }

  chooseState() {
    this.list.change({ state: this.state.value || undefined });
  }

  show({ rows, bits, missing, readAt }) {
    const offered = [...this.state.options].map(({ value }) => value);
    for (const state of new Set(rows.map(({ state }) => state)))
      if (!offered.includes(state)) this.state.append(h("option", state));
    say(this.missing, missing ? `This list is incomplete. ${missing}` : "");
    say(this.readAt, `Free addresses are not listed. Read at ${time(readAt)}.`);
    const listed = rows.map((row) => ({ ...row, bits, sinceMs: row.since, since: utc(row.since) }));
    this.list.setRows(listed, missing);
  }
}
