// The maps of services.c. src/services/layout.rs has the same layouts.
#pragma once

#include "common.h"

#define NAME_BYTES 128
// So many fit into 256 bytes with the key and the kernel's header. An entry for each would take 128.
#define PAGE_SLOTS 7

struct endpoint {
    struct address address;
    __u16 port;
    // Both are zero in a backend.
    __u8 protocol;
    __u8 is_node_port;
};

struct frontend {
    __u32 backends;
    __u32 affinity_seconds;
    __u32 checksum;
    char service[NAME_BYTES];
};

struct slot {
    struct endpoint frontend;
    __u32 number;
};

struct backend {
    struct endpoint endpoint;
    __u32 checksum;
};

// An unused slot is all zeros.
struct backend_page {
    struct backend slots[PAGE_SLOTS];
};

struct member {
    struct endpoint frontend;
    struct endpoint backend;
};

// With the cookie of a socket or a network namespace.
struct client {
    __u64 cookie;
    struct endpoint peer;
    __u32 padding;
};

struct choice {
    __u64 used_at_ns;
    struct endpoint backend;
    __u32 padding;
};

struct translation {
    struct endpoint frontend;
    struct endpoint backend;
    struct endpoint dialed;
    __u32 load_id;
};

// All that the agent needs to reset it.
struct tcp_connection {
    __u64 namespace;
    struct endpoint frontend;
    struct endpoint backend;
    // Both are zero until it is established.
    struct endpoint local;
    __u32 first_sequence;
};

struct probe {
    __u64 socket;
    __u64 namespace;
};

struct expiry {
    // On the boot-time clock.
    __u32 at_seconds;
    __u32 has_kube_proxy;
};

struct pod_addresses {
    struct address ipv4, ipv6;
};

struct destination {
    __u32 prefix_bits;
    // 0 = all.
    __u32 port;
    struct address address;
};

// The agent writes these.
MAP(namespaces, HASH, __u64, char[NAME_BYTES], 4096, BPF_F_NO_PREALLOC);
MAP(node_addresses, HASH, struct address, __u32, 32768, BPF_F_NO_PREALLOC);
MAP(frontends, HASH, struct endpoint, struct frontend, 65536, BPF_F_NO_PREALLOC);
// By the first slot of the page.
MAP(backend_pages, HASH, struct slot, struct backend_page, 131072, BPF_F_NO_PREALLOC);
// The backends again, as a set, where clients stay with one.
MAP(members, HASH, struct member, __u32, 262144, BPF_F_NO_PREALLOC);
MAP(probe, ARRAY, __u32, struct probe, 1, 0);
MAP(expiry, ARRAY, __u32, struct expiry, 1, 0);
// The namespaces whose packets do not pass kube-proxy's rules.
MAP(no_fallback, HASH, __u64, __u32, 4096, BPF_F_NO_PREALLOC);
// Beside kube-proxy: the pods without rules or routes of their own, the cluster IPs' TCP ports without
// affinity, and what something else on the node may take first.
MAP(plain_pods, HASH, __u64, struct pod_addresses, 4096, BPF_F_NO_PREALLOC);
MAP(cluster_ips, HASH, struct endpoint, __u32, 65536, BPF_F_NO_PREALLOC);
MAP(diverted, LPM_TRIE, struct destination, __u32, 4096, BPF_F_NO_PREALLOC);

// The programs write these, and src/services/hooks.rs sizes the LRU maps. By namespace and frontend:
MAP(affinities, LRU_HASH, struct client, struct choice, 32768, 0);
// By unconnected UDP socket, and frontend or backend:
MAP(udp_flows, LRU_HASH, struct client, struct choice, 32768, 0);
MAP(udp_replies, LRU_HASH, struct client, struct translation, 32768, 0);
// A connected socket carries its own, so nothing evicts it.
MAP(connections, SK_STORAGE, int, struct translation, 0, BPF_F_NO_PREALLOC);
// The same by the cookie of a connected socket, for the agent, which cannot read a socket's storage.
MAP(udp_connections, LRU_HASH, __u64, struct member, 32768, 0);
MAP(tcp_connections, HASH, __u64, struct tcp_connection, 131072, BPF_F_NO_PREALLOC);

INLINE bool is_same_peer(const struct endpoint *one, const struct endpoint *other) {
    return one->port == other->port && is_same(&one->address, &other->address);
}

// The kernel may reuse a replaced entry's memory for another key while a program still reads it. So the agent
// adds a checksum of key and value, and the program checks its copy.
INLINE __u32 mix(__u32 sum, __u32 word) {
    sum = (sum ^ word) * 0x9e3779b1;
    return sum ^ sum >> 15;
}

INLINE __u32 mix_endpoint(__u32 sum, const struct endpoint *endpoint) {
#pragma unroll
    for (int i = 0; i < 4; i++)
        sum = mix(sum, endpoint->address.words[i]);
    return mix(sum, endpoint->port | endpoint->protocol << 16 | (__u32)endpoint->is_node_port << 24);
}
