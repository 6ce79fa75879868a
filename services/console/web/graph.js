// Draws a namespace's workloads as boxes, and their calls as arrows from left to right.
import { count, h } from "./dom.js";

const BOX = { width: 200, height: 30 };
const STEP = { x: 290, y: 70 };
const MARGIN = 12;
// The namespace's own workloads take up to so many columns, between their callers and what they call.
const OWN_COLUMNS = 3;
const ARROWS_MAX = 80;
const OUTSIDE_BOXES_MAX = 6;
const LABEL_LETTERS_MAX = 24;
const PORTS_MAX = 3;
const MARKS = { allowed: "", denied: "✕ ", audited: "! " };

// Nodes share one box, because each probes its pods. So do outside hosts if they are many.
function boxNamer(flows, namespace) {
  const ends = flows.flatMap(({ source, destination }) => [source, destination]);
  const hosts = new Set(ends.filter((end) => !end.workload && end.kind !== "node").map((end) => end.address));
  return (end) => {
    if (end.workload && end.namespace === namespace) return { name: end.workload, isOwn: true };
    if (end.workload) return { name: `${end.namespace}/${end.workload}` };
    if (end.kind === "node") return { name: "nodes" };
    return { name: hosts.size > OUTSIDE_BOXES_MAX ? "outside hosts" : end.address };
  };
}

// One arrow for each two boxes and verdict. Those that are not allowed come first, and then the busiest.
function arrowsOf(flows, namespace) {
  const named = boxNamer(flows, namespace);
  const boxes = new Map();
  const box = (end, side) => {
    const { name, isOwn } = named(end);
    const id = `${isOwn ? "own" : side} ${name}`;
    if (!boxes.has(id)) boxes.set(id, { id, name, isOwn, column: isOwn ? 1 : side });
    return boxes.get(id);
  };
  const all = flows.map((flow) => ({ flow, from: box(flow.source, 0), to: box(flow.destination, OWN_COLUMNS + 1) }));
  const groups = Map.groupBy(all, ({ flow, from, to }) => `${from.id}>${to.id}>${flow.verdict}`);
  const arrows = [...groups.values()].map((group) => ({
    from: group[0].from,
    to: group[0].to,
    verdict: group[0].flow.verdict,
    calls: group.reduce((sum, { flow }) => sum + +flow.calls, 0),
    ports: [...new Set(group.map(({ flow }) => flow.port || flow.protocol))],
  }));
  const isAllowed = ({ verdict }) => verdict === "allowed";
  return arrows.sort((one, other) => isAllowed(one) - isAllowed(other) || other.calls - one.calls);
}

// A workload stands to the right of those that call it, as far as the columns and cycles allow. Returns the boxes with their places.
function layOut(arrows) {
  const isMutual = ({ from, to }) => arrows.some((other) => other.from === to && other.to === from);
  const inner = arrows.filter((arrow) => arrow.from.isOwn && arrow.to.isOwn && !isMutual(arrow));
  for (let round = 1; round < OWN_COLUMNS; round++) {
    for (const { from, to } of inner) to.column = Math.max(to.column, Math.min(from.column + 1, OWN_COLUMNS));
  }
  const boxes = [...new Set(arrows.flatMap(({ from, to }) => [from, to]))];
  boxes.sort((one, other) => one.column - other.column || one.name.localeCompare(other.name));
  const columns = [...Map.groupBy(boxes, ({ column }) => column).values()];
  for (const [place, column] of columns.entries()) {
    // Every other column stands half a step lower, so that a long arrow passes between its boxes.
    for (const [row, box] of column.entries())
      Object.assign(box, { x: MARGIN + place * STEP.x, y: MARGIN + (row + (place % 2) / 2) * STEP.y });
  }
  return boxes;
}

function drawBox({ name, isOwn, x, y }) {
  const label = name.length > LABEL_LETTERS_MAX ? `${name.slice(0, 14)}…${name.slice(-9)}` : name;
  const text = h("text", { x: x + BOX.width / 2, y: y + 20, "text-anchor": "middle" }, label);
  return h(isOwn ? "g.box.own" : "g.box", h("title", name), h("rect", { x, y, rx: 6, ...BOX }), text);
}

// An arrow that cannot go to the right ends on its box's right side. `turn` spreads those that end at one box.
function drawArrow({ from, to, verdict, calls, ports }, turn) {
  const goesRight = to.x > from.x;
  const direction = goesRight ? 1 : -1;
  const start = { x: from.x + BOX.width, y: from.y + BOX.height / 2 - (from === to ? 10 : 0) };
  const end = { x: goesRight ? to.x : to.x + BOX.width, y: to.y + BOX.height / 2 + [0, 10, -10][turn % 3] };
  const bend = (STEP.x - BOX.width) / 2;
  const d = `M${start.x},${start.y} C${start.x + bend},${start.y} ${end.x - direction * bend},${end.y} ${end.x},${end.y}`;
  const tail = end.x - direction * 8;
  const listed = ports.slice(0, PORTS_MAX).join(", ") + (ports.length > PORTS_MAX ? ", …" : "");
  const label = { x: tail - direction * 2, y: end.y - 3, "text-anchor": goesRight ? "end" : "start" };
  return h(
    `g.arrow.${verdict in MARKS ? verdict : "allowed"}`,
    h("title", `${from.name} → ${to.name}: ${count(calls)} ${verdict}, port ${listed}`),
    h("path", { d }),
    h("polygon", { points: `${end.x},${end.y} ${tail},${end.y - 4} ${tail},${end.y + 4}` }),
    h("text", label, MARKS[verdict], listed),
  );
}

// The flows are summed up by workload.
export function graph(flows, namespace) {
  const all = arrowsOf(flows, namespace);
  const arrows = all.slice(0, ARROWS_MAX);
  const boxes = layOut(arrows);
  const width = Math.max(...boxes.map(({ x }) => x)) + STEP.x;
  const height = Math.max(...boxes.map(({ y }) => y)) + BOX.height + MARGIN;
  const drawn = [...Map.groupBy(arrows, ({ to }) => to).values()].map((toOneBox) => toOneBox.map(drawArrow));
  const image = {
    viewBox: `0 0 ${width} ${height}`,
    role: "img",
    "aria-label": `The calls of namespace ${namespace}. The table below lists them.`,
    style: { maxWidth: `${width}px`, minWidth: `${0.75 * width}px` },
  };
  const cut = all.length > ARROWS_MAX && ` The drawing has only ${ARROWS_MAX} of ${count(all.length)} arrows.`;
  return h(
    "figure",
    h("div.scroll", { tabindex: 0 }, h("svg.graph", image, drawn, boxes.map(drawBox))),
    h("figcaption", "Blue boxes are the namespace's workloads. Dashed arrows are denied (✕) or audited (!).", cut),
  );
}
