//! Size limits and timeouts for client requests. They are needed because tonic's defaults restrict
//! very little.

use std::time::Duration;

/// The maximum size of an ordinary request.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of a CNI GC (garbage collection) request. It has room for
/// `VALID_ATTACHMENTS_MAX` sandboxes, each with a 64-digit container ID and an interface name of
/// maximum length.
pub const COLLECT_BYTES_MAX: usize = 128 * 1024;
/// The maximum size of a session renewal. A renewal lists all addresses that its node announces, so
/// it may be larger than other requests. Refusing it would end the node's session.
pub const RENEWAL_BYTES_MAX: usize = 256 * 1024;
/// The maximum size of a node's report after a recovery, enough for 2,048 sandboxes with long
/// names. The report becomes one raft entry, which is limited to 1 MiB. The entry is larger than
/// the report, because it stores a boot ID with each sandbox.
pub const REPORT_BYTES_MAX: usize = 896 * 1024;
/// The maximum size of an import, both as a request and as a command. It becomes one raft entry,
/// which is limited to 1 MiB.
pub const IMPORT_BYTES_MAX: usize = 896 * 1024;
/// The maximum size of one report from the operator about a Kubernetes object. Kubernetes stores no
/// object above 1.5 MiB, so every object fits. That matters because one refused report would block
/// all later ones.
pub const FACT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum size of a node's report about NetworkPolicies, enough for 200 denied connections and
/// 200 pods.
pub const POLICY_REPORT_BYTES_MAX: usize = 512 * 1024;
/// The maximum size of an agent's reply to a flow query, enough for 20,000 aggregated records.
pub const FLOW_ANSWER_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum number of concurrent calls on one connection. The load generator has 256 in flight.
/// Admission applies its own limit to the total of all connections.
pub const STREAMS_PER_CONNECTION: u32 = 512;
/// The maximum size of a request's headers, which normally hold little more than a trace ID, a
/// deadline and a user agent.
pub const HEADER_BYTES_MAX: u32 = 8 * 1024;
/// How often a keepalive ping is sent to a client. A dead connection is detected after this
/// interval plus `KEEPALIVE_TIMEOUT`.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for the reply to a keepalive ping before closing the connection.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to send the HTTP/2 preface after the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits how many streams on a connection can be reset, which protects against the HTTP/2 rapid
/// reset attack (CVE-2023-44487). It applies to streams that the client resets before the server
/// accepts them, and to streams that the server resets.
pub const RESET_STREAMS_MAX: usize = 20;
/// A connection that has had no call for this long is asked to close. If it is still open after the
/// same time again, the server closes it.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// A reply is aborted if the client reads none of it for this long. The time is generous because a
/// person may be reading the output in a pager.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// After this time a client is asked to reconnect, so that its whole certificate chain is verified
/// again. Calls in progress are completed first.
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(3600);

/// The allowed range of a request's `deadline_ms`. A shorter deadline cannot be met, and no
/// container runtime waits longer than two minutes.
pub const DEADLINE_MS: std::ops::RangeInclusive<u64> = 1_000..=120_000;
/// The deadline for an ADD that does not specify one. It equals the default of `berth-cni`.
pub const ALLOCATE_DEADLINE_MS: u64 = 30_000;
/// The deadline for a DEL that does not specify one, and for every GC.
pub const RELEASE_DEADLINE_MS: u64 = 10_000;
/// The number of rows in a page if the request does not specify a page size.
pub const PAGE_SIZE: usize = 100;
/// The largest page size that a request may specify. It is small because each page is built in a
/// single query on the raft thread.
pub const PAGE_SIZE_MAX: usize = 500;
/// The maximum number of address ranges in one list, such as a vSwitch's exclusions.
pub const EXCLUSIONS_MAX: usize = 256;
/// The maximum number of addresses for one interface: one per IP family.
pub const ADDRESSES_MAX: usize = 2;
/// The maximum number of sandboxes that a GC may list as still valid. A Kubernetes node runs
/// between 110 and a few hundred pods.
pub const VALID_ATTACHMENTS_MAX: usize = 1024;
/// The maximum number of sandboxes that an agent may report as absent in one renewal, chosen so
/// that they fit into the message.
pub const ABSENT_MAX: usize = 250;
/// The maximum number of sandboxes with unexpected addresses that are accepted from one renewal. It
/// is documented in sessions.proto.
pub const DIFFERENCES_MAX: usize = 250;
/// The maximum number of ENIs that an agent may report as missing from its node in one renewal.
pub const MISSING_ENIS_MAX: usize = 20;
/// The maximum number of missing addresses that an agent may report for one sandbox. The same limit
/// applies to unexpected addresses.
pub const DIFFERING_ADDRESSES_MAX: usize = 4;
/// A CNI plugin's request can list the addresses of the node's own interface. At most this many of
/// them are used.
pub const LINK_ADDRESSES_MAX: usize = 16;
/// The longest cooling period (the delay before a released address is reused) that can be set: one
/// day. A larger value is most likely in the wrong unit.
pub const COOLING_MS_MAX: u64 = 86_400_000;
/// The cooling period of a vSwitch if the request does not specify one. A released address is not
/// reused for this long.
pub const COOLING_MS: u64 = 30_000;
/// The maximum number of warm (pre-allocated) addresses for one node. It is about what the largest
/// instance type can hold, so a larger number must be a mistake. Such a mistake would keep
/// addresses from the other nodes.
pub const WARM_TARGET_MAX: u32 = 1_000;
/// The maximum number of vSwitches in one list, such as that of a node pool.
pub const POOL_VSWITCHES_MAX: usize = 64;
/// The latest time that a request may contain: the start of the year 2100, in milliseconds since
/// the Unix epoch. It catches times that were sent in the wrong unit, such as nanoseconds.
pub const WALL_MS_MAX: u64 = 4_102_444_800_000;
