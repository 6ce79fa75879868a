// Reads the headers of a packet.
#pragma once

#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>

#include "common.h"

#define TCP_FIN 0x01
#define TCP_SYN 0x02
#define TCP_RST 0x04
#define TCP_ACK 0x10
#define IPV4_MORE_FRAGMENTS 0x2000
#define IPV4_FRAGMENT_OFFSET 0x1fff
#define IPV6_FRAGMENT_OFFSET 0xfff8
#define IPV6_FRAGMENT_HEADER 44
#define ICMPV6 58

enum kind {
    // Not IP, or too short.
    KIND_UNKNOWN,
    // TCP, UDP or a ping.
    KIND_WHOLE,
    // The same, but a first fragment or with IPv4 options, which only the node's stack can forward.
    KIND_SPECIAL,
    KIND_LATER_FRAGMENT,
    KIND_ICMP_ERROR,
    KIND_OTHER_PROTOCOL,
};

struct packet {
    struct address source, destination;
    // A ping has its id as the client's port.
    __be16 source_port, destination_port;
    __u8 protocol, is_ipv6, hop_limit, traffic_class, tcp_flags;
    // A flow may begin with it.
    __u8 may_open;
    // Of the IPv4 header.
    __be16 checksum;
    // Where the transport header begins, and its length.
    __u32 transport, transport_bytes;
};

// Headers are nearly always in the packet's linear part, where they cost no call. None begins later than
// this.
#define OFFSET_MAX 256

INLINE void *linear(const struct __sk_buff *skb, __u32 offset, __u32 bytes) {
    __u64 bounded = offset;
    asm volatile("" : "+r"(bounded));
    void *at = (void *)(long)skb->data + (bounded & (OFFSET_MAX - 1));
    return offset < OFFSET_MAX && at + bytes <= (void *)(long)skb->data_end ? at : NULL;
}

// `bytes` is even.
INLINE void copy(void *to, const void *from, __u32 bytes) {
    __builtin_memcpy(__builtin_assume_aligned(to, 2), __builtin_assume_aligned(from, 2), bytes);
}

INLINE long load(struct __sk_buff *skb, __u32 offset, void *to, __u32 bytes) {
    const void *from = linear(skb, offset, bytes);
    if (!from)
        return bpf_skb_load_bytes(skb, offset, to, bytes);
    copy(to, from, bytes);
    return 0;
}

INLINE long store(struct __sk_buff *skb, __u32 offset, const void *from, __u32 bytes) {
    void *to = linear(skb, offset, bytes);
    if (!to)
        return bpf_skb_store_bytes(skb, offset, from, bytes, 0);
    copy(to, from, bytes);
    return 0;
}

INLINE enum kind parse_ipv4(struct __sk_buff *skb, __u32 offset, struct packet *packet) {
    struct iphdr ip;
    if (load(skb, offset, &ip, sizeof ip) || ip.version != 4 || ip.ihl < 5)
        return KIND_UNKNOWN;
    packet->source = from_ipv4(ip.saddr);
    packet->destination = from_ipv4(ip.daddr);
    packet->protocol = ip.protocol;
    packet->hop_limit = ip.ttl;
    packet->traffic_class = ip.tos;
    packet->checksum = ip.check;
    packet->transport = offset + ip.ihl * 4;
    if (ip.frag_off & bpf_htons(IPV4_FRAGMENT_OFFSET))
        return KIND_LATER_FRAGMENT;
    return ip.ihl > 5 || ip.frag_off & bpf_htons(IPV4_MORE_FRAGMENTS) ? KIND_SPECIAL : KIND_WHOLE;
}

INLINE enum kind parse_ipv6(struct __sk_buff *skb, __u32 offset, struct packet *packet) {
    struct {
        __u8 version_and_class, class_and_label;
        __be16 label, length;
        __u8 next, hop_limit;
        struct address source, destination;
    } ip;
    // An address that begins with zeros could pass for an IPv4 one.
    if (load(skb, offset, &ip, sizeof ip) || !ip.source.words[0] || !ip.destination.words[0])
        return KIND_UNKNOWN;
    packet->source = ip.source;
    packet->destination = ip.destination;
    packet->protocol = ip.next;
    packet->hop_limit = ip.hop_limit;
    packet->traffic_class = ip.version_and_class << 4 | ip.class_and_label >> 4;
    packet->transport = offset + sizeof ip;
    if (ip.next != IPV6_FRAGMENT_HEADER)
        return KIND_WHOLE;
    struct {
        __u8 next, reserved;
        __be16 offset;
    } fragment;
    if (load(skb, packet->transport, &fragment, sizeof fragment))
        return KIND_UNKNOWN;
    packet->protocol = fragment.next;
    packet->transport += 8;
    return fragment.offset & bpf_htons(IPV6_FRAGMENT_OFFSET) ? KIND_LATER_FRAGMENT : KIND_SPECIAL;
}

// The first eight bytes of a transport header, which an ICMP error quotes too.
union transport {
    struct {
        __be16 source_port, destination_port;
    };
    struct {
        __u8 type, code;
        __be16 checksum, id, sequence;
    };
};

INLINE enum kind parse_icmp(const union transport *icmp, struct packet *packet, enum kind kind) {
    bool is_ipv6 = packet->is_ipv6;
    if (icmp->type == (is_ipv6 ? 128 : 8)) {
        packet->source_port = icmp->id;
        packet->may_open = true;
        return kind;
    }
    if (icmp->type == (is_ipv6 ? 129 : 0)) {
        packet->destination_port = icmp->id;
        return kind;
    }
    bool is_error = is_ipv6 ? icmp->type <= 4 : icmp->type == 3 || icmp->type == 11 || icmp->type == 12;
    return is_error ? KIND_ICMP_ERROR : KIND_OTHER_PROTOCOL;
}

INLINE int parse(struct __sk_buff *skb, __u32 offset, __u32 ether_type, struct packet *packet) {
    *packet = (struct packet){.is_ipv6 = ether_type == bpf_htons(ETH_P_IPV6), .transport_bytes = 8};
    enum kind kind = KIND_UNKNOWN;
    if (packet->is_ipv6)
        kind = parse_ipv6(skb, offset, packet);
    else if (ether_type == bpf_htons(ETH_P_IP))
        kind = parse_ipv4(skb, offset, packet);
    if (kind != KIND_WHOLE && kind != KIND_SPECIAL)
        return kind;
    union transport header;
    if (load(skb, packet->transport, &header, sizeof header))
        return KIND_UNKNOWN;
    if (packet->protocol == (packet->is_ipv6 ? ICMPV6 : IPPROTO_ICMP))
        return parse_icmp(&header, packet, kind);
    if (packet->protocol != IPPROTO_TCP && packet->protocol != IPPROTO_UDP)
        return KIND_OTHER_PROTOCOL;
    packet->source_port = header.source_port;
    packet->destination_port = header.destination_port;
    packet->may_open = packet->protocol == IPPROTO_UDP;
    _Alignas(2) __u8 more[2];
    if (packet->protocol == IPPROTO_TCP && !load(skb, packet->transport + 12, more, sizeof more)) {
        packet->transport_bytes = (more[0] >> 4) * 4;
        packet->tcp_flags = more[1];
        packet->may_open = (more[1] & (TCP_SYN | TCP_ACK | TCP_FIN | TCP_RST)) == TCP_SYN;
    }
    return kind;
}

// Of the IP packet, or of the largest one that segmentation will make of it.
INLINE __u32 size_bytes(const struct __sk_buff *skb, const struct packet *packet, __u32 offset) {
    return (skb->gso_size ? packet->transport + packet->transport_bytes + skb->gso_size : skb->len) - offset;
}

// What a router does to a packet whose IP header follows the Ethernet header.
INLINE long lower_hop_limit(struct __sk_buff *skb, const struct packet *packet) {
    __u8 hop_limit = packet->hop_limit - 1;
    if (packet->is_ipv6)
        return bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct ipv6hdr, hop_limit), &hop_limit, 1,
                                   BPF_F_RECOMPUTE_CSUM);
    __u32 sum = packet->checksum + bpf_htons(0x100);
    struct {
        __u8 hop_limit, protocol;
        __be16 checksum;
    } fields = {hop_limit, packet->protocol, sum + (sum >= 0xffff)};
    return store(skb, ETH_HLEN + offsetof(struct iphdr, ttl), &fields, sizeof fields);
}
