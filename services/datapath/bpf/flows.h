// The table of TCP connections and pings.
#pragma once

#include "policy.h"
#include "tcp_states.h"

// As the kernel's own tracking has them.
#define ESTABLISHED_SECONDS (5 * 24 * 3600)
#define HALF_CLOSED_SECONDS 3600
#define RECENT_SECONDS 120
#define PING_SECONDS 30

enum state {
    FLOW_FAST,
    // Its request is on the ordinary path. The flow becomes fast if that leaves the node unchanged.
    FLOW_PENDING,
    // Conntrack has carried it since before its pod was fast. The agent adopts it once a packet of each
    // direction has left the node unchanged. Pinned maps hold this number, so it must not change.
    FLOW_CANDIDATE = 3,
};

enum progress {
    SEEN_REPLY = 1,
    SEEN_HANDSHAKE = 2,
    SEEN_CLIENT_FIN = 4,
    SEEN_SERVER_FIN = 8,
    // The stack was given this end's FIN. The flow ends when that leaves the node.
    OFFERED_CLIENT_FIN = 16,
    OFFERED_SERVER_FIN = 128,
    // Of a candidate.
    PASSED_REQUEST = 32,
    PASSED_REPLY = 64,
};

struct flow {
    __u32 expires_seconds, generation;
    // The veths of the ends that are local pods. An address's next holder has another one.
    __u32 links[2];
    __u8 state, client_side, progress;
    // Some of its packets come through the VXLAN driver, which queues them. So all must, or they would be
    // reordered.
    __u8 needs_driver;
};

// Established TCP connections have their own map, which evicts nothing.
MAP(connections, HASH, struct flow_key, struct flow, 1 << 17, BPF_F_NO_PREALLOC);
// The agent adds room for each processor.
MAP(recent, LRU_HASH, struct flow_key, struct flow, 1 << 14, 0);
// Fast connections that the agent must hand over to conntrack, and candidates that it may take from there.
MAP(handovers, HASH, struct flow_key, __u32, 1 << 14, BPF_F_NO_PREALLOC);

INLINE struct flow *find_flow(const struct flow_key *key, __u32 now) {
    struct flow *flow = key->protocol == IPPROTO_TCP ? bpf_map_lookup_elem(&connections, key) : NULL;
    // An expired one would hide its successor.
    if (flow && flow->expires_seconds <= now) {
        bpf_map_delete_elem(&connections, key);
        return NULL;
    }
    if (!flow)
        flow = bpf_map_lookup_elem(&recent, key);
    // Another processor may have moved it between the two.
    if (!flow && key->protocol == IPPROTO_TCP)
        flow = bpf_map_lookup_elem(&connections, key);
    return flow && flow->expires_seconds > now ? flow : NULL;
}

INLINE void request_handover(const struct flow_key *key) {
    if (key->protocol == IPPROTO_TCP)
        bpf_map_update_elem(&handovers, key, &(__u32){1}, BPF_NOEXIST);
}

INLINE bool is_open(__u8 progress) {
    return ~progress & (SEEN_CLIENT_FIN | SEEN_SERVER_FIN);
}

INLINE bool is_established(__u8 progress) {
    return progress & SEEN_HANDSHAKE && is_open(progress);
}

INLINE __u32 idle_seconds(const struct flow_key *key, __u8 progress) {
    if (progress == (SEEN_REPLY | SEEN_HANDSHAKE))
        return ESTABLISHED_SECONDS;
    if (key->protocol != IPPROTO_TCP)
        return PING_SECONDS;
    return is_established(progress) ? HALF_CLOSED_SECONDS : RECENT_SECONDS;
}

INLINE void forget_flow(const struct flow_key *key) {
    if (!bpf_map_delete_elem(&connections, key))
        bpf_map_delete_elem(&tcp_states, key);
    bpf_map_delete_elem(&recent, key);
}

// Ends a fast flow that must pass the stack from now on. True if conntrack knows it. Otherwise a connection
// stays fast until the agent has handed it over, and a ping begins anew.
INLINE bool return_to_conntrack(const struct flow_key *key) {
    bool is_known = is_tracked(bpf_map_lookup_elem(&tcp_states, key));
    if (is_known || key->protocol != IPPROTO_TCP)
        forget_flow(key);
    else
        request_handover(key);
    return is_known;
}

// Moves a fast flow to the map that its new progress needs.
INLINE int set_progress(const struct flow_key *key, struct flow *flow, __u32 before, __u32 after) {
    flow->progress = after;
    if (is_established(after) && !is_established(before)) {
        if (!bpf_map_update_elem(&connections, key, flow, BPF_ANY))
            bpf_map_delete_elem(&recent, key);
        else
            request_handover(key);
    } else if (is_established(before) && !is_established(after)) {
        bpf_map_update_elem(&recent, key, flow, BPF_ANY);
        bpf_map_delete_elem(&connections, key);
        bpf_map_delete_elem(&tcp_states, key);
    }
    return 0;
}

// Notes a packet of the flow.
INLINE void advance(const struct flow_key *key, struct flow *flow, __u8 tcp_flags, bool is_request,
                    __u32 now) {
    __u8 before = flow->progress, after = before;
    if (!is_request)
        after |= SEEN_REPLY;
    else if (before & SEEN_REPLY && tcp_flags & TCP_ACK)
        after |= SEEN_HANDSHAKE;
    if (tcp_flags & TCP_FIN)
        after |= is_request ? SEEN_CLIENT_FIN : SEEN_SERVER_FIN;
    if (tcp_flags & TCP_RST)
        after |= SEEN_CLIENT_FIN | SEEN_SERVER_FIN;
    // Written only when they change, because both directions may run on different processors.
    __u32 expires = now + idle_seconds(key, after);
    if (flow->expires_seconds != expires)
        flow->expires_seconds = expires;
    if (after != before)
        set_progress(key, flow, before, after);
}

// The ends of a packet that are pods of this node.
struct ends {
    __u32 source_link, destination_link;
    // The source's lists, and the destination's.
    __u64 source_ingress, source_egress, destination_ingress, destination_egress;
    // The link by which the stack should send the packet.
    __u32 out;
    // The packet is still in VXLAN, or it shows that only the driver may unwrap its flow.
    __u8 is_wrapped, needs_driver;
    // Only the stack can forward this packet.
    __u8 needs_stack;
};

INLINE bool is_allowed(const struct packet *packet, const struct ends *ends, bool is_request) {
    __u64 of_source = is_request ? ends->source_egress : ends->source_ingress;
    __u64 of_destination = is_request ? ends->destination_ingress : ends->destination_egress;
    __be16 port = is_request ? packet->destination_port : packet->source_port;
    union question question = {{packet->destination, bpf_ntohs(port), packet->is_ipv6, packet->protocol}};
    if (of_source && !allows(of_source, &question))
        return false;
    question.peer = packet->source;
    return !of_destination || allows(of_destination, &question);
}

INLINE void add_pending_flow(const struct flow_key *key, const struct ends *ends, __u32 side,
                             __u32 generation) {
    struct flow flow = {.expires_seconds = now_seconds() + idle_seconds(key, 0),
                        .generation = generation,
                        .links = {side ? ends->destination_link : ends->source_link,
                                  side ? ends->source_link : ends->destination_link},
                        .state = FLOW_PENDING,
                        .client_side = side};
    bpf_map_update_elem(&recent, key, &flow, BPF_ANY);
}

INLINE bool has_ends(const struct flow *flow, const struct ends *ends, __u32 side) {
    return flow->links[0] == (side ? ends->destination_link : ends->source_link) &&
           flow->links[1] == (side ? ends->source_link : ends->destination_link);
}

// 0 = no pod of this node has the address.
INLINE __u32 veth_of(const struct address *address) {
    const struct pod *pod = bpf_map_lookup_elem(&pods, address);
    return pod ? pod->link : 0;
}

INLINE bool has_current_pods(const struct flow_key *key, const struct flow *flow) {
    return flow->links[0] == veth_of(&key->addresses[0]) && flow->links[1] == veth_of(&key->addresses[1]);
}
