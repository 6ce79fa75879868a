//! Maintains the eBPF map `exceptions` (see `bpf/exceptions.h`). It lists the flows that must stay
//! off the fast path, because other programs' netfilter rules may act on them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ipnet::IpNet;

use super::layout::{BlockKey, EXCEPTIONS, FlowKey};
use super::policy::block;
use super::{FastPath, flows, handover};
use crate::Error;
use crate::features::fast_path::limits::{Exception, Protocol};

/// The capacity of the eBPF map `exceptions`. It must match `bpf/exceptions.h`.
pub const EXCEPTIONS_MAX: usize = 1 << 14;
/// The port value in a map key that means "any port". It is outside the range of real ports.
const ANY_PORT: u64 = 0x1_0000;

impl Exception {
    fn protocol_number(self) -> u8 {
        self.protocol.number(self.network.addr().is_ipv6())
    }

    fn encode(self) -> BlockKey {
        block(
            (u64::from(self.protocol_number()) << 32) | self.port.map_or(ANY_PORT, u64::from),
            self.network,
        )
    }

    fn decode(key: BlockKey) -> Option<Self> {
        let is_ipv6 = key.is_ipv6 != 0;
        let host = IpNet::from(if is_ipv6 {
            key.address.into()
        } else {
            key.address.to_canonical()
        });
        let host_bits = block(0, host).prefix_bits.checked_sub(key.prefix_bits)?;
        Some(Self {
            port: u16::try_from(key.set as u32).ok(),
            protocol: Protocol::ALL
                .into_iter()
                .find(|protocol| u64::from(protocol.number(is_ipv6)) == key.set >> 32)?,
            network: IpNet::new(host.addr(), host.prefix_len().checked_sub(host_bits as u8)?)
                .ok()?,
        })
    }

    fn covers(self, flow: &FlowKey) -> bool {
        flow.protocol == u32::from(self.protocol_number())
            && self
                .port
                .is_none_or(|port| flow.ports.contains(&port.to_be_bytes()))
            && flow
                .addresses
                .iter()
                .any(|end| self.network.contains(&end.to_canonical()))
    }
}

pub fn list(folder: &Path) -> Result<BTreeSet<Exception>, Error> {
    Ok(EXCEPTIONS
        .open(folder)?
        .keys()
        .take(2 * EXCEPTIONS_MAX)
        .filter_map(Exception::decode)
        .collect())
}

impl FastPath {
    /// Updates the eBPF map of flows that must stay off the fast path, so that it matches `wanted`.
    /// The change also applies to flows that are already open.
    pub(super) fn write_exceptions(&mut self, wanted: &BTreeSet<Exception>) -> Result<(), Error> {
        let written = BTreeSet::from_iter(
            self.exceptions
                .keys()
                .copied()
                .filter_map(Exception::decode),
        );
        let changed = Vec::from_iter(wanted.symmetric_difference(&written));
        if changed.is_empty() {
            return Ok(());
        }
        self.adoption.wait();
        if !written.is_subset(wanted) {
            // An exception was removed. Reset the adoption state, so that every pod's connections
            // are scanned again and can move to the fast path.
            self.adoption = Default::default();
        }
        let entries = BTreeMap::from_iter(wanted.iter().map(|exception| (exception.encode(), 1)));
        let write = || {
            self.exceptions
                .add(&entries)
                .and(self.exceptions.retain(&entries))
        };
        // Hand the affected flows over to conntrack, whether their exception was added or removed.
        // A flow that matched a removed exception still has a `PENDING` entry in the eBPF map. That
        // entry would keep the flow from moving to the fast path.
        handover::around(
            &self.folder,
            |key, _| changed.iter().any(|exception| exception.covers(key)),
            write,
        )?;
        flows::end_datagrams(&self.folder)
    }
}
