// Arithmetic on addresses as the server writes them. What people type is read by the server.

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
