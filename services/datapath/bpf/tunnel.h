// VXLAN over IPv4, as the kernel's driver writes and reads it.
#pragma once

#include <linux/udp.h>

#include "maps.h"
#include "packet.h"

#define VNI 98
#define VXLAN_HAS_VNI 0x08000000
#define ECN_CONGESTED 3
#define ECN_CAPABLE 2
// The driver's default range.
#define FIRST_SOURCE_PORT 32768
#define SOURCE_PORTS 28231

struct vxlan {
    __be32 flags, vni;
    __u8 destination_mac[ETH_ALEN], source_mac[ETH_ALEN];
    __be16 ether_type;
};

struct tunnel_headers {
    struct iphdr ip;
    struct udphdr udp;
    struct vxlan vxlan;
};

// Without the padding at the end of the structure.
#define TUNNEL_BYTES 50
#define VXLAN_BYTES 22

INLINE __u16 header_checksum(const struct iphdr *ip) {
    const __u32 *words = (const __u32 *)ip;
    __u64 sum = (__u64)words[0] + words[1] + words[2] + words[3] + words[4];
    sum = (sum & 0xffff) + (sum >> 16 & 0xffff) + (sum >> 32);
    sum = (sum & 0xffff) + (sum >> 16);
    return ~(sum + (sum >> 16));
}

enum encapsulated {
    ENCAPSULATED,
    UNCHANGED,
    DAMAGED
};

// Puts the headers between the Ethernet header and the packet.
INLINE int encapsulate(struct __sk_buff *skb, const struct route *route, __u32 traffic_class) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    __u32 length = skb->len - ETH_HLEN + TUNNEL_BYTES, ecn = traffic_class & ECN_CONGESTED;
    if (!settings || !settings->tunnel_source || length > 0xffff)
        return UNCHANGED;
    struct tunnel_headers headers;
    __builtin_memset(&headers, 0, sizeof headers);
    headers.ip = (struct iphdr){.version = 4,
                                .ihl = 5,
                                .tos = ecn == ECN_CONGESTED ? ECN_CAPABLE : ecn,
                                .tot_len = bpf_htons(length),
                                .id = bpf_get_prandom_u32(),
                                .ttl = 64,
                                .protocol = IPPROTO_UDP,
                                .saddr = settings->tunnel_source,
                                .daddr = route->node.words[3]};
    // Routers and the receiver's queues spread flows by the source port.
    __u16 port = FIRST_SOURCE_PORT + ((__u64)bpf_get_hash_recalc(skb) * SOURCE_PORTS >> 32);
    headers.udp =
        (struct udphdr){bpf_htons(port), settings->tunnel_port, bpf_htons(length - sizeof headers.ip), 0};
    headers.vxlan.flags = bpf_htonl(VXLAN_HAS_VNI);
    headers.vxlan.vni = bpf_htonl(VNI << 8);
    headers.vxlan.ether_type = skb->protocol;
    __builtin_memcpy(headers.vxlan.destination_mac, route->mac, ETH_ALEN);
    __builtin_memcpy(headers.vxlan.source_mac, settings->device_mac, ETH_ALEN);
    asm volatile("" ::"r"(&headers) : "memory");
    headers.ip.check = header_checksum(&headers.ip);
    __u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP |
                  BPF_F_ADJ_ROOM_ENCAP_L2_ETH | BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN);
    // The kernel refuses a packet that is in the pod's own tunnel already, and before Linux 5.13 any packet.
    if (bpf_skb_adjust_room(skb, TUNNEL_BYTES, BPF_ADJ_ROOM_MAC, flags))
        return UNCHANGED;
    return bpf_skb_store_bytes(skb, ETH_HLEN, &headers, TUNNEL_BYTES, 0) ? DAMAGED : ENCAPSULATED;
}

// For a fast connection's SYN on its way to the driver, which draws the outer source port from the hash. With
// only 64 ports, both nodes reuse their conntrack entries, and make none for this single packet.
INLINE void share_outer_port(struct __sk_buff *skb) {
    bpf_set_hash(skb, (bpf_get_hash_recalc(skb) & 0xfc000000) | 1);
}

// Whether the packet is the overlay's, and taking its headers off is all that the driver would do. Linux 6.1
// cannot change a packet's family here, so the driver takes IPv6.
INLINE bool is_plain_vxlan(struct __sk_buff *skb, const struct packet *outer, struct vxlan *vxlan) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (outer->protocol != IPPROTO_UDP || outer->is_ipv6 || !settings || !settings->tunnel_source ||
        outer->destination_port != settings->tunnel_port ||
        outer->destination.words[3] != settings->tunnel_source)
        return false;
    if ((outer->traffic_class & ECN_CONGESTED) == ECN_CONGESTED ||
        load(skb, outer->transport + sizeof(struct udphdr), vxlan, VXLAN_BYTES))
        return false;
    return vxlan->flags == bpf_htonl(VXLAN_HAS_VNI) && vxlan->vni == bpf_htonl(VNI << 8) &&
           vxlan->ether_type == bpf_htons(ETH_P_IP);
}

// A card may have checked only the outer checksum of a single packet. The parts of a merged one were all
// checked, and its own checksum field may be that of the first part.
INLINE long decapsulate(struct __sk_buff *skb) {
    __u64 flags = skb->gso_size ? BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET : 0;
    return bpf_skb_adjust_room(skb, -TUNNEL_BYTES, BPF_ADJ_ROOM_MAC, flags);
}

// Whether a merged packet has one TCP packet inside, and is no batch of datagrams with a header each.
INLINE bool is_merged_tcp(struct __sk_buff *skb, const struct packet *inner) {
    __u32 offset = ETH_HLEN + TUNNEL_BYTES;
    __be16 length;
    return inner->protocol == IPPROTO_TCP &&
           !load(skb, offset + offsetof(struct iphdr, tot_len), &length, sizeof length) &&
           bpf_ntohs(length) == skb->len - offset;
}

// Whether the pod sends this TCP packet for somebody else, such as a virtual machine. Only the driver clears
// a merged packet's tunnel offload flags. A socket ignores them, but a tap or another tunnel would not.
INLINE bool is_relayed_tcp(const struct __sk_buff *skb, const struct packet *packet) {
    if (packet->protocol != IPPROTO_TCP)
        return false;
    const struct bpf_sock *socket = skb->sk;
    return !socket || socket->src_port != bpf_ntohs(packet->source_port);
}
