// UDP stays in conntrack, which can follow a flow by a sample of its packets. One direction is fast only
// while the node's stack keeps forwarding these samples unchanged.
#pragma once

#include "fingerprint.h"
#include "flows.h"

#define MILLISECOND_NS 1000000ull
// A fast packet may overtake one that the stack has queued, so a short burst stays with the stack.
#define SETTLE_NS (10 * MILLISECOND_NS)
#define SAMPLE_EVERY_NS (1000 * MILLISECOND_NS)
#define LEASE_NS (3 * SAMPLE_EVERY_NS)
#define NEVER (~0ull)
// A sample is a copy with this hash, and `from_stack` drops it. Other programs may overwrite a mark.
#define SAMPLE_HASH 0x62727468
// nftables drops a sample with this priority unless conntrack takes it for a reply (`samples.rs`).
#define ONLY_AS_REPLY_PRIORITY 0x62720002

// Only conntrack knows which of the two a datagram is.
#define AS_REQUEST 1
#define AS_REPLY 2

// Whether a lease is for the client's or the server's datagrams. If the flow's conntrack entry has been
// deleted, a sample of the server's datagrams must not create the new one. That entry would have the wrong
// direction, so the client's datagrams would never pass the NAT rules again.
enum role {
    ROLE_UNKNOWN,
    // The first sample has been sent. It leaves the stack only if it is a reply.
    ROLE_PROBED,
    ROLE_SERVER,
    ROLE_CLIENT,
};

struct lease {
    __u64 starts_ns, expires_ns, next_sample_ns;
    __u32 source_link, destination_link, generation;
    __u8 allowed_as, role;
    // As in `struct flow`.
    __u16 needs_driver;
};

// The source comes first in the key. An eviction only costs speed. The agent adds room for each processor.
MAP(udp_leases, LRU_HASH, struct flow_key, struct lease, 1 << 13, 0);

// The fast datagram that this processor has last sent, until it has left its link. Protocol 0 = none.
MAP(unsent_datagram, PERCPU_ARRAY, __u32, struct flow_key, 1, 0);

INLINE struct flow_key lease_key(const struct packet *packet) {
    return (struct flow_key){
        {packet->source, packet->destination}, {packet->source_port, packet->destination_port}, IPPROTO_UDP};
}

// For a fast datagram to another host. It leaves before this processor takes the next one, unless it has to
// wait for its next hop's MAC.
INLINE void expect_departure(struct __sk_buff *skb, const struct packet *packet) {
    struct flow_key *unsent = bpf_map_lookup_elem(&unsent_datagram, &(__u32){0});
    if (unsent)
        *unsent = lease_key(packet);
    skb->tc_index = DATAGRAM_INDEX;
}

INLINE void note_departure(void) {
    struct flow_key *unsent = bpf_map_lookup_elem(&unsent_datagram, &(__u32){0});
    if (unsent)
        unsent->protocol = 0;
}

// Unlike forwarded datagrams, fast ones count against their socket's buffer while they wait. Those for a dead
// host would block a socket that sends to others too, so their flow pauses.
INLINE void pause_waiting_flow(__u64 now) {
    struct flow_key *unsent = bpf_map_lookup_elem(&unsent_datagram, &(__u32){0});
    if (!unsent || !unsent->protocol)
        return;
    struct lease *lease = bpf_map_lookup_elem(&udp_leases, unsent);
    if (lease && lease->starts_ns != NEVER)
        lease->starts_ns = now + SAMPLE_EVERY_NS;
    unsent->protocol = 0;
}

INLINE __u32 allowed_as(const struct packet *packet, const struct ends *ends) {
    return (is_allowed(packet, ends, true) ? AS_REQUEST : 0) |
           (is_allowed(packet, ends, false) ? AS_REPLY : 0);
}

// False once the rules allow less than they did when nftables let the flow pass.
INLINE bool is_still_allowed(struct lease *lease, const struct packet *packet, const struct ends *ends,
                             const struct config *settings) {
    __u32 generation = settings->generation;
    if (lease->generation == generation)
        return true;
    __u32 needed = settings->on_denied == DENIED_DROP ? lease->allowed_as : AS_REQUEST | AS_REPLY;
    __u32 allowed = allowed_as(packet, ends);
    if (needed & ~allowed)
        return false;
    lease->allowed_as = allowed;
    lease->generation = generation;
    return true;
}

INLINE void send_sample(struct __sk_buff *skb) {
    __u32 hash = bpf_get_hash_recalc(skb);
    bpf_set_hash(skb, SAMPLE_HASH);
    bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
    bpf_set_hash(skb, hash);
}

// Returns ADMITTED, or why not.
INLINE int track_datagram(struct __sk_buff *skb, const struct packet *packet, const struct ends *ends) {
    const struct config *settings = bpf_map_lookup_elem(&config, &(__u32){0});
    if (!settings || !settings->is_enabled)
        return ORDINARY_POD;
    struct flow_key key = lease_key(packet);
    __u64 now = now_ns();
    pause_waiting_flow(now);
    struct lease *lease = bpf_map_lookup_elem(&udp_leases, &key);
    if (!lease || lease->expires_ns <= now || lease->source_link != ends->source_link ||
        lease->destination_link != ends->destination_link ||
        !is_still_allowed(lease, packet, ends, settings)) {
        __u32 generation = settings->generation, allowed = allowed_as(packet, ends);
        if (!allowed)
            return ORDINARY_POLICY;
        // The first fast datagram is sampled, so that the role is known early.
        struct lease new = {.starts_ns = NEVER,
                            .expires_ns = now + LEASE_NS,
                            .source_link = ends->source_link,
                            .destination_link = ends->destination_link,
                            .generation = generation,
                            .allowed_as = allowed};
        bpf_map_update_elem(&udp_leases, &key, &new, BPF_ANY);
    } else if (skb->hash == SAMPLE_HASH) {
        if (!ends->is_wrapped && (lease->role == ROLE_PROBED || lease->role == ROLE_SERVER))
            skb->priority = ONLY_AS_REPLY_PRIORITY;
    } else if (lease->starts_ns <= now) {
        if (ends->is_wrapped && lease->needs_driver)
            return ORDINARY_CONNECTION;
        if (ends->needs_driver && !lease->needs_driver)
            lease->needs_driver = true;
        if (lease->next_sample_ns <= now) {
            lease->next_sample_ns = now + SAMPLE_EVERY_NS;
            if (lease->role == ROLE_UNKNOWN)
                lease->role = ROLE_PROBED;
            else if (lease->role == ROLE_PROBED)
                lease->role = ROLE_CLIENT;
            send_sample(skb);
        }
        return ADMITTED;
    }
    if (!ends->is_wrapped)
        set_fingerprint(skb, packet, ends->out);
    return ORDINARY_CONNECTION;
}

// For a datagram that the stack has forwarded unchanged.
INLINE void renew_lease(const struct __sk_buff *skb, const struct packet *packet) {
    struct flow_key key = lease_key(packet);
    struct lease *lease = bpf_map_lookup_elem(&udp_leases, &key);
    __u64 now = now_ns();
    if (!lease)
        return;
    lease->expires_ns = now + LEASE_NS;
    if (skb->hash == SAMPLE_HASH && lease->role == ROLE_PROBED)
        lease->role = ROLE_SERVER;
    if (lease->starts_ns == NEVER)
        lease->starts_ns = now + SETTLE_NS;
}
