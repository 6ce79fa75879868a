// Why a question about the past found nothing.
import { read } from "./api.js";
import { time } from "./dom.js";

const NAMES = ["address", "cluster", "namespace", "pod", "workload", "node", "claim", "vswitch", "eni"];

// One of the server's, with its times in the reader's zone.
export function sentence(text) {
  const local = text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (utc) => time(Date.parse(utc)));
  return local.replace(/^[a-z](?![A-Z]|\w*:)/, (letter) => letter.toUpperCase()).replace(/[^.?]$/, "$&.");
}

export async function hints(filter) {
  const fields = [...NAMES, "from_wall_ms", "until_wall_ms"].map((name) => [name, filter[name]]);
  const unchecked = { hints: ["the server could not check the names; check their spelling and letter case"] };
  const answer = await read("Usage/ListHints", Object.fromEntries(fields)).catch(() => unchecked);
  return answer.hints.map(sentence);
}
