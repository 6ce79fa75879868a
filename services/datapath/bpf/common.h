// What all of Berth's eBPF programs share. Keys and values have no hidden padding, because the agent
// writes them field by field.
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define INLINE static __always_inline

// Maps are pinned by name, and outlive the agent. So a map whose layout changes needs a new name.
#define MAP(name, kind, key_type, value_type, size, flags)                                                   \
    struct {                                                                                                 \
        __uint(type, BPF_MAP_TYPE_##kind);                                                                   \
        __type(key, key_type);                                                                               \
        __type(value, value_type);                                                                           \
        __uint(max_entries, size);                                                                           \
        __uint(map_flags, flags);                                                                            \
        __uint(pinning, LIBBPF_PIN_BY_NAME);                                                                 \
    } name SEC(".maps")

// In network order. An IPv4 address is stored as ::ffff:a.b.c.d.
struct address {
    __be32 words[4];
};

INLINE struct address from_ipv4(__be32 address) {
    return (struct address){{0, 0, bpf_htonl(0xffff), address}};
}

INLINE bool is_same(const struct address *one, const struct address *other) {
    return !((one->words[0] ^ other->words[0]) | (one->words[1] ^ other->words[1]) |
             (one->words[2] ^ other->words[2]) | (one->words[3] ^ other->words[3]));
}

char LICENSE[] SEC("license") = "Apache-2.0";
