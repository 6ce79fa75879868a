// Segments that the programs send through the node's stack to change its tracked connections, because the
// kernel's functions for that are only for GPL programs. `from_stack` drops them.
#pragma once

#include <linux/pkt_cls.h>

#include "flows.h"

#define TCP_FLAGS_OFFSET 12
#define TCP_CHECKSUM_OFFSET 16

INLINE bool is_for_conntrack(const struct __sk_buff *skb, const struct packet *packet) {
    return skb->tc_index == CONNTRACK_INDEX && packet->tcp_flags & (TCP_RST | TCP_SYN);
}

// Returns the former word.
INLINE __be32 swap_tcp_word(struct __sk_buff *skb, __u32 transport, __u32 offset, __be32 word) {
    __be32 former = 0;
    if (!bpf_skb_load_bytes(skb, transport + offset, &former, sizeof former) &&
        !bpf_skb_store_bytes(skb, transport + offset, &word, sizeof word, 0))
        bpf_l4_csum_replace(skb, transport + TCP_CHECKSUM_OFFSET, former, word, sizeof word);
    return former;
}

// For two minutes conntrack remembers a fast connection's SYN as unanswered, and would misjudge other packets
// with the same ends. A reset with sequence number 0 deletes just such an entry.
INLINE int reset_conntrack(struct __sk_buff *skb, __u32 transport) {
    __be32 sequence = swap_tcp_word(skb, transport, TCP_SEQUENCE_OFFSET, 0);
    __be32 flags = swap_tcp_word(skb, transport, TCP_FLAGS_OFFSET, bpf_htonl(5 << 28 | TCP_RST << 16));
    skb->tc_index = CONNTRACK_INDEX;
    bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
    skb->tc_index = 0;
    swap_tcp_word(skb, transport, TCP_FLAGS_OFFSET, flags);
    swap_tcp_word(skb, transport, TCP_SEQUENCE_OFFSET, sequence);
    return 0;
}

// Swaps two neighbouring fields, which changes no checksum.
INLINE void swap_fields(struct __sk_buff *skb, __u32 offset, __u32 bytes) {
    __u8 both[2 * sizeof(struct address)];
    if (!bpf_skb_load_bytes(skb, offset, both, 2 * bytes)) {
        bpf_skb_store_bytes(skb, offset, both + bytes, bytes, 0);
        bpf_skb_store_bytes(skb, offset + bytes, both, bytes, 0);
    }
}

INLINE int reverse(struct __sk_buff *skb, const struct packet *packet) {
    swap_fields(skb, 0, ETH_ALEN);
    if (packet->is_ipv6)
        swap_fields(skb, ETH_HLEN + __builtin_offsetof(struct ipv6hdr, saddr), sizeof(struct address));
    else
        swap_fields(skb, ETH_HLEN + __builtin_offsetof(struct iphdr, saddr), sizeof(__be32));
    swap_fields(skb, packet->transport, sizeof(__be16));
    return 0;
}

// For a SYN that NAT has given the ends of a fast connection, which conntrack does not know while the agent
// is down. A reset from the server deletes the SYN's entry. The SYN then enters the stack again, as if its
// pod had sent it so, and leaves an entry with these ends. So NAT chooses another port when the pod repeats
// its SYN.
INLINE int reserve_ends(struct __sk_buff *skb, const struct packet *packet) {
    const struct pod *client = bpf_map_lookup_elem(&pods, &packet->source);
    if (!client)
        return TC_ACT_SHOT;
    skb->mark = 0;
    reverse(skb, packet);
    reset_conntrack(skb, packet->transport);
    reverse(skb, packet);
    if (bpf_skb_store_bytes(skb, 0, client->link_mac, ETH_ALEN, 0) ||
        bpf_skb_store_bytes(skb, ETH_ALEN, client->mac, ETH_ALEN, 0))
        return TC_ACT_SHOT;
    skb->tc_index = CONNTRACK_INDEX;
    return bpf_redirect(client->link, BPF_F_INGRESS);
}
