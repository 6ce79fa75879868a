// Keeps a page's settings in its address, so that Back, a reload and a shared link restore them.

let shownHash;

export const settings = () => Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]));

export function markShown() {
  shownHash = location.hash;
}

// An undefined value removes its setting. The old page stays while the next one loads, and must not change that address.
export function remember(changes) {
  if (location.hash !== shownHash) return;
  const kept = Object.entries({ ...settings(), ...changes }).filter(([, value]) => value !== undefined);
  const page = location.hash.split("?")[0] || "#/";
  history.replaceState(null, "", kept.length > 0 ? `${page}?${new URLSearchParams(kept)}` : page);
  markShown();
}
