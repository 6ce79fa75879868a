// Translates Services at the socket: a connection goes straight to a backend, and the caller still sees the
// Service's address.
//
// Where kube-proxy can take a call, only those are translated whose result is the same either way.

#include <linux/errno.h>
#include <linux/in.h>

#include "service_maps.h"

#define ALLOW 1
#define REFUSE 0
// A try fails only if the agent changes this very frontend during it.
#define TRIES 8
// As long as conntrack keeps an idle UDP flow.
#define FLOW_SECONDS 120
// So many of a Service's backends are compared with the caller, beside the chosen one.
#define HAIRPIN_SLOTS (4 * PAGE_SLOTS)
#define AF_INET6 10
#define SOL_SOCKET 1
#define SO_REUSEADDR 2
#define SO_REUSEPORT 15

// The verifier skips the call where the kernel lacks that helper.
const volatile __u32 has_set_retval;

// While an agent starts, its programs run behind the last agent's for a moment. They see a backend's address
// then, and must not take that for a direct call. So a new load forgets only its own translations.
// The id is the time of the load, in milliseconds since boot.
const volatile __u32 load_id;
#define NEW_LOAD_MS 60000

INLINE bool is_new_load(void) {
    return (__u32)(bpf_ktime_get_boot_ns() / 1000000) - load_id < NEW_LOAD_MS;
}

enum outcome {
    NO_SERVICE,
    NO_BACKEND,
    CHOSEN,
    CHANGED_MEANWHILE
};

INLINE struct endpoint read_peer(struct bpf_sock_addr *ctx, bool is_ipv6) {
    struct endpoint peer = {.port = bpf_ntohs(ctx->user_port)};
    if (is_ipv6) {
#pragma unroll
        for (int i = 0; i < 4; i++)
            peer.address.words[i] = ctx->user_ip6[i];
    } else {
        peer.address = from_ipv4(ctx->user_ip4);
    }
    return peer;
}

INLINE void write_peer(struct bpf_sock_addr *ctx, bool is_ipv6, const struct endpoint *peer) {
    ctx->user_port = bpf_htons(peer->port);
    if (is_ipv6) {
#pragma unroll
        for (int i = 0; i < 4; i++)
            ctx->user_ip6[i] = peer->address.words[i];
    } else {
        ctx->user_ip4 = peer->address.words[3];
    }
}

// Twice, because one lookup can miss an entry that is being replaced.
INLINE struct frontend *lookup_frontend(const struct endpoint *key) {
    struct frontend *found = bpf_map_lookup_elem(&frontends, key);
    return found ? found : bpf_map_lookup_elem(&frontends, key);
}

// If `key` is a node's address without a frontend of its own, it becomes the key of that node port.
INLINE struct frontend *find_frontend(struct endpoint *key) {
    struct frontend *found = lookup_frontend(key);
    if (found || !bpf_map_lookup_elem(&node_addresses, &key->address))
        return found;
    struct address as_ipv4 = from_ipv4(key->address.words[3]);
    key->address = is_same(&key->address, &as_ipv4) ? from_ipv4(0) : (struct address){};
    key->is_node_port = 1;
    return lookup_frontend(key);
}

INLINE enum outcome choose_at_random(struct translation *t, __u32 count) {
    __u32 number = bpf_get_prandom_u32() % count;
    __u64 place = number % PAGE_SLOTS;
    struct slot first = {t->frontend, number - place};
    struct backend_page *page = bpf_map_lookup_elem(&backend_pages, &first);
    // The verifier does not know a remainder's range, and the compiler would drop the check.
    barrier_var(place);
    if (!page || place >= PAGE_SLOTS)
        return CHANGED_MEANWHILE;
    struct backend *found = &page->slots[place];
    t->backend = found->endpoint;
    __u32 checksum = found->checksum;
    barrier();
    __u32 expected = mix_endpoint(mix(mix_endpoint(0, &first.frontend), number), &t->backend);
    return t->backend.port && checksum == expected ? CHOSEN : CHANGED_MEANWHILE;
}

// The client keeps its backend until it has been idle for so long, or the frontend loses that backend.
INLINE enum outcome choose_again(struct translation *t, __u32 count, void *choices, __u64 cookie,
                                 __u32 seconds) {
    struct client client = {cookie, t->frontend, 0};
    __u64 now_ns = bpf_ktime_get_ns();
    struct choice *last = bpf_map_lookup_elem(choices, &client);
    if (last && last->used_at_ns + seconds * 1000000000ull > now_ns) {
        struct member member = {t->frontend, last->backend};
        if (bpf_map_lookup_elem(&members, &member)) {
            last->used_at_ns = now_ns;
            t->backend = member.backend;
            return CHOSEN;
        }
    }
    if (choose_at_random(t, count) != CHOSEN)
        return CHANGED_MEANWHILE;
    struct choice choice = {now_ns, t->backend, 0};
    bpf_map_update_elem(choices, &client, &choice, BPF_ANY);
    return CHOSEN;
}

// `flow` is the cookie of an unconnected socket, or 0.
INLINE enum outcome try_to_choose(struct translation *t, __u64 namespace, __u64 flow) {
    struct frontend *found = find_frontend(&t->frontend);
    if (!found)
        return NO_SERVICE;
    __u32 count = found->backends, seconds = found->affinity_seconds, checksum = found->checksum;
    barrier();
    if (checksum != mix(mix(mix_endpoint(0, &t->frontend), count), seconds))
        return CHANGED_MEANWHILE;
    if (!count)
        return NO_BACKEND;
    if (seconds)
        return choose_again(t, count, &affinities, namespace, seconds);
    if (flow)
        return choose_again(t, count, &udp_flows, flow, FLOW_SECONDS);
    return choose_at_random(t, count);
}

enum scope {
    NO_CALLS,
    PLAIN_CALLS,
    ALL_CALLS
};

INLINE enum scope scope_of(__u64 namespace, __u32 protocol) {
    if ((protocol != IPPROTO_TCP && protocol != IPPROTO_UDP) || !bpf_map_lookup_elem(&namespaces, &namespace))
        return NO_CALLS;
    struct expiry *set = bpf_map_lookup_elem(&expiry, &(__u32){0});
    if (!set || !set->has_kube_proxy || bpf_map_lookup_elem(&no_fallback, &namespace))
        return ALL_CALLS;
    // The program reads the clock, because a dead or frozen agent cannot.
    return protocol == IPPROTO_TCP && bpf_ktime_get_boot_ns() < set->at_seconds * 1000000000ull ? PLAIN_CALLS
                                                                                                : NO_CALLS;
}

// Fills in the frontend and the backend of `t->dialed`.
INLINE enum outcome choose(struct translation *t, __u32 protocol, __u64 namespace, __u64 flow) {
#pragma nounroll
    for (int try = 0; try < TRIES; try++) {
        t->frontend = t->dialed;
        t->frontend.protocol = protocol;
        enum outcome outcome = try_to_choose(t, namespace, flow);
        if (outcome != CHANGED_MEANWHILE)
            return outcome;
    }
    return NO_SERVICE;
}

INLINE bool has_option(struct bpf_sock_addr *ctx, int option) {
    int value = 0;
    return !bpf_getsockopt(ctx, SOL_SOCKET, option, &value, sizeof value) && value;
}

// A port that the program chooses or shares may be used for the backend too, and only NAT keeps the two
// apart. The kernel's sockets have no storage: NFS may keep a rewritten address for good, and MPTCP shows it.
INLINE bool is_plain_socket(struct bpf_sock_addr *ctx) {
    return !ctx->sk->src_port && bpf_sk_storage_get(&connections, ctx->sk, 0, 0) &&
           !has_option(ctx, SO_REUSEADDR) && !has_option(ctx, SO_REUSEPORT);
}

INLINE bool is_plain_frontend(const struct endpoint *dialed) {
    struct endpoint frontend = {dialed->address, dialed->port, IPPROTO_TCP, 0};
    struct destination key = {32 + 128, dialed->port, dialed->address};
    if (!bpf_map_lookup_elem(&cluster_ips, &frontend) || bpf_map_lookup_elem(&diverted, &key))
        return false;
    key.port = 0;
    return !bpf_map_lookup_elem(&diverted, &key);
}

INLINE bool is_own(const struct pod_addresses *pod, const struct endpoint *backend) {
    return backend->port &&
           (is_same(&pod->ipv4, &backend->address) || is_same(&pod->ipv6, &backend->address));
}

// kube-proxy masquerades a pod that reaches itself. If it got only the calls that chose the caller, it would
// choose again, and the caller would get less than its share.
INLINE bool may_hairpin(const struct translation *t, const struct pod_addresses *pod) {
#pragma nounroll
    for (__u32 first = 0; first < HAIRPIN_SLOTS; first += PAGE_SLOTS) {
        struct backend_page *page = bpf_map_lookup_elem(&backend_pages, &(struct slot){t->frontend, first});
        if (!page)
            break;
#pragma unroll
        for (int place = 0; place < PAGE_SLOTS; place++)
            if (is_own(pod, &page->slots[place].endpoint))
                return true;
    }
    return is_own(pod, &t->backend);
}

// False if the map is full. A program may call `connect` again on an open connection, which changes nothing.
INLINE bool track_tcp(struct bpf_sock_addr *ctx, const struct translation *t, __u64 namespace) {
    if (ctx->protocol != IPPROTO_TCP || ctx->sk->state != BPF_TCP_CLOSE)
        return true;
    __u64 socket = bpf_get_socket_cookie(ctx);
    struct tcp_connection connection = {namespace, t->frontend, t->backend, {}, 0};
    return !bpf_map_update_elem(&tcp_connections, &socket, &connection, BPF_ANY);
}

INLINE enum outcome choose_for_connect(struct bpf_sock_addr *ctx, struct translation *t) {
    __u64 namespace = bpf_get_netns_cookie(ctx);
    enum scope scope = scope_of(namespace, ctx->protocol);
    if (scope == NO_CALLS)
        return NO_SERVICE;
    if (scope == ALL_CALLS) {
        enum outcome outcome = choose(t, ctx->protocol, namespace, 0);
        if (outcome == CHOSEN)
            track_tcp(ctx, t, namespace);
        return outcome;
    }
    const struct pod_addresses *pod = bpf_map_lookup_elem(&plain_pods, &namespace);
    if (!pod || !is_plain_frontend(&t->dialed) || !is_plain_socket(ctx))
        return NO_SERVICE;
    // Without a backend, kube-proxy rejects or drops the packet.
    if (choose(t, IPPROTO_TCP, namespace, 0) != CHOSEN || may_hairpin(t, pod))
        return NO_SERVICE;
    return track_tcp(ctx, t, namespace) ? CHOSEN : NO_SERVICE;
}

INLINE enum outcome choose_for_send(struct bpf_sock_addr *ctx, struct translation *t, __u64 socket) {
    __u64 namespace = bpf_get_netns_cookie(ctx);
    return scope_of(namespace, ctx->protocol) == ALL_CALLS ? choose(t, ctx->protocol, namespace, socket)
                                                           : NO_SERVICE;
}

// The default error is EPERM.
INLINE int refuse(void) {
    if (has_set_retval)
        bpf_set_retval(-ECONNREFUSED);
    return REFUSE;
}

// The agent learns a namespace's cookie by connecting a socket there to port 0.
INLINE void answer_probe(struct bpf_sock_addr *ctx) {
    __u32 first = 0;
    struct probe *asked = bpf_map_lookup_elem(&probe, &first);
    if (asked && asked->socket == bpf_get_socket_cookie(ctx))
        asked->namespace = bpf_get_netns_cookie(ctx);
}

INLINE int on_connect(struct bpf_sock_addr *ctx, bool is_ipv6) {
    struct translation t = {.dialed = read_peer(ctx, is_ipv6), .load_id = load_id};
    if (!t.dialed.port)
        answer_probe(ctx);
    enum outcome outcome = choose_for_connect(ctx, &t);
    if (outcome == NO_BACKEND)
        return refuse();
    __u64 socket = bpf_get_socket_cookie(ctx), flags = outcome == CHOSEN ? BPF_SK_STORAGE_GET_F_CREATE : 0;
    struct translation *kept = bpf_sk_storage_get(&connections, ctx->sk, 0, flags);
    if (outcome == CHOSEN) {
        if (kept)
            *kept = t;
        if (ctx->protocol == IPPROTO_UDP)
            bpf_map_update_elem(&udp_connections, &socket, &(struct member){t.frontend, t.backend}, BPF_ANY);
        write_peer(ctx, is_ipv6, &t.backend);
    } else if (kept && (kept->load_id == t.load_id || !is_same_peer(&kept->backend, &t.dialed))) {
        bpf_sk_storage_delete(&connections, ctx->sk);
        bpf_map_delete_elem(&udp_connections, &socket);
    }
    return ALLOW;
}

INLINE bool is_connected_to(struct bpf_sock *socket, bool is_ipv6, const struct endpoint *dialed) {
    struct endpoint peer = {.address = from_ipv4(socket->dst_ip4), .port = bpf_ntohs(socket->dst_port)};
    if (is_ipv6) {
#pragma unroll
        for (int i = 0; i < 4; i++)
            peer.address.words[i] = socket->dst_ip6[i];
    }
    return socket->state == BPF_TCP_ESTABLISHED && is_same_peer(&peer, dialed);
}

INLINE int on_send(struct bpf_sock_addr *ctx, bool is_ipv6) {
    struct translation t = {.dialed = read_peer(ctx, is_ipv6), .load_id = load_id};
    // A connected socket may name its peer again, and hears no other backend.
    struct translation *kept = bpf_sk_storage_get(&connections, ctx->sk, 0, 0);
    if (kept && ctx->sk->state == BPF_TCP_ESTABLISHED && is_same_peer(&kept->dialed, &t.dialed)) {
        write_peer(ctx, is_ipv6, &kept->backend);
        return ALLOW;
    }
    __u64 socket = bpf_get_socket_cookie(ctx);
    // One that connected through kube-proxy would drop answers that come straight from a backend.
    enum outcome outcome =
        is_connected_to(ctx->sk, is_ipv6, &t.dialed) ? NO_SERVICE : choose_for_send(ctx, &t, socket);
    if (outcome == NO_BACKEND)
        return refuse();
    struct client client = {socket, outcome == CHOSEN ? t.backend : t.dialed, 0};
    struct translation *known = bpf_map_lookup_elem(&udp_replies, &client);
    if (outcome == CHOSEN) {
        if (!known || !is_same_peer(&known->dialed, &t.dialed))
            bpf_map_update_elem(&udp_replies, &client, &t, BPF_ANY);
        write_peer(ctx, is_ipv6, &t.backend);
    } else if (known && (known->load_id == t.load_id || !is_new_load())) {
        // It calls the backend itself now, and expects answers from there.
        bpf_map_delete_elem(&udp_replies, &client);
    }
    return ALLOW;
}

// Whether the socket is connected to a Service, and now shows it.
INLINE bool show_connected_service(struct bpf_sock_addr *ctx, bool is_ipv6) {
    struct endpoint peer = read_peer(ctx, is_ipv6);
    struct translation *kept = bpf_sk_storage_get(&connections, ctx->sk, 0, 0);
    if (!kept || ctx->sk->state == BPF_TCP_CLOSE || !is_same_peer(&kept->backend, &peer))
        return false;
    write_peer(ctx, is_ipv6, &kept->dialed);
    return true;
}

INLINE int on_receive(struct bpf_sock_addr *ctx, bool is_ipv6) {
    struct client client = {bpf_get_socket_cookie(ctx), read_peer(ctx, is_ipv6), 0};
    if (show_connected_service(ctx, is_ipv6))
        return ALLOW;
    struct translation *known = bpf_map_lookup_elem(&udp_replies, &client);
    if (known)
        write_peer(ctx, is_ipv6, &known->dialed);
    return ALLOW;
}

INLINE int on_getpeername(struct bpf_sock_addr *ctx, bool is_ipv6) {
    show_connected_service(ctx, is_ipv6);
    return ALLOW;
}

// It does not run for the kernel's own sockets, and it ends with the agent's process.
SEC("cgroup/sock_create") int sock_create(struct bpf_sock *ctx) {
    __u64 namespace = bpf_get_netns_cookie(ctx);
    // iptables-legacy opens such a socket, and the kernel sends no notification of its changes.
    if (ctx->protocol == IPPROTO_RAW)
        bpf_map_delete_elem(&plain_pods, &namespace);
    else if (ctx->protocol == IPPROTO_TCP && bpf_map_lookup_elem(&plain_pods, &namespace))
        bpf_sk_storage_get(&connections, ctx, 0, BPF_SK_STORAGE_GET_F_CREATE);
    return ALLOW;
}

SEC("cgroup/sock_release") int sock_release(struct bpf_sock *ctx) {
    __u64 socket = bpf_get_socket_cookie(ctx);
    if (ctx->protocol == IPPROTO_UDP)
        bpf_map_delete_elem(&udp_connections, &socket);
    else if (bpf_map_lookup_elem(&tcp_connections, &socket)) // A delete takes a lock even if it misses.
        bpf_map_delete_elem(&tcp_connections, &socket);
    return ALLOW;
}

// A reset needs the exact sequence number, and sock_diag shows only how many bytes have arrived.
SEC("sockops") int established(struct bpf_sock_ops *ctx) {
    if (ctx->op != BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB)
        return ALLOW;
    __u64 socket = bpf_get_socket_cookie(ctx);
    struct tcp_connection *connection = bpf_map_lookup_elem(&tcp_connections, &socket);
    if (!connection)
        return ALLOW;
    connection->first_sequence = ctx->rcv_nxt - *(volatile __u64 *)&ctx->bytes_received;
    connection->local.address = from_ipv4(ctx->local_ip4);
    barrier();
    if (ctx->family == AF_INET6) {
#pragma unroll
        for (int i = 0; i < 4; i++)
            connection->local.address.words[i] = ctx->local_ip6[i];
    }
    barrier();
    connection->local.port = *(volatile __u32 *)&ctx->local_port;
    return ALLOW;
}

#define HOOK(name, handler, is_ipv6)                                                                         \
    SEC("cgroup/" #name) int name(struct bpf_sock_addr *ctx) {                                               \
        return handler(ctx, is_ipv6);                                                                        \
    }

HOOK(connect4, on_connect, false)
HOOK(connect6, on_connect, true)
HOOK(sendmsg4, on_send, false)
HOOK(sendmsg6, on_send, true)
HOOK(recvmsg4, on_receive, false)
HOOK(recvmsg6, on_receive, true)
HOOK(getpeername4, on_getpeername, false)
HOOK(getpeername6, on_getpeername, true)
