//! Limits for clients, because tonic's defaults bound little.

use std::time::Duration;

/// The largest request. A GC that names a thousand sandboxes fits; nothing of ours is near it otherwise.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// A renewal lists all addresses that its node announces, and refusing it would end the session.
pub const RENEWAL_BYTES_MAX: usize = 256 * 1024;
/// The largest report of a node: 2,048 sandboxes with long names. In the log it is one entry, which has 1 MiB, and a boot id
/// for each of them.
pub const REPORT_BYTES_MAX: usize = 896 * 1024;
/// An import, as a request and as a command: it is one entry of the log, which has 1 MiB.
pub const IMPORT_BYTES_MAX: usize = 896 * 1024;
/// One fact. Kubernetes keeps no object above 1.5 MiB, labels and annotations included, so each has room: one that is refused would
/// hold up all others.
pub const FACT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A node's report about NetworkPolicies, with 200 denials and 200 pods.
pub const POLICY_REPORT_BYTES_MAX: usize = 512 * 1024;
/// An agent's answer to a query for flows, with 20,000 sums.
pub const FLOW_ANSWER_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Calls at once on one connection. A load generator has 256 in flight; admission is bounded behind the door as well.
pub const STREAMS_PER_CONNECTION: u32 = 512;
/// A request's headers: a trace, a deadline, a user agent.
pub const HEADER_BYTES_MAX: u32 = 8 * 1024;
/// A connection whose other side is gone is found out after both of these.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// See [`KEEPALIVE_INTERVAL`].
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// For the preface of HTTP/2, after the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Streams that were reset before they were accepted, or by us (rapid reset, CVE-2023-44487).
pub const RESET_STREAMS_MAX: usize = 20;
/// A connection without a call for this long is asked to go, and closed if it is still there as much later.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// An answer of which its caller reads nothing for this long is cut off. A person may be reading it in a pager.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// A connection is asked to come again after this time, so that its whole chain of certificates is verified anew.
/// What is under way on it is answered first.
pub const CONNECTION_AGE_MAX: Duration = Duration::from_secs(3600);

/// Shortest and longest `deadline_ms`. A shorter one cannot be kept; longer than two minutes no runtime waits.
pub const DEADLINE_MS: std::ops::RangeInclusive<u64> = 1_000..=120_000;
/// Of an ADD that names no deadline: the default of `berth-cni`.
pub const ALLOCATE_DEADLINE_MS: u64 = 30_000;
/// Of a DEL that names no deadline.
pub const RELEASE_DEADLINE_MS: u64 = 10_000;
/// Rows on a page if the caller does not say.
pub const PAGE_SIZE: usize = 100;
/// Rows on a page at most: a page is made in one go on the replica's thread.
pub const PAGE_SIZE_MAX: usize = 500;
/// Ranges that one vSwitch leaves out.
pub const EXCLUSIONS_MAX: usize = 256;
/// One address per family.
pub const ADDRESSES_MAX: usize = 2;
/// Sandboxes that a GC names as valid; Kubernetes has 110 to a few hundred pods on a node.
pub const VALID_ATTACHMENTS_MAX: usize = 1024;
/// Sandboxes that an agent misses at once: what fits a message.
pub const ABSENT_MAX: usize = 250;
/// Sandboxes in which an agent sees other addresses than it gave them; see sessions.proto.
pub const DIFFERENCES_MAX: usize = 250;
/// ENIs that an agent does not find.
pub const MISSING_ENIS_MAX: usize = 20;
/// Addresses that it names of one of them.
pub const DIFFERING_ADDRESSES_MAX: usize = 4;
/// Addresses that a shim names of its node's link.
pub const LINK_ADDRESSES_MAX: usize = 16;
/// A day: a longer rest is a mistake in the unit.
pub const COOLING_MS_MAX: u64 = 86_400_000;
/// If the request does not say.
pub const COOLING_MS: u64 = 30_000;
/// A warm address is nobody else's: more than a node's largest type has room for is a mistake.
pub const WARM_TARGET_MAX: u32 = 1_000;
pub const POOL_VSWITCHES_MAX: usize = 64;
/// Moments are ms since 1970; this is the year 2100, so that seconds or ns given by mistake are found out.
pub const WALL_MS_MAX: u64 = 4_102_444_800_000;
