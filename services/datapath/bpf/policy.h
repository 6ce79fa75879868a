// NetworkPolicies. The programs only allow: a request that they do not allow goes to nftables, which decides
// and reports.
#pragma once

#include "maps.h"

// The rest of a longer list is left to nftables.
#define RULES_MAX 256

enum peer {
    PEER_ANY,
    PEER_PODS,
    // Each member has its own port.
    PEER_PODS_WITH_PORTS,
    PEER_BLOCKS,
};

struct rule_key {
    __u64 list;
    __u32 index, unused;
};

struct rule {
    __u64 set;
    __u32 peer;
    // 0 = any.
    __u32 protocol;
    __u32 first_port, last_port;
};

struct member {
    __u64 set;
    struct address address;
    __u32 port, unused;
};

struct block {
    __u32 prefix_bits, set[2], is_ipv6;
    struct address address;
};

MAP(rules, HASH, struct rule_key, struct rule, 1 << 16, BPF_F_NO_PREALLOC);
MAP(members, HASH, struct member, __u32, 1 << 17, BPF_F_NO_PREALLOC);
MAP(blocks, LPM_TRIE, struct block, __u32, 1 << 18, BPF_F_NO_PREALLOC);

// A connection, as one of its pods sees it.
union question {
    struct {
        struct address peer;
        // The server's, in host order.
        __u32 port;
        __u16 is_ipv6, protocol;
    };
    // The verifier checks a function that is not static only once, but Linux 5.10 lets it take only numbers.
    __u64 words[3];
};

INLINE bool has_peer(__u64 set, __u32 kind, const union question *question) {
    if (kind == PEER_BLOCKS) {
        struct block block = {8 * (sizeof block - 4), {set, set >> 32}, question->is_ipv6, question->peer};
        return bpf_map_lookup_elem(&blocks, &block) != NULL;
    }
    struct member member = {set, question->peer, kind == PEER_PODS_WITH_PORTS ? question->port : 0, 0};
    return kind == PEER_ANY || bpf_map_lookup_elem(&members, &member);
}

enum match {
    MATCH_NO,
    MATCH_YES,
    MATCH_END
};

__noinline int match_rule(__u64 list, __u32 index, __u64 word0, __u64 word1, __u64 word2) {
    union question question = {.words = {word0, word1, word2}};
    struct rule_key key = {list, index, 0};
    const struct rule *rule = bpf_map_lookup_elem(&rules, &key);
    if (!rule)
        return MATCH_END;
    if (rule->protocol && (rule->protocol != question.protocol || question.port < rule->first_port ||
                           question.port > rule->last_port))
        return MATCH_NO;
    return has_peer(rule->set, rule->peer, &question) ? MATCH_YES : MATCH_NO;
}

__noinline int match_list(__u64 list, __u64 word0, __u64 word1, __u64 word2) {
    for (__u32 index = 0; index < RULES_MAX; index++) {
        int match = match_rule(list, index, word0, word1, word2);
        if (match != MATCH_NO)
            return match == MATCH_YES;
    }
    return false;
}

INLINE bool allows(__u64 list, const union question *question) {
    return match_list(list, question->words[0], question->words[1], question->words[2]);
}
