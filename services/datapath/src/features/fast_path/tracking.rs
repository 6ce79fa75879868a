//! Keeps a true conntrack entry for each fast TCP connection that lasts. NAT then avoids its ports, and the programs can give it to
//! conntrack at any packet.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use super::flows::{FAST, WALK_MAX, now_seconds};
use super::layout::{
    CONNECTIONS, FlowKey, FlowValue, PODS, PodValue, RECENT, TCP_STATES, TcpState,
};
use crate::Pace;
use crate::kernel::bpf::Map;
use crate::kernel::conntrack::{Conntrack, Phase, TCP};
use crate::model::error::{During, Error};

/// An entry outlives a stopped agent by ten minutes or more, and one that the agent has lost sight of ends by itself.
pub const TIMEOUT_SECONDS: u32 = 900;
const REFRESH_EVERY_SECONDS: u32 = 300;

/// Looks for connections that need an entry. It takes no lock of the node's.
#[derive(Debug)]
pub struct Tracker {
    folder: PathBuf,
    pace: Pace,
}

/// The fast path's flows, and conntrack's entries for them.
pub struct Entries {
    conntrack: Conntrack,
    pub connections: Map<FlowKey, FlowValue>,
    recent: Map<FlowKey, FlowValue>,
    /// An earlier release's pins lack this map.
    states: Option<Map<FlowKey, TcpState>>,
    pods: Map<Ipv6Addr, PodValue>,
}

impl Tracker {
    pub fn new(bpf_dir: &Path) -> Self {
        Self {
            folder: super::folder(bpf_dir),
            pace: Pace::default(),
        }
    }

    /// Call it every second. With very many connections it looks only once a minute, which is still before conntrack forgets their SYNs.
    pub fn track(&mut self) -> Result<(), Error> {
        if !self.pace.is_due() {
            return Ok(());
        }
        self.pace.run(|| {
            // The keys come first, because a walk begins again if its last key is deleted.
            let keys = Vec::from_iter(CONNECTIONS.open(&self.folder)?.keys().take(WALK_MAX));
            if keys.is_empty() {
                return Ok(());
            }
            let mut entries = Entries::open(&self.folder)?;
            let now = now_seconds();
            let mut outcome = Ok(());
            for key in &keys {
                if entries.state(key).tracked_until_seconds + REFRESH_EVERY_SECONDS
                    <= now + TIMEOUT_SECONDS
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
            states: TCP_STATES.open(folder).ok(),
            pods: PODS.open(folder)?,
        })
    }

    pub fn flow(&self, key: &FlowKey) -> Option<FlowValue> {
        self.connections.get(key).or_else(|| self.recent.get(key))
    }

    /// Gives a fast flow an entry with this time-out, unless conntrack knows better. Then the flow is conntrack's.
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
        // Any other entry has sequence numbers that are outdated by now.
        if found.phase == Phase::Established && self.state(key).tracked_until_seconds > 0 {
            self.conntrack
                .set_timeout(request, timeout_seconds)
                .during(STEP)?;
        } else {
            self.conntrack
                .insert(request, timeout_seconds, found.mark)
                .during(STEP)?;
        }
        let state = TcpState {
            tracked_until_seconds: now_seconds() + timeout_seconds,
            ..self.state(key)
        };
        if let Some(states) = &mut self.states {
            states.insert(key, &state)?;
        }
        // The connection or its pod may have ended meanwhile, unseen by conntrack.
        let has_closed = self
            .flow(key)
            .is_some_and(|it| it.state == FAST && !it.is_open(now_seconds()));
        if has_closed || !self.has_current_pods(key, flow) {
            self.conntrack
                .remove(request)
                .during("delete a conntrack entry")?;
        }
        Ok(())
    }

    /// Takes a flow off the fast path.
    pub fn forget(&mut self, key: &FlowKey) -> Result<(), Error> {
        self.connections.remove(key)?;
        self.recent.remove(key)?;
        self.states
            .iter_mut()
            .try_for_each(|states| states.remove(key))
    }

    fn state(&self, key: &FlowKey) -> TcpState {
        let known = self.states.as_ref().and_then(|states| states.get(key));
        known.unwrap_or(TcpState {
            acknowledged: [0; 2],
            sent: [0; 2],
            tracked_until_seconds: 0,
        })
    }

    /// An address's next holder must not inherit an entry.
    fn has_current_pods(&self, key: &FlowKey, flow: &FlowValue) -> bool {
        let veth = |address| self.pods.get(&address).map_or(0, |pod| pod.link);
        key.addresses.map(veth) == flow.links
    }
}
