// Arithmetic on addresses, and their usual spellings. The server still validates what people type.

export function parseCidr(cidr) {
  const [text, length] = cidr.split("/");
  const bits = text.includes(":") ? 128 : 32;
  const [head, tail = []] = text.split("::").map((half) => half.split(/[.:]/).filter(Boolean));
  const parts =
    bits === 32 ? head : [...head, ...Array(8 - head.length - tail.length).fill(0), ...tail].map((part) => `0x${part}`);
  const first = parts.reduce((sum, part) => (sum << BigInt(bits / parts.length)) + BigInt(part), 0n);
  return { first, bits, hostBits: bits - (length ?? bits) };
}

export function addressAt({ first, bits }, offset) {
  const digits = (first + BigInt(offset)).toString(16).padStart(bits / 4, "0");
  if (bits === 32)
    return digits
      .match(/../g)
      .map((byte) => parseInt(byte, 16))
      .join(".");
  return new URL(`http://[${digits.match(/..../g).join(":")}]`).hostname.slice(1, -1);
}

// The network with so many host bits around an address.
export function around({ first, bits }, offset, hostBits) {
  const network = ((first + BigInt(offset)) >> BigInt(hostBits)) << BigInt(hostBits);
  return `${addressAt({ first: network, bits }, 0)}/${bits - hostBits}`;
}

export const cidrText = (network) => around(network, 0, network.hostBits);

// An address, a CIDR or "FIRST-LAST", as numbers.
export function parseRange(text) {
  const [from, to = from] = text.split("-").map(parseCidr);
  return { first: from.first, last: to.first | ((1n << BigInt(to.hostBits)) - 1n), bits: from.bits };
}

export function rangeText({ first, last, bits }) {
  return [...new Set([first, last])].map((end) => addressAt({ first: end, bits }, 0)).join("-");
}

// What was typed into a filter, if it is an address or a CIDR.
export function typedRange(word) {
  const [, address, length] = /^([\da-f:.]+)(?:\/(\d{1,3}))?$/i.exec(word) ?? [];
  const isIpv4 = /^(\d{1,3}\.){3}\d{1,3}$/.test(address) && address.split(".").every((byte) => byte < 256);
  const isIpv6 = !word.includes(".") && URL.canParse(`http://[${address}]`);
  if (!(isIpv4 || isIpv6) || length > (isIpv4 ? 32 : 128)) return null;
  return parseRange(cidrText(parseCidr(word)));
}

// Parses an address, a CIDR or a range such as 10.0.3.9-10.0.3.20 or 10.0.3.9-20. Returns null for any other text.
export function typedSpan(text) {
  const [start, end, ...rest] = text.split(/[-\u2010\u2011\u2013\u2014]/).map((part) => part.trim());
  if (end === undefined) return typedRange(start);
  const from = typedRange(start);
  const to = typedRange(/[.:]/.test(end) ? end : start.replace(/[^.:]*$/, () => end));
  const isValid = rest.length === 0 && from && from.bits === to?.bits && from.first <= to.first && !text.includes("/");
  return isValid ? { ...from, last: to.last } : null;
}

// Returns the bare address if the text is one address as logs write it, such as 10.0.3.7/24 or [fd00::7]:443.
// Returns any other text unchanged.
export function plainAddress(text) {
  const bare = text
    .trim()
    .replace(/^\[(.*)\](:\d+)?$/, "$1")
    .replace(/^::ffff:(?=\d+\.)/i, "")
    .replace(/^([\d.]{7,}):\d+$/, "$1");
  const range = typedRange(bare);
  if (!range) return text;
  const address = parseCidr(bare);
  return range.first === address.first && range.first !== range.last ? bare : addressAt(address, 0);
}
