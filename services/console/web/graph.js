// Draws workloads as boxes, and their calls as arrows. Ports are lines within the called box, so no labels collide.
import { count, h } from "./dom.js";
import { GUTTER_PX, layOut } from "./layout.js";

const NAME_HEIGHT_PX = 24;
const PORT_HEIGHT_PX = 17;
const LETTER_WIDTH_PX = 7.3;
const PADDING_PX = 7;
const TIP_PX = 8;
const ARROWS_MAX = 200;
const OUTSIDE_BOXES_MAX = 6;
const NAME_LETTERS_MAX = 24;
const PORTS_MAX = 3;
const MARKS = { allowed: "", unknown: "? ", audited: "! ", denied: "✕ " };
const LEGEND = `Blue boxes are the namespace's workloads, with their called ports. Thick arrows had open connections.
  Broken ones are denied (✕), audited (!) or unknown (?). Click a box to see only its calls.`;

// The name of the box that an end may share with others of its kind.
export const groupName = (end) => !end.workload && (end.kind === "node" ? "nodes" : "outside hosts");

const shortened = (name) => (name.length > NAME_LETTERS_MAX ? `${name.slice(0, 13)}…${name.slice(-10)}` : name);

// Nodes share one box, and so do outside hosts if they are many. Others' workloads get one box as callers and one as
// destinations, because the calls between them are not known here.
function boxFinder(flows, namespace) {
  const ends = flows.flatMap(({ source, destination }) => [source, destination]);
  const hosts = new Set(ends.filter((end) => !end.workload && end.kind !== "node").map((end) => end.address));
  const boxes = new Map();
  return (end, side) => {
    const host = end.kind === "node" || hosts.size > OUTSIDE_BOXES_MAX ? groupName(end) : end.address;
    const name = end.workload ? `${end.namespace}/${end.workload}` : host;
    const isOwn = end.namespace === namespace;
    const id = `${isOwn ? "own" : side} ${name}`;
    if (!boxes.has(id)) boxes.set(id, { id, name, isOwn, text: shortened(isOwn ? end.workload : name) });
    return boxes.get(id);
  };
}

// One arrow for each two boxes and verdict. The worst verdicts come first, and then the busiest arrows.
function arrowsOf(flows, namespace) {
  const box = boxFinder(flows, namespace);
  const all = flows.map((flow) => ({ ...flow, from: box(flow.source, "from"), to: box(flow.destination, "to") }));
  const groups = Map.groupBy(all, ({ from, to, verdict }) => `${from.id}>${to.id}>${verdict}`);
  const arrows = [...groups.values()].map((group) => {
    const [{ from, to, rank }] = group;
    const verdict = group[0].verdict in MARKS ? group[0].verdict : "unknown";
    const [calls, open] = ["calls", "open"].map((key) => group.reduce((sum, flow) => sum + flow[key], 0));
    const ports = [...new Set(group.map((flow) => flow.port || flow.protocol))].sort((one, other) => one - other);
    const listed = ports.slice(0, PORTS_MAX).join(", ") + (ports.length > PORTS_MAX ? ", …" : "");
    const title = `${from.name} → ${to.name}: ${count(calls)} ${verdict}, ${open ? `${count(open)} open, ` : ""}port ${listed}`;
    const style = open ? `${verdict}.open` : verdict;
    return { from, to, rank, verdict, style, title, label: MARKS[verdict] + listed, weight: calls + open };
  });
  return arrows.sort(
    (one, other) => one.rank - other.rank || other.weight - one.weight || one.title.localeCompare(other.title),
  );
}

function sizedBoxes(arrows) {
  const boxes = [...new Set(arrows.flatMap(({ from, to }) => [from, to]))];
  for (const box of boxes) {
    box.ports = [...new Map(arrows.filter(({ to }) => to === box).map((arrow) => [arrow.label, arrow])).values()];
    const letters = Math.max(box.text.length, ...box.ports.map(({ label }) => label.length));
    box.width = Math.ceil(letters * LETTER_WIDTH_PX) + 2 * PADDING_PX;
    box.height = NAME_HEIGHT_PX + box.ports.length * PORT_HEIGHT_PX;
  }
  return boxes.sort((one, other) => one.id.localeCompare(other.id));
}

const portY = (box, label) =>
  box.y + NAME_HEIGHT_PX + (box.ports.findIndex((port) => port.label === label) + 0.5) * PORT_HEIGHT_PX;

function drawBox(box, { chosen, choose }) {
  const { name, x, y, width, height } = box;
  const onclick = () => choose(name === chosen ? undefined : name);
  const onkeydown = (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    onclick();
  };
  return h(
    box.isOwn ? "g.box.own" : "g.box",
    { role: "button", tabindex: 0, "aria-pressed": `${name === chosen}`, "data-id": box.id, onclick, onkeydown },
    h("title", name),
    h("rect.frame", { x, y, width, height, rx: 4 }),
    h("rect.name", { x, y, width, height: NAME_HEIGHT_PX, rx: 4 }),
    h("text.name", { x: x + PADDING_PX, y: y + NAME_HEIGHT_PX / 2 }, box.text),
    box.ports.map(({ label, verdict }) => h(`text.${verdict}`, { x: x + PADDING_PX, y: portY(box, label) }, label)),
  );
}

// An arrow leaves beside its caller's name, and ends beside its port.
function drawArrow({ from, to, lanes, label, style, title }) {
  const leaving = to.x < from.x ? -1 : 1;
  const arriving = to.x > from.x ? 1 : -1;
  const edge = ({ x, width }, side) => (side > 0 ? x + width : x);
  const bend = (GUTTER_PX - TIP_PX) / 2;
  const curve = (x, y) => `c${leaving * bend},0 ${x - arriving * bend},${y} ${x},${y}`;
  let pen = { x: edge(from, leaving), y: from.y + NAME_HEIGHT_PX / 2 };
  let d = `M${pen.x},${pen.y}`;
  for (const lane of lanes) {
    d += `${curve(leaving * GUTTER_PX, lane.y - pen.y)}h${leaving * lane.width}`;
    pen = { x: edge(lane, leaving), y: lane.y };
  }
  const tip = { x: edge(to, -arriving), y: portY(to, label) };
  const tail = tip.x - arriving * TIP_PX;
  return h(
    `g.arrow.${style}`,
    h("title", title),
    h("path", { d: d + curve(tail - pen.x, tip.y - pen.y) }),
    h("polygon", { points: `${tip.x},${tip.y} ${tail},${tip.y - 4} ${tail},${tip.y + 4}` }),
  );
}

// The flows are rows of flows.js. `choice` has the name of the `chosen` box, and the function to `choose` another.
export function graph(flows, namespace, choice) {
  const all = arrowsOf(flows, namespace);
  const shown = all.slice(0, ARROWS_MAX);
  const boxes = sizedBoxes(shown);
  // Allowed calls come first, so they decide the layout and denials are drawn over them.
  const arrows = shown.toSorted((one, other) => other.rank - one.rank);
  const { width, height } = layOut(boxes, arrows);
  const image = {
    viewBox: `0 0 ${width} ${height}`,
    role: "group",
    "aria-label": `The calls of namespace ${namespace}. The table below lists them.`,
    style: { maxWidth: `${width}px`, minWidth: `${0.75 * width}px` },
  };
  const drawn = boxes.sort((one, other) => one.x - other.x || one.y - other.y).map((box) => drawBox(box, choice));
  const cut = `The drawing has only ${ARROWS_MAX} of ${count(all.length)} arrows. Narrow it with the filter.`;
  return h(
    "figure",
    all.length > ARROWS_MAX && h("p.warn", cut),
    h("div.scroll", h("svg.graph", image, arrows.map(drawArrow), drawn)),
    h("figcaption", LEGEND),
  );
}
