// The picture of up to 65,536 addresses. Blocks of 256 lie in reading order, and so do the addresses in each.
import { addressAt, around, parseCidr } from "./address.js";
import { count, fill, h, swatch } from "./dom.js";

// By the API's letter.
const STATES = {
  0: ["outside", "not in the subnet yet"],
  1: ["free", "ready for a pod"],
  2: ["reserved", "the cloud is assigning it"],
  3: ["idle", "kept warm by a node"],
  4: ["bound", "a pod has it"],
  5: ["cooling", "resting after a release"],
  6: ["releasing", "going back to the cloud"],
  7: ["held", "kept for a static pod"],
  8: ["disputed", "its old holder may live"],
  9: ["quarantined", "perhaps in use"],
  a: ["foreign", "another host has it"],
  b: ["excluded", "never given out"],
  r: ["reservation", "kept for an owner"],
};
const WIDTH = 1024;
const KEYS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

const sides = (bits) => [2 ** Math.ceil(bits / 2), 2 ** Math.floor(bits / 2)];

function tally(states) {
  const counts = new Uint32Array(128);
  for (let at = 0; at < states.length; at++) counts[states.charCodeAt(at)]++;
  return Object.entries(STATES)
    .map(([letter, state]) => [counts[letter.charCodeAt(0)], ...state])
    .filter(([number]) => number);
}

// A cell is what one can point at: an address, or in a larger map a block of 256.
export class AddressMap {
  legend = h("ul.legend", { "aria-label": "Addresses by state" });
  cursor = null;

  // `point` and `open` get a cell.
  constructor({ point, open }) {
    this.point = point;
    this.canvas = h("canvas", {
      tabindex: 0,
      role: "application",
      "aria-label": "Address map. Arrow keys move, and Enter opens a block or an address.",
      ontheme: () => ((this.colours = null), this.paint()),
      onfocus: () => this.move(this.cursor ?? [0, 0]),
      onpointermove: (event) => this.move(this.under(event)),
      onclick: (event) => (this.move(this.under(event)), open(this.cell())),
      onkeydown: (event) => (event.key === "Enter" ? open(this.cell()) : this.step(event)),
    });
  }

  show({ cidr, states }) {
    this.network = parseCidr(cidr);
    this.states = states;
    this.cellBits = this.network.hostBits > 8 ? 8 : 0;
    this.grid = sides(this.network.hostBits - this.cellBits);
    const entry = ([number, state, meaning]) =>
      h("li", swatch(state), h("b", `${count(number)} ${state}`), h("span.muted", ` · ${meaning}`));
    fill(this.legend, tally(states).map(entry));
    this.paint();
    if (this.cursor) this.point(this.cell());
  }

  // Of the first address of a cell.
  offset(x, y) {
    return (y * this.grid[0] + x) << this.cellBits;
  }

  cell() {
    const offset = this.offset(...this.cursor);
    const states = tally(this.states.slice(offset, offset + 2 ** this.cellBits));
    if (!this.cellBits) return { address: addressAt(this.network, offset), summary: states[0][1] };
    return {
      cidr: around(this.network, offset, this.cellBits),
      summary: states.map(([number, state]) => `${number} ${state}`).join(", "),
    };
  }

  under({ offsetX, offsetY }) {
    return [offsetX, offsetY].map((offset) => Math.floor((offset * this.grid[0]) / this.canvas.clientWidth));
  }

  step(event) {
    if (!KEYS[event.key] || event.altKey) return;
    event.preventDefault();
    this.move(this.cursor.map((at, axis) => at + KEYS[event.key][axis]));
  }

  move(to) {
    const cursor = to.map((at, axis) => Math.max(0, Math.min(at, this.grid[axis] - 1)));
    if (`${cursor}` === `${this.cursor}`) return;
    this.cursor = cursor;
    this.paint();
    this.point(this.cell());
  }

  // The style sheet has the colours, and only an element on the page resolves them for the theme.
  colour(name) {
    this.colours ??= {};
    if (!this.colours[name]) {
      const probe = document.body.appendChild(swatch(name));
      this.colours[name] = getComputedStyle(probe).backgroundColor.match(/\d+/g).map(Number);
      probe.remove();
    }
    return this.colours[name];
  }

  // A pixel for each address.
  image() {
    const [width, height] = sides(this.network.hostBits);
    const [image, palette] = [new ImageData(width, height), new Uint8Array(4 * 128)];
    for (const [letter, [state]] of Object.entries(STATES))
      palette.set([...this.colour(state), 255], 4 * letter.charCodeAt(0));
    const [pixels, colours] = [new Uint32Array(image.data.buffer), new Uint32Array(palette.buffer)];
    const [shift, side] = [this.cellBits / 2, 2 ** (this.cellBits / 2)];
    const at = (x, y) => this.offset(x >> shift, y >> shift) + (y % side) * side + (x % side);
    for (let y = 0; y < height; y++) {
      for (let x = 0; x < width; x++) pixels[y * width + x] = colours[this.states.charCodeAt(at(x, y))];
    }
    const small = new OffscreenCanvas(width, height);
    small.getContext("2d").putImageData(image, 0, 0);
    return small;
  }

  paint() {
    const [columns, rows] = this.grid;
    const size = WIDTH / columns;
    const pen = Object.assign(this.canvas, { width: WIDTH, height: rows * size }).getContext("2d");
    Object.assign(pen, { imageSmoothingEnabled: false, lineWidth: 2, strokeStyle: `rgb(${this.colour("card")})` });
    Object.assign(pen, { font: "21px system-ui", textAlign: "center", textBaseline: "middle" });
    pen.drawImage(this.image(), 0, 0, WIDTH, rows * size);
    for (let y = 0; y < rows; y++) {
      for (let x = 0; x < columns; x++) {
        pen.strokeRect(x * size, y * size, size, size);
        if (!this.cellBits) this.label(pen, this.offset(x, y), (x + 0.5) * size, (y + 0.5) * size);
      }
    }
    Object.assign(pen, { lineWidth: 5, strokeStyle: `rgb(${this.colour("text")})` });
    if (this.cursor) pen.strokeRect(this.cursor[0] * size + 2, this.cursor[1] * size + 2, size - 4, size - 4);
  }

  label(pen, offset, x, y) {
    const [red, green, blue] = this.colour(STATES[this.states[offset]][0]);
    pen.fillStyle = 0.3 * red + 0.6 * green + 0.1 * blue > 120 ? "black" : "white";
    pen.fillText(addressAt(this.network, offset).split(/[.:]/).pop() || "0", x, y);
  }
}
