// Turns what the user asks about into the history query that `berthctl history` sends for the same question.
import { plainAddress, typedSpan } from "./address.js";

const isLiteral = (name) => Boolean(name) && !/[*?]/.test(name);
// The indexes of pods and claims are case-sensitive. Only a claim's key, after "=", may have capitals.
const isExact = (name) => isLiteral(name) && !/[A-Z]/.test(name.split("=")[0]);
const isName = (text) => !text.includes(":") && /^[^.]*[\p{L}*]/u.test(text);
const isAddress = (text) => Boolean(typedSpan(plainAddress(text)));
const withoutEmpty = (fields) => Object.fromEntries(Object.entries(fields).filter(([, value]) => value));

// Returns the filter for the History page's fields Kind and Name. The text's form tells an address from a pod.
export function namedFilter(kind, name) {
  if (!name) return {};
  if (kind !== "address" && kind !== "pod") return { [kind]: name };
  if (!isName(name)) return { address: name };
  if (name.includes("=")) return { claim: name };
  const [, cluster, pod] = /^([^/]+)\/([^/]+\/[^/]+)$/.exec(name) ?? [];
  return cluster ? { cluster, pod } : { pod: name };
}

// Moves the addresses among the filter's words to its address. The server searches for words only in texts and names.
export function withAddressesOfWords(filter) {
  const words = filter.words?.match(/[^\s,]+/g) ?? [];
  const addresses = words.filter(isAddress).map(plainAddress);
  if (filter.address) return { ...filter, address: plainAddress(filter.address) };
  if (addresses.length === 0) return filter;
  return { ...filter, address: addresses.join(","), words: words.filter((word) => !isAddress(word)).join(" ") };
}

// Returns the one exact name that the server looks up in an index. The most selective name is preferred.
function subjectOf(holders) {
  const { address, pod, claim, cluster, node, vswitch } = holders;
  if (address && !/[-/]/.test(address) && typedSpan(address)) return { address };
  if (isExact(pod) && /^[^/]+\/[^/]+$/.test(pod)) return { pod };
  if (isExact(claim) && !cluster && /^([^/]+\/){1,2}[^/]+$/.test(claim))
    return { claim: claim.split("/").length === 2 ? `default/${claim}` : claim };
  if (isLiteral(node)) return { node };
  // The index of subnets has only the changes of their settings, which would match no other name.
  return isLiteral(vswitch) && Object.keys(holders).length === 1 ? { vswitch } : {};
}

// Returns the fields of a ListHistory request for a filter.
export function historyRequest({ eni, by, words, from_wall_ms, until_wall_ms, ...names }) {
  const holders = withoutEmpty(names);
  const subject = eni ? { eni } : subjectOf(holders);
  const indexed = { ...subject, ...(isLiteral(holders.namespace) && { namespace: holders.namespace }) };
  const isFullyIndexed = Object.keys(holders).every((name) => name in indexed);
  return {
    ...indexed,
    ...withoutEmpty({ by, words, from_wall_ms, until_wall_ms }),
    holders: isFullyIndexed ? undefined : { ...holders, claim: subject.claim ?? holders.claim },
    with_reservations: Boolean(holders.address),
  };
}
