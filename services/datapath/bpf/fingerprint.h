// Shows whether the node's stack has done to a packet just what the fast path would do. On its way in, the
// packet gets the fingerprint that it should have on its way out. `tc_index` carries that, because netfilter
// neither reads nor writes it.
#pragma once

#include "packet.h"

#define TCP_HEADER_WORDS_MAX 15
#define TCP_CHECKSUM_WORD 4
// A prime, so that a change of one field by less than this always shows.
#define FINGERPRINTS 65521

// As the kernel's `rt_tos2priority`, which `ip_forward` applies.
INLINE __u32 forwarding_priority(const struct packet *packet) {
    return packet->is_ipv6 ? 0 : 0x4620 >> (packet->traffic_class >> 1 & 0xc) & 0xf;
}

INLINE __u64 folded(const struct address *address) {
    return 7ull * address->words[0] + 5ull * address->words[1] + 3ull * address->words[2] + address->words[3];
}

// Never 0.
INLINE __u32 fingerprint(struct __sk_buff *skb, const struct packet *packet, __u64 link, __u64 hop_limit) {
    // Every SYN gets its mark anyway, and the agent finds the rules that mark later segments.
    __u32 mark = packet->may_open && packet->protocol == IPPROTO_TCP ? 0 : skb->mark;
    __u64 sum = link + 257 * hop_limit + 1031ull * packet->traffic_class + 2053ull * mark +
                4099 * folded(&packet->source) + 8209 * folded(&packet->destination) +
                16411ull * packet->source_port + 32771ull * packet->destination_port;
    __u32 header[TCP_HEADER_WORDS_MAX] = {};
    // This shows the verifier a length from 1 to 60.
    __u64 last = packet->transport_bytes - 1;
    asm volatile("" : "+r"(last));
    if (packet->protocol == IPPROTO_TCP && last < sizeof header &&
        !bpf_skb_load_bytes(skb, packet->transport, header, last + 1)) {
#pragma unroll
        for (int at = 1; at < TCP_HEADER_WORDS_MAX; at++)
            if (at != TCP_CHECKSUM_WORD)
                sum = sum * 2 + header[at];
    }
    return sum % FINGERPRINTS + 1;
}

// For a packet that enters the stack. `link`: by which the fast path would send it.
INLINE void set_fingerprint(struct __sk_buff *skb, const struct packet *packet, __u32 link) {
    skb->tc_index = fingerprint(skb, packet, link, (__u8)(packet->hop_limit - 1));
}

// For a packet that leaves the stack.
INLINE bool take_fingerprint(struct __sk_buff *skb, const struct packet *packet) {
    if (!skb->tc_index || skb->tc_index != fingerprint(skb, packet, skb->ifindex, packet->hop_limit))
        return false;
    skb->tc_index = 0;
    return skb->priority == forwarding_priority(packet);
}
