// What hosts outside the cluster see of a pod, an address or a subnet.
import { read } from "./api.js";
import { facts, h, section } from "./dom.js";
import { live } from "./live.js";

const outsideSection = (render) => section("Outside the cluster", live(render));

function sentences(all, none) {
  return all.length > 0 ? all.map((sentence) => h("p", sentence)) : h("p.muted", none);
}

export const outsideOfPod = (explain) =>
  outsideSection(async () => {
    const { outside, allocations } = await explain();
    return sentences(outside, allocations.length > 0 ? "This server cannot tell." : "The pod has no address.");
  });

// 10.0.3.7 is not in "10.0.3.70".
const mentions = (sentence, address) =>
  sentence.split(/[\s,;()/]/).some((word) => [address, `${address}.`, `${address}:`].includes(word));

export const outsideOfAddress = (address) =>
  outsideSection(async () => {
    const { allocation } = await read("Admin/WhoHas", { address });
    if (!allocation?.pod.name) return h("p.muted", "No pod has this address.");
    const [{ cluster }, { namespace, name }] = [allocation.attachment, allocation.pod];
    const { outside } = await read("Admin/ExplainPod", { cluster, namespace, pod: name });
    const own = outside.filter((sentence) => mentions(sentence, address));
    return sentences(own, "This server cannot tell.");
  });

export const outsideOfSubnet = (name) =>
  outsideSection(async () => {
    const { outside = {} } = await read("Admin/GetVSwitch", { name });
    const announced = { link: "on the link, by ARP and ND", bgp: h("a", { href: "#/bgp" }, "by BGP") }[
      outside.announce
    ];
    const masquerade = outside.masquerade ?? (announced ? false : undefined);
    const seen = masquerade ? "yes, hosts see the pod's node" : "no, hosts see the pod's own address";
    return facts({
      Masqueraded: masquerade === undefined ? "as ipMasq in the nodes' conflist says" : seen,
      "Exempt destinations": outside.masquerade_exempt?.join(", "),
      Announced: announced ?? "no",
      Interface: outside.announce === "link" && (outside.interface || "chosen by each node"),
      Routers: outside.routers?.join(", "),
    });
  });
