// Pods that were refused an address.
import { read } from "./api.js";
import { count, h, link, section, table, time } from "./dom.js";
import { live } from "./live.js";

const ROWS_MAX = 50;

const COLUMNS = {
  Pod: ({ cluster, namespace, pod }) =>
    namespace ? link("pod", `${cluster}/${namespace}/${pod}`, `${namespace}/${pod}`) : pod.slice(0, 12),
  Node: (one) => link("node", one.node),
  Reason: (one) => [h("b", one.reason), h("small", one.message)],
  Count: (one) => count(one.count),
  Last: (one) => [time(one.last_wall_ms), h("small", `first ${time(one.first_wall_ms)}`)],
};

export function refusals(title, { cluster, ...filter } = {}) {
  const list = live(async () => {
    const { pods: all, dropped_until_wall_ms } = await read("Usage/ListRefusedPods", filter);
    const pods = all.filter((refused) => !cluster || refused.cluster === cluster);
    return [
      table(COLUMNS, pods.slice(0, ROWS_MAX), "None."),
      h(
        "p.muted",
        pods.length > ROWS_MAX && `These are the newest ${ROWS_MAX} of ${count(pods.length)}. `,
        +dropped_until_wall_ms > 0 && `Refusals up to ${time(dropped_until_wall_ms)} are no longer kept. `,
        "This list is one server's. ",
        h("code", "berthctl refusals"),
        " adds what earlier leaders refused.",
      ),
    ];
  });
  return section(title, list);
}
