//! Keeps an accurate conntrack entry for each long-lived TCP connection on the eBPF fast path. The
//! entry keeps NAT from reusing the connection's ports, and lets the eBPF programs hand the
//! connection back to conntrack at any packet.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use super::flows::{FAST, WALK_MAX, now_seconds};
use super::layout::{
    CONNECTIONS, FlowKey, FlowValue, PODS, PodValue, RECENT, TCP_STATES, TcpState,
};
use crate::Pace;
use crate::kernel::bpf::Map;
use crate::kernel::conntrack::{Conntrack, Phase, TCP};
use crate::kernel::read_sysctl;
use crate::model::error::{During, Error};

/// The timeout of the conntrack entries that the agent creates for fast-path connections.
///
/// The agent renews each entry every five minutes. So if the agent stops, the entries last for at
/// least ten more minutes, and then expire by themselves.
pub const TIMEOUT_SECONDS: u32 = 900;
/// How often the agent renews the conntrack entry of a fast-path connection.
const REFRESH_EVERY_SECONDS: u32 = 300;
/// How many connections are sampled in each round, to check that their conntrack entries still
/// exist. An administrator may have deleted the entries.
const SAMPLE_SIZE: usize = 128;

/// Periodically creates and renews conntrack entries for fast-path connections. It runs without
/// holding the lock on the node's pod attachments.
#[derive(Debug)]
pub struct Tracker {
    folder: PathBuf,
    pace: Pace,
    /// The position in the list of connections at which the last sample started. Each round samples
    /// the next part of the list, so even a single deleted conntrack entry is eventually found.
    sample_start: usize,
}

/// Gives access to both the fast path's eBPF flow maps and conntrack, so that the two can be kept
/// consistent.
pub struct Entries {
    conntrack: Conntrack,
    pub connections: Map<FlowKey, FlowValue>,
    recent: Map<FlowKey, FlowValue>,
    states: Map<FlowKey, TcpState>,
    pods: Map<Ipv6Addr, PodValue>,
}

impl Tracker {
    pub fn new(bpf_dir: &Path) -> Self {
        Self {
            folder: super::folder(bpf_dir),
            pace: Pace::default(),
            sample_start: 0,
        }
    }

    /// Creates or renews the conntrack entries of fast-path connections. Call this every second. It
    /// limits its own rate, and with very many connections it runs only once a minute.
    pub fn track(&mut self) -> Result<(), Error> {
        if !self.pace.is_due() {
            return Ok(());
        }
        self.pace.run(|| {
            // Collect all keys before doing anything else, because the kernel restarts a map
            // iteration if the current key is deleted.
            let keys = Vec::from_iter(CONNECTIONS.open(&self.folder)?.keys().take(WALK_MAX));
            if keys.is_empty() {
                return Ok(());
            }
            let mut entries = Entries::open(&self.folder)?;
            let now = now_seconds();
            self.sample_start = (self.sample_start + SAMPLE_SIZE) % keys.len();
            let (earlier, later) = keys.split_at(self.sample_start);
            let mut sample = later.iter().chain(earlier).take(SAMPLE_SIZE);
            let renews_all = sample.any(|key| entries.is_lost(key, now));
            let mut outcome = Ok(());
            for key in &keys {
                let is_due = entries.state(key).tracked_until_seconds + REFRESH_EVERY_SECONDS
                    <= now + TIMEOUT_SECONDS;
                if (renews_all || is_due)
                    && let Some(flow) = entries
                        .connections
                        .get(key)
                        .filter(|flow| flow.is_fast_and_open(now))
                {
                    outcome = outcome.and(entries.track(key, &flow, TIMEOUT_SECONDS));
                }
            }
            outcome
        })
    }
}

impl Entries {
    pub fn open(folder: &Path) -> Result<Self, Error> {
        Ok(Self {
            conntrack: Conntrack::open().during("open conntrack")?,
            connections: CONNECTIONS.open(folder)?,
            recent: RECENT.open(folder)?,
            states: TCP_STATES.open(folder)?,
            pods: PODS.open(folder)?,
        })
    }

    pub fn flow(&self, key: &FlowKey) -> Option<FlowValue> {
        self.connections.get(key).or_else(|| self.recent.get(key))
    }

    /// Creates or renews the conntrack entry of a fast-path flow, with the given timeout.
    ///
    /// If conntrack shows that NAT applies to the connection, or that it is closing, the flow is
    /// removed from the fast path instead. If one end has closed the connection, the entry is
    /// created and the flow is then removed from the fast path.
    pub fn track(
        &mut self,
        key: &FlowKey,
        flow: &FlowValue,
        timeout_seconds: u32,
    ) -> Result<(), Error> {
        const STEP: &str = "add a conntrack entry";
        if !self.has_current_pods(key, flow) {
            return Ok(());
        }
        let request = key.request(flow);
        let found = self
            .conntrack
            .find(request)
            .during(STEP)?
            .unwrap_or_default();
        if request.protocol == TCP && (found.is_translated || found.phase == Phase::Closing) {
            return self.forget(key);
        }
        let written = if flow.closed_ends() > 0 {
            let seconds = close_wait_seconds().unwrap_or(timeout_seconds);
            self.conntrack
                .insert(request, Phase::Closing, seconds, found.mark)
        } else if found.phase == Phase::Established && self.state(key).tracked_until_seconds > 0 {
            self.conntrack.set_timeout(request, timeout_seconds)
        } else {
            // Replace any other existing entry, because its TCP sequence numbers are outdated by
            // now.
            self.conntrack
                .insert(request, Phase::Established, timeout_seconds, found.mark)
        };
        written.during(STEP)?;
        self.confirm(key, flow, timeout_seconds)
    }

    /// Records in the eBPF map that `flow` now has a conntrack entry.
    ///
    /// Until this is recorded, the eBPF programs forward a FIN or a reset without showing it to
    /// conntrack. So the connection may have closed since the entry was written. In that case, this
    /// function also corrects the entry.
    fn confirm(
        &mut self,
        key: &FlowKey,
        flow: &FlowValue,
        timeout_seconds: u32,
    ) -> Result<(), Error> {
        let state = TcpState {
            tracked_until_seconds: now_seconds() + timeout_seconds,
            ..self.state(key)
        };
        if self
            .flow(key)
            .is_some_and(|latest| latest.closed_ends() == flow.closed_ends())
        {
            self.states.insert(key, &state)?;
        }
        let latest = self.flow(key).filter(|latest| latest.state == FAST);
        let has_closed = latest
            .as_ref()
            .is_some_and(|flow| !flow.is_open(now_seconds()));
        if has_closed || !self.has_current_pods(key, flow) {
            let removed = self.conntrack.remove(key.request(flow));
            return removed.during("delete a conntrack entry");
        }
        match latest {
            Some(latest) if latest.closed_ends() > flow.closed_ends() => {
                self.track(key, &latest, timeout_seconds)
            }
            Some(latest) if latest.closed_ends() > 0 => self.forget(key),
            _ => Ok(()),
        }
    }

    /// Returns true if the eBPF programs assume that the flow has a conntrack entry, but the entry
    /// no longer exists.
    fn is_lost(&mut self, key: &FlowKey, now: u32) -> bool {
        let Some(flow) = self.connections.get(key) else {
            return false;
        };
        flow.is_fast_and_open(now)
            && self.state(key).tracked_until_seconds > now
            && matches!(self.conntrack.find(key.request(&flow)), Ok(None))
            && self.has_current_pods(key, &flow)
    }

    /// Removes a flow from all eBPF maps, which takes it off the fast path.
    pub fn forget(&mut self, key: &FlowKey) -> Result<(), Error> {
        self.connections.remove(key)?;
        self.recent.remove(key)?;
        self.states.remove(key)
    }

    fn state(&self, key: &FlowKey) -> TcpState {
        self.states.get(key).unwrap_or(TcpState {
            acknowledged: [0; 2],
            sent: [0; 2],
            tracked_until_seconds: 0,
        })
    }

    /// Returns true if the flow's addresses still belong to the same local pods as when the flow
    /// was created. This check keeps a new pod that reuses an address from inheriting the old pod's
    /// conntrack entry.
    fn has_current_pods(&self, key: &FlowKey, flow: &FlowValue) -> bool {
        let veth = |address| self.pods.get(&address).map_or(0, |pod| pod.link);
        key.addresses.map(veth) == flow.links
    }
}

fn close_wait_seconds() -> Option<u32> {
    let text = read_sysctl("netfilter/nf_conntrack_tcp_timeout_close_wait").unwrap_or_default();
    text.trim().parse().ok()
}
