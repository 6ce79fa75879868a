// What the agent tells the tc programs, and what they count. src/fast_path/layout.rs has the same layouts.
#pragma once

#include <linux/if_ether.h>

#include "common.h"

// On packets of a fast flow that the node's stack must neither track nor judge.
#define FAST_MARK 0x10
// This mark from nftables says that a SYN has met an earlier connection's entry, or a bridge's NAT. Another
// program's mark may have these two bits among others, and kube-proxy's and Berth's own may join them.
#define REUSED_MARK 0x6
#define REUSED_MARK_MASK 0xf7f
// Values of `tc_index` above all fingerprints: a fast datagram on its way to another host, any other packet
// of a fast flow, and a segment that is only for conntrack.
#define DATAGRAM_INDEX 0xfffd
#define FAST_INDEX 0xfffe
#define CONNTRACK_INDEX 0xffff

// What happens to a reply whose flow no rule allows any more.
enum on_denied {
    DENIED_DROP,
    // In an audit.
    DENIED_PASS,
    // The maps lack some rules, so nftables decides.
    DENIED_ORDINARY,
};

struct config {
    __u32 is_enabled;
    // Changes with the policy maps. A flow that was judged under another one is judged again.
    __u32 generation;
    __u32 on_denied;
    // The overlay's VXLAN device; 0 = none.
    __u32 device;
    // Its address; 0 = it is an IPv6 one.
    __be32 tunnel_source;
    __be16 tunnel_port;
    __u8 device_mac[ETH_ALEN];
};

enum mode {
    // All its packets take the ordinary path.
    MODE_ORDINARY,
    MODE_OVERLAY,
    MODE_ROUTED,
    MODE_SHARED,
};

struct pod {
    // The node's end of its veth, and the uplink or its ENI.
    __u32 link, out;
    __u32 mode, mtu;
    // Lists in the map `rules`; 0 = everything passes.
    __u64 ingress, egress;
    struct address gateway, subnet, mask;
    // The pod has no other interface through which it could send from this address.
    __u32 is_only_link;
    // The Ethernet addresses of a frame to the pod. The programs learn the first, because it may change.
    __u8 mac[ETH_ALEN], link_mac[ETH_ALEN];
    // The key again. The kernel may give a replaced entry's memory to another key while a program reads it.
    struct address address;
    // Only for `berth-agent inspect`.
    char name[112];
};

enum route_path {
    PATH_DIRECT,
    // In VXLAN, to a node on the uplink's network.
    PATH_TUNNEL_ON_LINK,
    // In VXLAN, through a router on the uplink.
    PATH_TUNNEL_ROUTED,
    // In VXLAN whose header the kernel's driver writes.
    PATH_DEVICE,
};

// To an address of the overlay on another node.
struct route {
    struct address node;
    __u16 path;
    // Of that node's VXLAN device.
    __u8 mac[ETH_ALEN];
};

// What became of a packet from or to a pod.
enum verdict {
    FAST_TO_POD,
    FAST_TO_LINK,
    FAST_TO_TUNNEL,
    ORDINARY_CONNECTION,
    ORDINARY_PEER,
    ORDINARY_POD,
    ORDINARY_POLICY,
    ORDINARY_FRAGMENT,
    ORDINARY_SIZE_OR_HOPS,
    ORDINARY_PROTOCOL,
    DROPPED_POLICY,
    DROPPED_INTERNAL,
    VERDICTS,
    // It may go on. Never counted.
    ADMITTED,
    // It must arrive again, behind a packet that was queued for it. Never counted.
    REQUEUED,
};

MAP(config, ARRAY, __u32, struct config, 1, 0);
MAP(pods, HASH, struct address, struct pod, 4096, BPF_F_NO_PREALLOC);
MAP(routes, HASH, struct address, struct route, 1 << 18, BPF_F_NO_PREALLOC);
// The addresses from which the nodes send VXLAN packets. The key `::` says that the list is complete.
MAP(nodes, HASH, struct address, __u32, 1 << 16, BPF_F_NO_PREALLOC);
MAP(verdicts, PERCPU_ARRAY, __u32, __u64, VERDICTS, 0);

INLINE bool is_same_mac(const __u8 *one, const __u8 *other) {
    const __u16 *a = (const __u16 *)one, *b = (const __u16 *)other;
    return !((a[0] ^ b[0]) | (a[1] ^ b[1]) | (a[2] ^ b[2]));
}
