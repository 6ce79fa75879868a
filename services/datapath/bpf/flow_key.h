// The key of the maps of flows.
#pragma once

#include "clock.h"
#include "packet.h"

// The lower end comes first, so both directions have one key.
struct flow_key {
    struct address addresses[2];
    __be16 ports[2];
    __u32 protocol;
};

INLINE bool is_source_higher(const struct packet *packet) {
#pragma unroll
    for (int at = 3; at >= 0; at--)
        if (packet->source.words[at] != packet->destination.words[at])
            return packet->source.words[at] > packet->destination.words[at];
    return packet->source_port > packet->destination_port;
}

// Returns the side of the packet's source.
INLINE int make_key(const struct packet *restrict packet, struct flow_key *restrict key) {
    bool side = is_source_higher(packet);
    key->addresses[0] = *(side ? &packet->destination : &packet->source);
    key->addresses[1] = *(side ? &packet->source : &packet->destination);
    key->ports[0] = side ? packet->destination_port : packet->source_port;
    key->ports[1] = side ? packet->source_port : packet->destination_port;
    key->protocol = packet->protocol;
    return side;
}
