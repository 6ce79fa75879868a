// The verifier checks code again for each combination of values that it knows, and gives up after a million
// instructions. These functions change no value, but make it forget them, so that it checks what follows
// once.
#pragma once

#include "packet.h"

INLINE __u32 opaque_zero(const volatile struct __sk_buff *skb) {
    return skb->len ^ skb->len;
}

INLINE __u32 opaque(const struct __sk_buff *skb, __u32 value) {
    return value ^ opaque_zero(skb);
}

INLINE void make_opaque(const struct __sk_buff *skb, struct packet *packet) {
    typedef __u32 __attribute__((may_alias)) word;
    volatile word *words = (word *)packet;
    __u32 zero = opaque_zero(skb);
#pragma unroll
    for (__u32 at = 0; at < sizeof *packet / sizeof *words; at++)
        words[at] ^= zero;
}
