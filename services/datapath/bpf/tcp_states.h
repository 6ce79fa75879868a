// What the programs know of an established TCP connection beside its flow. It has a map of its own, because
// the layout of the pinned flows must not change.
#pragma once

#include "flow_key.h"

#define TCP_SEQUENCE_OFFSET 4

// Each array has an element for each side of the key. 0 = unknown.
struct tcp_state {
    // The sequence numbers that a true reset from this side can have: from its peer's last acknowledgement to
    // the end of what it has sent.
    __u32 acknowledged[2], sent[2];
    // Conntrack has an entry for the connection until then. The agent sets this, and a lost FIN clears it.
    __u32 tracked_until_seconds;
};

MAP(tcp_states, HASH, struct flow_key, struct tcp_state, 1 << 17, BPF_F_NO_PREALLOC);

INLINE bool is_tracked(const struct tcp_state *state) {
    return state && state->tracked_until_seconds > now_seconds();
}

INLINE int begin_tcp_state(const struct flow_key *key) {
    return bpf_map_update_elem(&tcp_states, key, &(struct tcp_state){}, BPF_ANY);
}

// Notes the segment's numbers. False for a reset that its receiver will ignore.
INLINE bool follow_sequence(struct __sk_buff *skb, const struct packet *packet, struct tcp_state *state,
                            __u64 side) {
    __be32 numbers[2];
    if (load(skb, packet->transport + TCP_SEQUENCE_OFFSET, numbers, sizeof numbers))
        return true;
    asm volatile("" : "+r"(side));
    __u64 own = side & 1, peer = own ^ 1;
    asm volatile("" : "+r"(peer));
    peer &= 1;
    __u32 sequence = bpf_ntohl(numbers[0]), acknowledgement = bpf_ntohl(numbers[1]);
    __u32 first = state->acknowledged[own], last = state->sent[own];
    if (packet->tcp_flags & TCP_RST)
        return !last || sequence - first <= last - first;
    // A FIN takes a number too.
    __u32 end = sequence + skb->len - packet->transport - packet->transport_bytes + 1;
    if (!last) {
        state->acknowledged[own] = sequence;
        state->sent[peer] = acknowledgement + 1;
    }
    if (!last || (__s32)(end - last) > 0)
        state->sent[own] = end;
    if (packet->tcp_flags & TCP_ACK)
        state->acknowledged[peer] = acknowledgement;
    return true;
}
