// A layered layout, after Sugiyama: each box stands to the right of its callers. An arrow gets a free lane in every
// column that it crosses, and bends only between columns, so it never passes behind a box.

const MARGIN_PX = 6;
export const GUTTER_PX = 88;
const BOX_GAP_PX = 14;
const LANE_GAP_PX = 8;
const SWEEPS = 24;

function reaches(start, goal) {
  const found = new Set([start]);
  for (const box of found) for (const next of box.after) found.add(next);
  return found.has(goal);
}

// The arrow that would close a cycle runs backwards.
function assignColumns(boxes, arrows) {
  for (const { from, to } of arrows.filter(({ from, to }) => from !== to)) {
    if (reaches(to, from)) to.after.push(from);
    else from.after.push(to);
  }
  const push = (box, column) => {
    if (box.column >= column) return;
    box.column = column;
    for (const next of box.after) push(next, column + 1);
  };
  for (const box of boxes) push(box, 0);
  // A box without callers moves up to what it calls, which shortens its arrows.
  for (const box of boxes.filter(({ column, after }) => column === 0 && after.length > 0))
    box.column = Math.min(...box.after.map(({ column }) => column)) - 1;
}

// Arrows of one style share lanes if they have one source or one target, so no junction suggests a call that was not made.
function assignLanes(arrows) {
  const lanes = new Map();
  const bundlesOf = ({ from, to, label, style }) => [`${style} from ${from.id}`, `${style} to ${to.id} ${label}`];
  const bundles = Map.groupBy(arrows.flatMap(bundlesOf), (id) => id);
  for (const arrow of arrows) {
    const { from, to } = arrow;
    const [bundle] = bundlesOf(arrow).sort((one, other) => bundles.get(other).length - bundles.get(one).length);
    const step = Math.sign(to.column - from.column);
    arrow.lanes = [];
    for (let column = from.column + step; column !== to.column; column += step) {
      const id = `${column} ${bundle}`;
      if (!lanes.has(id)) lanes.set(id, { column, width: 0, height: 0, middle: 0, neighbours: new Set() });
      arrow.lanes.push(lanes.get(id));
    }
    const route = [from, ...arrow.lanes, to];
    for (const [at, place] of route.slice(1).entries()) {
      place.neighbours.add(route[at]);
      route[at].neighbours.add(place);
    }
  }
  return lanes.values();
}

// Moves a column's boxes and lanes towards those of their neighbours that `pulls` accepts, and then apart.
function align(column, pulls) {
  for (const place of column) {
    const pulling = [...place.neighbours].filter(pulls);
    if (pulling.length > 0) place.middle = pulling.reduce((sum, { middle }) => sum + middle, 0) / pulling.length;
  }
  column.sort((one, other) => one.middle - other.middle);
  const room = ({ height }) => (height ? height + BOX_GAP_PX : LANE_GAP_PX) / 2;
  const spread = (places, sign) => {
    let edge = -Infinity;
    return places.map((place) => {
      edge = Math.max(edge + room(place), sign * place.middle) + room(place);
      return sign * (edge - room(place));
    });
  };
  const downwards = spread(column, 1);
  const upwards = spread(column.toReversed(), -1).reverse();
  for (const [at, place] of column.entries()) place.middle = (downwards[at] + upwards[at]) / 2;
}

// Gives each arrow its `lanes`, and each box and lane `x`, `y` and its column's `width`. Returns the drawing's size.
// Earlier arrows win the direction from left to right.
export function layOut(boxes, arrows) {
  for (const box of boxes) Object.assign(box, { column: -1, middle: 0, after: [], neighbours: new Set() });
  assignColumns(boxes, arrows);
  const places = [...boxes, ...assignLanes(arrows)];
  const columns = Object.values(Object.groupBy(places, ({ column }) => column));
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    // Pulls from one side untangle the arrows, and the later ones from both sides straighten them.
    const isLate = sweep >= SWEEPS / 2;
    const side = sweep % 2 ? 1 : -1;
    for (const column of side < 0 ? columns : columns.toReversed())
      align(column, (other) => isLate || other.column === column[0].column + side);
  }
  const top = Math.min(...places.map(({ middle, height }) => middle - height / 2)) - MARGIN_PX;
  let x = MARGIN_PX;
  for (const column of columns) {
    const width = Math.max(...column.map((place) => place.width));
    for (const place of column)
      Object.assign(place, { x, width, y: Math.round(place.middle - place.height / 2 - top) });
    x += width + GUTTER_PX;
  }
  return { width: x - GUTTER_PX / 2, height: Math.max(...places.map(({ y, height }) => y + height)) + MARGIN_PX };
}
