// Flows that never become fast, because another program's netfilter rule may do something to their later
// packets.
#pragma once

#include "packet.h"
#include "policy.h"

#define ANY_PORT 0x10000

// In place of a set, the key has the port and the protocol.
MAP(exceptions, LPM_TRIE, struct block, __u32, 1 << 14, BPF_F_NO_PREALLOC);

INLINE bool has_exception(const struct packet *packet, __u32 port) {
    struct block key = {8 * (sizeof key - 4), {port, packet->protocol}, packet->is_ipv6, packet->source};
    if (bpf_map_lookup_elem(&exceptions, &key))
        return true;
    key.address = packet->destination;
    return bpf_map_lookup_elem(&exceptions, &key) != NULL;
}

INLINE bool is_excepted(const struct packet *packet) {
    return has_exception(packet, ANY_PORT) || has_exception(packet, bpf_ntohs(packet->source_port)) ||
           has_exception(packet, bpf_ntohs(packet->destination_port));
}
