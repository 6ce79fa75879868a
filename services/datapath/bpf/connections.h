// Decides which TCP connections and pings are fast: those whose first packet the node's stack has forwarded
// unchanged. All others are conntrack's, in both directions.
#pragma once

#include "fingerprint.h"
#include "flows.h"

#define TCP_SEQUENCE_OFFSET 4
#define TCP_FLAGS_OFFSET 12
#define TCP_CHECKSUM_OFFSET 16

INLINE bool is_syn(const struct packet *packet) {
    return packet->may_open && packet->protocol == IPPROTO_TCP;
}

// Conntrack takes this SYN for part of an earlier connection. Unless it sees the rest, it keeps that entry,
// and no later SYN with these ends is new.
INLINE bool reuses_entry(const struct __sk_buff *skb, const struct packet *packet) {
    return is_syn(packet) && (skb->mark & PORT_MARK_MASK) == PORT_TAKEN_MARK;
}

INLINE bool is_own_reset(const struct __sk_buff *skb, const struct packet *packet) {
    return packet->tcp_flags == TCP_RST && skb->tc_index == OWN_RESET_INDEX;
}

// Returns the former word.
static __noinline __be32 swap_tcp_word(struct __sk_buff *skb, __u32 transport, __u32 offset, __be32 word) {
    __be32 former = 0;
    if (!bpf_skb_load_bytes(skb, transport + offset, &former, sizeof former) &&
        !bpf_skb_store_bytes(skb, transport + offset, &word, sizeof word, 0))
        bpf_l4_csum_replace(skb, transport + TCP_CHECKSUM_OFFSET, former, word, sizeof word);
    return former;
}

// For two minutes conntrack remembers a fast connection's SYN as unanswered, and would misjudge other packets
// with the same ends. A reset with sequence number 0 deletes just such an entry. `from_stack` drops the
// reset.
static __noinline int reset_conntrack(struct __sk_buff *skb, __u32 transport) {
    __be32 sequence = swap_tcp_word(skb, transport, TCP_SEQUENCE_OFFSET, 0);
    __be32 flags = swap_tcp_word(skb, transport, TCP_FLAGS_OFFSET, bpf_htonl(5 << 28 | TCP_RST << 16));
    skb->tc_index = OWN_RESET_INDEX;
    bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
    skb->tc_index = 0;
    swap_tcp_word(skb, transport, TCP_FLAGS_OFFSET, flags);
    swap_tcp_word(skb, transport, TCP_SEQUENCE_OFFSET, sequence);
    return 0;
}

// For a flow with a packet that passes the stack untracked. A firewall that admits only what conntrack knows
// drops it, but must not drop its repetition.
INLINE void return_to_conntrack(const struct flow_key *key) {
    if (key->protocol == IPPROTO_TCP)
        request_handover(key);
    else
        bpf_map_delete_elem(&recent, key);
}

// For a packet of a fast flow that the NetworkPolicies do not allow any more.
INLINE enum verdict deny(struct __sk_buff *skb, const struct packet *packet, const struct flow_key *key,
                         bool is_request, enum on_denied on_denied) {
    bool is_tcp = packet->protocol == IPPROTO_TCP;
    if (on_denied != DENIED_DROP) {
        request_handover(key);
        // In an audit a connection goes on until conntrack knows it.
        return on_denied == DENIED_ORDINARY || (is_request && !is_tcp) ? ORDINARY_POLICY : ADMITTED;
    }
    // nftables does not know the flow, and would take its reply for a request.
    if (!is_request)
        return DROPPED_POLICY;
    // It does not report invalid packets.
    if (is_tcp)
        reset_conntrack(skb, packet->transport);
    return ORDINARY_POLICY;
}

// Whether the packet continues a fast flow. Until that is answered, conntrack has seen all of it, and so it
// also gets a repeated ping and a refusal.
INLINE bool continues(const struct flow *flow, const struct packet *packet) {
    if (flow->state != FLOW_FAST)
        return false;
    return flow->progress ? !is_syn(packet) : !packet->may_open && !(packet->tcp_flags & TCP_RST);
}

// For any other packet. Returns why it takes the ordinary path, or REQUEUED.
INLINE enum verdict leave_to_stack(struct __sk_buff *skb, const struct packet *packet,
                                   const struct ends *ends, const struct flow_key *key, struct flow *flow,
                                   __u32 side, __u32 generation) {
    bool is_tcp = packet->protocol == IPPROTO_TCP;
    if (flow && flow->state == FLOW_CANDIDATE && !packet->may_open) {
        if (has_ends(flow, ends, side) && is_allowed(packet, ends, flow->client_side == side))
            set_fingerprint(skb, packet, ends->out);
        return ORDINARY_CONNECTION;
    }
    if (flow && (packet->may_open || flow->state == FLOW_FAST)) {
        // The ends have changed their roles, or one of them has moved.
        bool is_other =
            is_tcp && flow->state == FLOW_FAST && (!packet->may_open || flow->client_side != side);
        bool is_answered = flow->progress;
        forget_flow(key, flow);
        if (is_other && !is_answered)
            return ORDINARY_CONNECTION;
        if (is_other) {
            reset_conntrack(skb, packet->transport);
            return REQUEUED;
        }
    }
    if (!packet->may_open || (is_tcp && !may_be_fast(packet->source_port)))
        return ORDINARY_CONNECTION;
    if (!is_allowed(packet, ends, true))
        return ORDINARY_POLICY;
    add_pending_flow(key, ends, side, generation);
    set_fingerprint(skb, packet, ends->out);
    return ORDINARY_CONNECTION;
}

// Finds or begins the packet's flow, and judges it. Returns ADMITTED, or why not. A packet that is still in
// VXLAN comes here again behind the driver, unless it is admitted.
static __noinline int track_connection(struct __sk_buff *skb, const struct packet *packet,
                                       const struct ends *ends) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (!settings || !settings->is_enabled)
        return ORDINARY_POD;
    if (is_own_reset(skb, packet))
        return ORDINARY_CONNECTION;
    struct flow_key key;
    __u32 side = make_key(packet, &key), now = now_seconds(), generation = settings->generation;
    struct flow *flow = find_flow(&key, now);
    if (!flow || !continues(flow, packet) || !has_ends(flow, ends, side) ||
        (packet->may_open && ends->needs_stack))
        return ends->is_wrapped ? ORDINARY_CONNECTION
                                : leave_to_stack(skb, packet, ends, &key, flow, side, generation);
    bool is_request = flow->client_side == side;
    if (ends->is_wrapped && flow->needs_driver)
        return ORDINARY_CONNECTION;
    if (ends->needs_driver && !flow->needs_driver)
        flow->needs_driver = true;
    if (flow->generation != generation) {
        enum verdict verdict = ADMITTED;
        if (is_allowed(packet, ends, is_request))
            flow->generation = generation;
        else
            verdict =
                ends->is_wrapped ? ORDINARY_POLICY : deny(skb, packet, &key, is_request, settings->on_denied);
        if (verdict != ADMITTED)
            return verdict;
    }
    advance(&key, flow, packet->tcp_flags, is_request, now);
    if (ends->needs_stack)
        return_to_conntrack(&key);
    return ADMITTED;
}

// For a TCP segment or a ping that the stack sends. False if it must be dropped.
INLINE bool note_connection(const struct packet *packet, bool is_unchanged) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (!settings || !settings->is_enabled)
        return true;
    struct flow_key key;
    __u32 side = make_key(packet, &key);
    // An unchanged first packet has just added its flow.
    struct flow *flow = is_unchanged && packet->may_open ? bpf_map_lookup_elem(&recent, &key)
                                                         : find_flow(&key, now_seconds());
    if (!flow)
        return true;
    bool is_request = flow->client_side == side;
    if (flow->state == FLOW_PENDING) {
        if (is_unchanged && packet->may_open && is_request && set_port_use(&key, side, true))
            flow->state = FLOW_FAST;
    } else if (flow->state == FLOW_CANDIDATE) {
        if (packet->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST)) {
            forget_flow(&key, flow);
        } else if (is_unchanged) {
            flow->progress |= is_request ? PASSED_REQUEST : PASSED_REPLY;
            if (flow->progress & PASSED_REQUEST && flow->progress & PASSED_REPLY)
                request_handover(&key);
        }
    } else if (!is_unchanged && (packet->may_open || packet->protocol != IPPROTO_TCP)) {
        // Conntrack has drawn a fast connection's port. It draws again for a later SYN, once it knows both.
        if (flow->state == FLOW_FAST && is_established(flow->progress) && has_current_pods(&key, flow)) {
            request_handover(&key);
            return false;
        }
        forget_flow(&key, flow);
    }
    return true;
}
