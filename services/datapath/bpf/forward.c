// The tc programs of DataPath V2. They forward pods' packets past the node's stack, and leave to it what they
// cannot do right.

#include <linux/if_packet.h>
#include <linux/pkt_cls.h>

#include "connections.h"
#include "datagrams.h"
#include "exceptions.h"
#include "forgeries.h"
#include "next_hop.h"
#include "tunnel.h"
#include "verifier.h"

#define AF_INET 2
#define AF_INET6 10

// Before Linux 6.7, a pod's counters of received bytes miss what `bpf_redirect_peer` delivers.
const volatile __u32 counts_peer_redirects = true;

INLINE void count(enum verdict verdict) {
    __u64 *packets = bpf_map_lookup_elem(&verdicts, &(__u32){verdict});
    if (packets)
        *packets += 1;
}

// For a packet that is not redirected.
INLINE int finish(enum verdict verdict) {
    count(verdict);
    return verdict == DROPPED_POLICY || verdict == DROPPED_INTERNAL ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}

// For a packet that `admit` has not admitted.
INLINE int pass_on(const struct __sk_buff *skb, enum verdict verdict) {
    return verdict == REQUEUED ? bpf_redirect(skb->ifindex, BPF_F_INGRESS) : finish(verdict);
}

INLINE __u32 tunnel_device(void) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    return settings ? settings->device : 0;
}

// A frame with a VLAN tag is for a pod's own link on a trunk.
INLINE bool is_for_node(const struct __sk_buff *skb) {
    return skb->pkt_type == PACKET_HOST && !skb->vlan_present;
}

INLINE bool is_in_subnet(const struct pod *pod, const struct address *address) {
    __u32 differs = 0;
#pragma unroll
    for (int at = 0; at < 4; at++)
        differs |= (address->words[at] & pod->mask.words[at]) ^ pod->subnet.words[at];
    return !differs;
}

INLINE bool is_broadcast(const struct pod *pod, const struct address *address) {
    return (address->words[3] | pod->mask.words[3]) == ~0u;
}

// For a fast packet that is redirected to a link's egress.
INLINE void prepare_egress(struct __sk_buff *skb, const struct packet *packet) {
    skb->tc_index = FAST_INDEX;
    skb->priority = forwarding_priority(packet);
}

// For a packet of a fast flow that needs the stack.
INLINE void hide_from_conntrack(struct __sk_buff *skb) {
    skb->tc_index = FAST_INDEX;
    skb->mark |= FAST_MARK;
}

INLINE int to_neighbour(__u32 link, const struct address *neighbour, bool is_ipv6) {
    struct bpf_redir_neigh next = {.nh_family = is_ipv6 ? AF_INET6 : AF_INET};
    if (is_ipv6)
        __builtin_memcpy(next.ipv6_nh, neighbour, sizeof *neighbour);
    else
        next.ipv4_nh = neighbour->words[3];
    return bpf_redirect_neigh(link, &next, sizeof next, 0);
}

INLINE int to_pod(struct __sk_buff *skb, const struct packet *packet, const struct pod *pod, __u32 link) {
    if (lower_hop_limit(skb, packet))
        return finish(DROPPED_INTERNAL);
    count(FAST_TO_POD);
    if (is_same_mac(pod->mac, (const __u8 *)(__u16[3]){})) {
        prepare_egress(skb, packet);
        return to_neighbour(link, &packet->destination, packet->is_ipv6);
    }
    // A virtual machine behind a bridge needs the right addresses.
    if (store(skb, 0, pod->mac, 2 * ETH_ALEN))
        return TC_ACT_SHOT;
    if (counts_peer_redirects)
        return bpf_redirect_peer(link, 0);
    prepare_egress(skb, packet);
    return bpf_redirect(link, 0);
}

// Sends a packet that `encapsulate` has wrapped.
INLINE int to_node(struct __sk_buff *skb, __u32 uplink, const struct route *route) {
    if (set_next_hop(skb, uplink, route->node.words[3]))
        return bpf_redirect(uplink, 0);
    return route->path == PATH_TUNNEL_ON_LINK ? to_neighbour(uplink, &route->node, false)
                                              : bpf_redirect_neigh(uplink, NULL, 0, 0);
}

INLINE int to_tunnel(struct __sk_buff *skb, const struct packet *packet, __u32 uplink,
                     const struct route *route) {
    count(FAST_TO_TUNNEL);
    int outcome = route->path == PATH_DEVICE ? UNCHANGED : encapsulate(skb, route, packet->traffic_class);
    if (outcome == ENCAPSULATED)
        return to_node(skb, uplink, route);
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (outcome == DAMAGED || !settings || bpf_skb_store_bytes(skb, 0, route->mac, ETH_ALEN, 0) ||
        bpf_skb_store_bytes(skb, ETH_ALEN, settings->device_mac, ETH_ALEN, 0))
        return TC_ACT_SHOT;
    if (packet->protocol != IPPROTO_UDP)
        return bpf_redirect(settings->device, 0);
    // Nothing shows whether the driver's packet waits for its next hop. A copy belongs to no socket that
    // could block.
    bpf_clone_redirect(skb, settings->device, 0);
    return TC_ACT_SHOT;
}

// An ICMP error about a fast flow would be invalid to the node's tracking, which knows only its beginning.
INLINE int pass_icmp_error(struct __sk_buff *skb, const struct packet *error) {
    struct packet quoted = {};
    struct flow_key key = {};
    int kind = parse(skb, error->transport + 8, skb->protocol, &quoted);
    if ((kind != KIND_WHOLE && kind != KIND_SPECIAL) || !is_same(&quoted.source, &error->destination))
        return ORDINARY_PROTOCOL;
    make_key(&quoted, &key);
    const struct flow *flow = find_flow(&key, now_seconds());
    if (flow && flow->state == FLOW_FAST && flow->progress && !return_to_conntrack(&key))
        hide_from_conntrack(skb);
    return ORDINARY_PROTOCOL;
}

// ADMITTED for a packet that has ports.
INLINE enum verdict sort_out(struct __sk_buff *skb, const struct packet *packet, int kind) {
    if (kind == KIND_ICMP_ERROR)
        return pass_icmp_error(skb, packet);
    if (kind == KIND_LATER_FRAGMENT)
        return ORDINARY_FRAGMENT;
    return kind == KIND_WHOLE || kind == KIND_SPECIAL ? ADMITTED : ORDINARY_PROTOCOL;
}

// ADMITTED unless the packet needs the stack, to reassemble it or to answer with an ICMP error.
INLINE enum verdict check_shape(const struct packet *packet, int kind, __u32 bytes, __u32 mtu) {
    if (kind == KIND_SPECIAL)
        return ORDINARY_FRAGMENT;
    return packet->hop_limit < 2 || bytes > mtu ? ORDINARY_SIZE_OR_HOPS : ADMITTED;
}

INLINE enum verdict track(struct __sk_buff *skb, const struct packet *packet, const struct ends *ends) {
    return packet->protocol == IPPROTO_UDP ? track_datagram(skb, packet, ends)
                                           : track_connection(skb, packet, ends);
}

// A reassembled packet has the mark of its first fragment.
INLINE enum verdict admit(struct __sk_buff *skb, const struct packet *packet, struct ends *ends,
                          enum verdict shape) {
    shape = opaque(skb, shape);
    if (shape != ADMITTED && packet->protocol == IPPROTO_UDP)
        return shape;
    ends->needs_stack = shape != ADMITTED;
    enum verdict verdict = track(skb, packet, ends);
    if (verdict != ADMITTED)
        return verdict == ORDINARY_CONNECTION && shape != ADMITTED ? shape : verdict;
    if (shape != ADMITTED)
        hide_from_conntrack(skb);
    return shape;
}

// False if the entry has become another pod's meanwhile.
INLINE bool set_source(struct ends *ends, const struct pod *pod, const struct packet *packet) {
    ends->source_link = pod->link;
    ends->source_ingress = pod->ingress;
    ends->source_egress = pod->egress;
    barrier();
    return is_same(&pod->address, &packet->source);
}

INLINE bool set_destination(struct ends *ends, const struct pod *pod, const struct packet *packet) {
    ends->destination_link = ends->out = pod->link;
    ends->destination_ingress = pod->ingress;
    ends->destination_egress = pod->egress;
    barrier();
    return is_same(&pod->address, &packet->destination);
}

// The sender's pod, if the address is its own. Notes the pod's MAC.
INLINE struct pod *sender(struct __sk_buff *skb, const struct address *address) {
    struct pod *pod = bpf_map_lookup_elem(&pods, address);
    __u16 mac[3];
    if (!pod || pod->link != skb->ifindex || load(skb, ETH_ALEN, mac, ETH_ALEN))
        return NULL;
    if (!is_same_mac(pod->mac, (const __u8 *)mac))
        __builtin_memcpy((__u16 *)pod->mac, mac, ETH_ALEN);
    return pod;
}

// A guest that has just taken over the pod's address announces it by ARP.
INLINE void note_arp(struct __sk_buff *skb) {
    __be32 address;
    if (skb->protocol == bpf_htons(ETH_P_ARP) &&
        !bpf_skb_load_bytes(skb, ETH_HLEN + 14, &address, sizeof address)) {
        struct address key = from_ipv4(address);
        sender(skb, &key);
    }
}

INLINE int to_local_pod(struct __sk_buff *skb, const struct packet *packet, int kind, struct ends *ends,
                        const struct pod *pod, __u32 mtu) {
    if (!set_destination(ends, pod, packet))
        return finish(DROPPED_INTERNAL);
    enum verdict verdict =
        admit(skb, packet, ends, check_shape(packet, kind, size_bytes(skb, packet, ETH_HLEN), mtu));
    return verdict == ADMITTED ? to_pod(skb, packet, pod, ends->destination_link) : pass_on(skb, verdict);
}

INLINE int to_outside(struct __sk_buff *skb, const struct packet *packet, int kind, struct ends *ends,
                      const struct pod *pod) {
    const struct route *route = NULL;
    bool is_near = is_in_subnet(pod, &packet->destination) && !is_broadcast(pod, &packet->destination);
    if (pod->mode == MODE_OVERLAY ? !(route = bpf_map_lookup_elem(&routes, &packet->destination))
                                  : pod->mode == MODE_ROUTED && !is_near)
        return enters_tunnel_from_pod(skb, packet) ? TC_ACT_SHOT : finish(ORDINARY_PEER);
    ends->needs_driver = route && is_relayed_tcp(skb, packet);
    ends->out = route && route->path != PATH_DIRECT ? tunnel_device() : pod->out;
    enum verdict verdict =
        admit(skb, packet, ends, check_shape(packet, kind, size_bytes(skb, packet, ETH_HLEN), pod->mtu));
    if (verdict != ADMITTED)
        return pass_on(skb, verdict);
    if (lower_hop_limit(skb, packet))
        return finish(DROPPED_INTERNAL);
    prepare_egress(skb, packet);
    if (packet->protocol == IPPROTO_UDP)
        expect_departure(skb, packet);
    if (route && route->path != PATH_DIRECT)
        return to_tunnel(skb, packet, pod->out, route);
    count(FAST_TO_LINK);
    struct address next = packet->destination;
    if (route)
        next = route->node;
    else if (pod->mode == MODE_SHARED)
        next = pod->gateway;
    return to_neighbour(pod->out, &next, packet->is_ipv6);
}

// On the ingress of the node's end of each pod's veth.
SEC("classifier") int from_pod(struct __sk_buff *skb) {
    struct packet packet = {};
    int kind = parse(skb, ETH_HLEN, skb->protocol, &packet);
    if (kind == KIND_UNKNOWN) {
        note_arp(skb);
        return TC_ACT_UNSPEC;
    }
    const struct pod *from = sender(skb, &packet.source);
    if (!from || !is_for_node(skb))
        return has_stolen_source(skb, &packet) || enters_tunnel_from_pod(skb, &packet) ? TC_ACT_SHOT
                                                                                       : TC_ACT_UNSPEC;
    enum verdict verdict = from->mode == MODE_ORDINARY ? ORDINARY_POD : sort_out(skb, &packet, kind);
    if (verdict != ADMITTED)
        return enters_tunnel_from_pod(skb, &packet) ? TC_ACT_SHOT : finish(verdict);
    make_opaque(skb, &packet);
    struct ends ends = {};
    if (!set_source(&ends, from, &packet))
        return finish(DROPPED_INTERNAL);
    const struct pod *to = bpf_map_lookup_elem(&pods, &packet.destination);
    if (!to)
        return to_outside(skb, &packet, kind, &ends, from);
    if (to->mode != from->mode || to->link == from->link)
        return finish(ORDINARY_POD);
    return to_local_pod(skb, &packet, kind, &ends, to, from->mtu < to->mtu ? from->mtu : to->mtu);
}

enum arrival {
    // No flow with this source is fast.
    FROM_STRANGER,
    // The packet came by the way on which its answer will leave.
    BY_EXPECTED_WAY,
    BY_OTHER_WAY,
};

INLINE enum arrival arrival(struct __sk_buff *skb, const struct packet *packet, const struct pod *pod) {
    // Any other packet with a local pod's address finds no flow.
    if (packet->may_open && bpf_map_lookup_elem(&pods, &packet->source))
        return FROM_STRANGER;
    if (pod->mode == MODE_ROUTED && !is_in_subnet(pod, &packet->source))
        return FROM_STRANGER;
    if (pod->mode != MODE_OVERLAY)
        return skb->ifindex == pod->out ? BY_EXPECTED_WAY : BY_OTHER_WAY;
    const struct route *route = bpf_map_lookup_elem(&routes, &packet->source);
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (!route || !settings)
        return FROM_STRANGER;
    if (route->path == PATH_DIRECT)
        return skb->ifindex == pod->out ? BY_EXPECTED_WAY : BY_OTHER_WAY;
    // The MAC names the sending node. One that has lost the address is left to nftables.
    __u16 mac[3];
    bool is_holder = skb->ifindex == settings->device && !load(skb, ETH_ALEN, mac, ETH_ALEN) &&
                     is_same_mac(route->mac, (const __u8 *)mac);
    return is_holder ? BY_EXPECTED_WAY : BY_OTHER_WAY;
}

// Gives a SYN to the stack as the driver would. Only its outer packet skips the node's rules.
INLINE int unwrap_syn(struct __sk_buff *skb, const struct packet *packet) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    __u16 macs[ETH_ALEN];
    if (!settings || !settings->is_enabled || skb->gso_size || is_excepted(packet) ||
        load(skb, TUNNEL_BYTES, macs, sizeof macs))
        return TC_ACT_UNSPEC;
    if (decapsulate(skb) || store(skb, 0, macs, sizeof macs))
        return finish(DROPPED_INTERNAL);
    return bpf_redirect(settings->device, BPF_F_INGRESS);
}

// Leaves a VXLAN packet from `node` to the driver, unless that host is no node. This overwrites `packet`,
// because the stack has no room for another address.
INLINE int to_driver(struct packet *packet, __be32 node) {
    packet->source = from_ipv4(node);
    return is_stranger(packet) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}

// What this does not deliver goes to the driver, and passes `from_link` again on the device.
INLINE int from_tunnel(struct __sk_buff *skb, struct packet *packet, const struct vxlan *vxlan) {
    __be32 node = packet->source.words[3];
    if (parse(skb, ETH_HLEN + TUNNEL_BYTES, bpf_htons(ETH_P_IP), packet) != KIND_WHOLE ||
        (skb->gso_size && !is_merged_tcp(skb, packet)))
        return to_driver(packet, node);
    const struct pod *pod = bpf_map_lookup_elem(&pods, &packet->destination);
    const struct route *route = bpf_map_lookup_elem(&routes, &packet->source);
    if (!pod || pod->mode != MODE_OVERLAY || !route || route->path == PATH_DIRECT ||
        route->node.words[3] != node || !is_same_mac(route->mac, vxlan->source_mac) ||
        (packet->may_open && bpf_map_lookup_elem(&pods, &packet->source)))
        return to_driver(packet, node);
    if (is_syn(packet))
        return unwrap_syn(skb, packet);
    struct ends ends = {.is_wrapped = true};
    if (!set_destination(&ends, pod, packet) ||
        check_shape(packet, KIND_WHOLE, size_bytes(skb, packet, ETH_HLEN + TUNNEL_BYTES), pod->mtu) !=
            ADMITTED ||
        track(skb, packet, &ends) != ADMITTED)
        return TC_ACT_UNSPEC;
    if (decapsulate(skb))
        return finish(DROPPED_INTERNAL);
    return to_pod(skb, packet, pod, ends.destination_link);
}

// On the ingress of the uplink, of the ENIs and of the VXLAN device.
SEC("classifier") int from_link(struct __sk_buff *skb) {
    struct packet packet = {};
    struct vxlan vxlan = {};
    int kind = is_for_node(skb) ? parse(skb, ETH_HLEN, skb->protocol, &packet) : KIND_UNKNOWN;
    if (kind == KIND_UNKNOWN)
        return TC_ACT_UNSPEC;
    if (kind == KIND_WHOLE && is_plain_vxlan(skb, &packet, &vxlan))
        return from_tunnel(skb, &packet, &vxlan);
    const struct pod *to = bpf_map_lookup_elem(&pods, &packet.destination);
    if (!to)
        return is_for_tunnel(skb, &packet) && is_stranger(&packet) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
    enum verdict verdict = to->mode == MODE_ORDINARY ? ORDINARY_POD : sort_out(skb, &packet, kind);
    if (verdict != ADMITTED)
        return finish(verdict);
    make_opaque(skb, &packet);
    enum arrival way = arrival(skb, &packet, to);
    if (way == BY_OTHER_WAY && !packet.may_open)
        note_other_way(&packet);
    if (way != BY_EXPECTED_WAY)
        return finish(ORDINARY_PEER);
    struct ends ends = {.needs_driver = to->mode == MODE_OVERLAY && skb->gso_size};
    return to_local_pod(skb, &packet, kind, &ends, to, to->mtu);
}

// Most packets of the node and of ordinary connections say nothing about any flow. This finds the IPv4 ones
// without a call.
INLINE bool is_plain_traffic(const struct __sk_buff *skb) {
    const struct iphdr *ip = linear(skb, ETH_HLEN, sizeof *ip);
    if (skb->tc_index || skb->protocol != bpf_htons(ETH_P_IP) || !ip || ip->ihl != sizeof *ip / 4)
        return false;
    if (ip->protocol == IPPROTO_UDP)
        return skb->hash != SAMPLE_HASH;
    const __u8 *flags = linear(skb, ETH_HLEN + sizeof *ip + TCP_FLAGS_OFFSET + 1, 1);
    return ip->protocol == IPPROTO_TCP && flags && !(*flags & (TCP_SYN | TCP_FIN | TCP_RST));
}

// Wraps a SYN that the stack has forwarded unchanged to the VXLAN device. A marked one is left to the driver,
// because the agent has proven the node's rules only for outer packets without a mark.
INLINE int wrap_syn(struct __sk_buff *skb, const struct packet *packet) {
    const struct pod *pod = bpf_map_lookup_elem(&pods, &packet->source);
    const struct route *route = bpf_map_lookup_elem(&routes, &packet->destination);
    if (pod && route && route->path != PATH_DIRECT && route->path != PATH_DEVICE && !skb->mark &&
        skb->len - ETH_HLEN <= pod->mtu) {
        int outcome = encapsulate(skb, route, packet->traffic_class);
        if (outcome == DAMAGED)
            return finish(DROPPED_INTERNAL);
        if (outcome == ENCAPSULATED) {
            skb->tc_index = FAST_INDEX;
            return to_node(skb, pod->out, route);
        }
    }
    share_outer_port(skb);
    return TC_ACT_UNSPEC;
}

// On the egress of all these links. It notes what the node's stack has done to a packet.
SEC("classifier") int from_stack(struct __sk_buff *skb) {
    if (skb->tc_index == FAST_INDEX || skb->tc_index == DATAGRAM_INDEX) {
        if (skb->tc_index == DATAGRAM_INDEX)
            note_departure();
        // Later filters, the qdisc and the driver's outer packet must see nothing of Berth's.
        skb->tc_index = 0;
        skb->mark &= ~FAST_MARK;
        learn_next_hop(skb);
        return TC_ACT_UNSPEC;
    }
    if (is_plain_traffic(skb))
        return TC_ACT_UNSPEC;
    struct packet packet = {};
    int kind = parse(skb, ETH_HLEN, skb->protocol, &packet);
    if (kind != KIND_WHOLE && kind != KIND_SPECIAL)
        return TC_ACT_UNSPEC;
    if (is_for_conntrack(skb, &packet))
        return TC_ACT_SHOT;
    // Forwarding replaces the priority only for IPv4.
    if (skb->priority == ONLY_AS_REPLY_PRIORITY)
        skb->priority = 0;
    bool is_unchanged = take_fingerprint(skb, &packet) && kind == KIND_WHOLE && !reuses_entry(skb, &packet) &&
                        !is_excepted(&packet);
    if (packet.protocol == IPPROTO_UDP) {
        if (is_unchanged)
            renew_lease(skb, &packet);
        return skb->hash == SAMPLE_HASH ? TC_ACT_SHOT : TC_ACT_UNSPEC;
    }
    if (!is_unchanged && packet.protocol == IPPROTO_TCP &&
        !(packet.tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST)))
        return TC_ACT_UNSPEC;
    // A packet with this mark was hidden from conntrack, so it says nothing about its flow.
    if (skb->mark == FAST_MARK)
        return TC_ACT_UNSPEC;
    if (note_connection(&packet, is_unchanged)) {
        bool enters_tunnel = is_unchanged && is_syn(&packet) && skb->ifindex == tunnel_device();
        return enters_tunnel ? wrap_syn(skb, &packet) : TC_ACT_UNSPEC;
    }
    count(DROPPED_INTERNAL);
    return is_syn(&packet) && kind == KIND_WHOLE ? reserve_ends(skb, &packet) : TC_ACT_SHOT;
}
