// Finds packets that are certainly forged. nftables drops them too, but another program may have flushed its
// rules. Only packets that leave the fast path are checked, so fast packets cost no more.
#pragma once

#include "tunnel.h"

// Whether a pod sends from the address of another pod, on this node or elsewhere in the overlay. Any other
// foreign source is left to nftables, because the pod may be a router.
INLINE bool has_stolen_source(const struct __sk_buff *skb, const struct packet *packet) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    // While the programs are switched off, the maps may lack the sender.
    if (!settings || !settings->is_enabled)
        return false;
    const struct pod *owner = bpf_map_lookup_elem(&pods, &packet->source);
    if (owner)
        return owner->is_only_link && owner->link && owner->link != skb->ifindex;
    return settings->device && bpf_map_lookup_elem(&routes, &packet->source);
}

// Whether the packet has the overlay's UDP port and VNI. The host may have other VXLAN devices on that port.
INLINE bool is_for_tunnel(struct __sk_buff *skb, const struct packet *packet) {
    if (packet->protocol != IPPROTO_UDP)
        return false;
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (!settings || !settings->tunnel_port || packet->destination_port != settings->tunnel_port)
        return false;
    __be32 vni;
    __u32 offset = packet->transport + sizeof(struct udphdr) + offsetof(struct vxlan, vni);
    return !bpf_skb_load_bytes(skb, offset, &vni, sizeof vni) && vni == bpf_htonl(VNI << 8);
}

// Whether a pod sends the overlay's VXLAN to a host that is no pod.
INLINE bool enters_tunnel_from_pod(struct __sk_buff *skb, const struct packet *packet) {
    return is_for_tunnel(skb, packet) && !bpf_map_lookup_elem(&pods, &packet->destination) &&
           !bpf_map_lookup_elem(&routes, &packet->destination);
}

// Whether the packet's sender is known to be no node. This overwrites the packet's source.
INLINE bool is_stranger(struct packet *packet) {
    if (bpf_map_lookup_elem(&nodes, &packet->source))
        return false;
    packet->source = (struct address){};
    return bpf_map_lookup_elem(&nodes, &packet->source);
}
