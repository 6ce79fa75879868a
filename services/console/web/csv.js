// Files for spreadsheets, by RFC 4180.
import { h } from "./dom.js";

// An apostrophe keeps a spreadsheet from running text as a formula, also where it splits cells at semicolons or tabs.
function cell(value) {
  const text = `${value ?? ""}`.replace(/(^|[;\t\r\n])(?=[ "]*[=+\-@])/g, "$1'");
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

export function download(name, rows) {
  const lines = rows.map((row) => `${row.map(cell).join(",")}\r\n`);
  // Excel reads UTF-8 only after a byte order mark.
  save(name, new Blob(["\ufeff", ...lines], { type: "text/csv" }));
}

export function save(name, blob) {
  const href = URL.createObjectURL(blob);
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
