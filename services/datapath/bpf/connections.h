// Decides which TCP connections and pings are fast: those whose first packet the node's stack has forwarded
// unchanged. All others are conntrack's, in both directions.
#pragma once

#include "conntrack.h"
#include "fingerprint.h"

INLINE bool is_syn(const struct packet *packet) {
    return packet->may_open && packet->protocol == IPPROTO_TCP;
}

// Conntrack takes this SYN for part of an earlier connection. Unless it sees the rest, it keeps that entry,
// and no later SYN with these ends is new.
INLINE bool reuses_entry(const struct __sk_buff *skb, const struct packet *packet) {
    return is_syn(packet) && (skb->mark & REUSED_MARK_MASK) == REUSED_MARK;
}

// For a packet of a fast flow that the NetworkPolicies do not allow any more.
INLINE enum verdict deny(struct __sk_buff *skb, const struct packet *packet, const struct flow_key *key,
                         bool is_request, enum on_denied on_denied) {
    bool is_tcp = packet->protocol == IPPROTO_TCP;
    if (is_tracked(bpf_map_lookup_elem(&tcp_states, key))) {
        forget_flow(key);
        return ORDINARY_POLICY;
    }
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
        bool conntrack_knows =
            !flow->progress || (is_other && is_tracked(bpf_map_lookup_elem(&tcp_states, key)));
        forget_flow(key);
        if (is_other && conntrack_knows)
            return ORDINARY_CONNECTION;
        if (is_other) {
            reset_conntrack(skb, packet->transport);
            return REQUEUED;
        }
    }
    if (!packet->may_open)
        return ORDINARY_CONNECTION;
    if (!is_allowed(packet, ends, true))
        return ORDINARY_POLICY;
    add_pending_flow(key, ends, side, generation);
    set_fingerprint(skb, packet, ends->out);
    return ORDINARY_CONNECTION;
}

// Follows a segment of an answered connection. Returns the flags that count, or -1 if the connection ends and
// conntrack knows it. Conntrack then sees the end itself, and so its entry ends as that of any connection.
INLINE int follow_segment(struct __sk_buff *skb, const struct packet *packet, const struct flow_key *key,
                          __u32 side, __u8 progress, __u8 offered_fin) {
    __u8 flags = packet->tcp_flags;
    // Before the handshake's end, a state can only be that of an earlier connection with these ends.
    struct tcp_state *state = progress & SEEN_HANDSHAKE ? bpf_map_lookup_elem(&tcp_states, key) : NULL;
    if (!state && !(flags & (TCP_SYN | TCP_RST)) && !begin_tcp_state(key))
        state = bpf_map_lookup_elem(&tcp_states, key);
    if (!state || flags & TCP_SYN)
        return flags;
    if (!follow_sequence(skb, packet, state, side))
        return flags & ~TCP_RST;
    // The stack has dropped this FIN before, so somebody has deleted the entry.
    if (flags & TCP_FIN && progress & offered_fin)
        state->tracked_until_seconds = 0;
    return flags & (TCP_FIN | TCP_RST) && is_tracked(state) ? -1 : flags;
}

// Finds or begins the packet's flow, and judges it. Returns ADMITTED, or why not. A packet that is still in
// VXLAN comes here again behind the driver, unless it is admitted.
INLINE int track_connection(struct __sk_buff *skb, const struct packet *packet, const struct ends *ends) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (!settings || !settings->is_enabled)
        return ORDINARY_POD;
    if (is_for_conntrack(skb, packet))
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
    int flags = packet->tcp_flags;
    __u8 offered_fin = is_request ? OFFERED_CLIENT_FIN : OFFERED_SERVER_FIN;
    if (packet->protocol == IPPROTO_TCP && flow->progress && is_open(flow->progress))
        flags = follow_segment(skb, packet, &key, side, flow->progress, offered_fin);
    if (flags < 0) {
        if (packet->tcp_flags & TCP_RST)
            forget_flow(&key);
        else if (!ends->is_wrapped)
            flow->progress |= offered_fin;
        return ORDINARY_CONNECTION;
    }
    advance(&key, flow, flags, is_request, now);
    // A firewall that admits only what conntrack knows drops an untracked packet, but must not drop its
    // repetition.
    return ends->needs_stack && return_to_conntrack(&key) ? ORDINARY_CONNECTION : ADMITTED;
}

// For a fast flow of which the stack sees a packet, as when the peer sends by another way than the node.
// Until a flow is answered, conntrack has seen all of it.
INLINE void leave_fast_path(const struct flow_key *key, const struct flow *flow) {
    if (!flow->progress)
        forget_flow(key);
    else if (is_open(flow->progress))
        return_to_conntrack(key);
}

// For a later packet from a peer that has not come by the way on which its answer would leave.
INLINE int note_other_way(const struct packet *packet) {
    struct flow_key key;
    make_key(packet, &key);
    const struct flow *flow = find_flow(&key, now_seconds());
    if (flow && flow->state == FLOW_FAST)
        leave_fast_path(&key, flow);
    return 0;
}

// For a TCP segment or a ping that the stack sends. False if it is a SYN with a fast connection's ends.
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
        if (is_unchanged && packet->may_open && is_request)
            flow->state = FLOW_FAST;
    } else if (flow->state == FLOW_CANDIDATE) {
        if (packet->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST)) {
            forget_flow(&key);
        } else if (is_unchanged) {
            flow->progress |= is_request ? PASSED_REQUEST : PASSED_REPLY;
            if (flow->progress & PASSED_REQUEST && flow->progress & PASSED_REPLY)
                request_handover(&key);
        }
    } else if (!is_unchanged && (packet->may_open || packet->protocol != IPPROTO_TCP)) {
        if (flow->state == FLOW_FAST && is_established(flow->progress) && has_current_pods(&key, flow)) {
            request_handover(&key);
            return false;
        }
        forget_flow(&key);
    } else if (!is_unchanged && flow->state == FLOW_FAST) {
        leave_fast_path(&key, flow);
    }
    return true;
}
