// Connections that NetworkPolicies have denied.
import { call } from "./api.js";
import { count, field, form, go, h, link, section, table, time } from "./dom.js";
import { live } from "./live.js";

const ROWS_MAX = 200;

const end = (pod, address) => (pod ? [link("pod", pod), h("small", address)] : link("address", address));

const COLUMNS = {
  From: (one) => end(one.source_pod, one.source),
  To: (one) => end(one.destination_pod, one.destination),
  Port: (one) => (one.port ? `${one.protocol}/${one.port}` : one.protocol),
  Direction: (one) => (one.egress ? "egress" : "ingress"),
  Action: (one) => (one.audited ? h("span.warn", "audited") : h("span.bad", "dropped")),
  Packets: (one) => count(one.packets),
  Node: (one) => link("node", one.node),
  "Last seen": (one) => time(one.last_seen_ms),
};

export const recentDenials = (filter) =>
  live(async () => {
    const { denials, dropped } = await call("NetworkPolicies/ListDenials", filter);
    return [
      table(COLUMNS, denials.slice(0, ROWS_MAX), "No denied connection is known."),
      denials.length > ROWS_MAX &&
        h(
          "p.muted",
          `These are the newest ${ROWS_MAX} of ${count(denials.length)}. Use a filter, or berthctl denials.`,
        ),
      +dropped > 0 && h("p.muted", `${count(dropped)} older ones are no longer kept.`),
    ];
  });

export function denials({ namespace, pod, node }) {
  const fields = [
    field("Namespace", "namespace", { value: namespace }),
    field("Pod", "pod", { value: pod }),
    field("Node", "node", { value: node }),
  ];
  const filter = form(fields, "Filter", (said) => {
    const [pod, namespace = said.namespace.trim()] = said.pod.trim().split("/").reverse();
    go("denials", { namespace, pod, node: said.node.trim() });
  });
  const about = h(
    "p.muted",
    "Egress means that a NetworkPolicy of the source denied the connection, and ingress that one of the destination did. ",
    "Audited packets were let through, because policies are in audit mode. ",
    h("code", "berthctl trace"),
    " names the rule that is missing.",
  );
  return ["Denied connections", section("", filter, recentDenials({ namespace, pod, node }), about)];
}
