// Keeps translated TCP connections off the ports of fast ones, which conntrack soon forgets.
// src/fast_path/ports.rs has the nftables half.
#pragma once

#include "maps.h"

// On a SYN: a fast connection has the same client and port, so this one needs a spare port if it is
// translated.
#define PORT_SHARED_MARK 0x4
// From nftables, on a SYN: its ends may be another connection's.
#define PORT_TAKEN_MARK 0x6
#define PORT_MARK_MASK 0xf7f
#define FIRST_SPARE_PORT 61000

struct client {
    struct address address;
    __be16 port;
    __u16 unused;
};

struct port_use {
    __u32 connections, opened_seconds;
};

// The clients of open fast connections. The agent removes those whose connections have ended silently.
MAP(client_ports, HASH, struct client, struct port_use, 1 << 17, BPF_F_NO_PREALLOC);

// Conntrack must know all users of the spare ports. And a privileged port must never become a spare one.
INLINE bool may_be_fast(__be16 client_port) {
    return bpf_ntohs(client_port) >= 1024 && bpf_ntohs(client_port) < FIRST_SPARE_PORT;
}

// False if the map is full.
INLINE bool claim_port(const struct client *client, __u32 now) {
    if (!bpf_map_update_elem(&client_ports, client, &(struct port_use){1, now}, BPF_NOEXIST))
        return true;
    struct port_use *use = bpf_map_lookup_elem(&client_ports, client);
    if (!use)
        return false;
    use->opened_seconds = now;
    __sync_fetch_and_add(&use->connections, 1);
    return true;
}

INLINE void release_port(const struct client *client) {
    struct port_use *use = bpf_map_lookup_elem(&client_ports, client);
    if (!use)
        return;
    // Before Linux 5.12 an atomic addition has no result.
    __sync_fetch_and_add(&use->connections, -1);
    if (!*(volatile __u32 *)&use->connections)
        bpf_map_delete_elem(&client_ports, client);
}
