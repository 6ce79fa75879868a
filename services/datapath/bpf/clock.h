// The time since the boot.
#pragma once

#include "common.h"

// Linux 5.10 has only the exact clock, which is slower. The verifier skips the branch that is not taken.
const volatile __u32 has_coarse_clock = false;

INLINE __u64 now_ns(void) {
    return has_coarse_clock ? bpf_ktime_get_coarse_ns() : bpf_ktime_get_ns();
}

INLINE __u32 now_seconds(void) {
    return now_ns() / 1000000000;
}
