//! Records in the ledger from which IP addresses each boot of a node calls. A call is recorded
//! before it is served, so that the ledger never takes a clone of the machine for a reboot.

use super::Registration;
use berth_domain::Ledger;
use berth_domain::command::{Command, NoteBoot};
use berth_domain::id::{BootId, MachineId, NodeName, Principal};
use berth_domain::row::BOOT_ADDRESSES_MAX;
use berth_domain::version::V13;
use berthd_replica::failure::Failure;
use berthd_replica::request::proposal;
use std::net::IpAddr;

/// A call from one boot of a node, and the IP address of the calling machine.
#[derive(Clone, Debug)]
pub struct BootNote {
    pub principal: Principal,
    pub node: NodeName,
    pub boot: BootId,
    pub address: IpAddr,
    pub call: BootCall,
}

/// The kind of a call, with the machine ID if the CNI plugin has sent one.
#[derive(Clone, Debug)]
pub enum BootCall {
    /// An agent opens or renews its session.
    Session,
    /// A CNI ADD or GC.
    AddOrGc(Option<MachineId>),
    /// A CNI DEL. A DEL may have been queued in an earlier boot, and then be sent by a clone of the
    /// machine. So a DEL never adds an IP address to a boot that the ledger already knows.
    Del(Option<MachineId>),
}

impl BootNote {
    /// Returns the command that records this call, or `None` if there is nothing to record.
    fn command(self, ledger: &Ledger) -> Option<NoteBoot> {
        // A node in a pool needs no record, because its instance ID identifies its machine.
        let node = ledger.node_named(&self.node)?;
        if ledger.version() < V13 || node.pool.is_some() || node.zone.is_load_test() {
            return None;
        }
        let known = node.addresses_of_boot(&self.boot);
        let allocations = || ledger.node_allocations(node.id);
        let has_allocations = || allocations().any(|row| row.boot == self.boot);
        let is_needed = match &self.call {
            BootCall::Del(_) if !known.is_empty() || has_allocations() => false,
            // Skip a machine that will be refused because its machine ID differs.
            BootCall::AddOrGc(Some(own)) | BootCall::Del(Some(own)) if known.is_empty() => {
                let mut holders = allocations().filter_map(|row| row.machine.as_ref());
                has_allocations() || holders.all(|holder| holder == own)
            }
            _ if !known.contains(&self.address) && known.len() < BOOT_ADDRESSES_MAX => true,
            // Make the boot the node's most recent caller, unless another boot has the session.
            _ => {
                let session = ledger.open_session(node.id);
                session.is_none_or(|row| row.boot == self.boot)
                    && node.boots.last().is_some_and(|last| last.boot != self.boot)
            }
        };
        is_needed.then_some(NoteBoot {
            node: node.id,
            boot: self.boot,
            address: self.address,
        })
    }
}

impl Registration {
    /// Records the call's IP address in its node's row, unless the row has it already. If this
    /// fails, the call must not be served.
    pub async fn record_boot(&self, note: Option<BootNote>) -> Result<(), Failure> {
        let Some(note) = note else {
            return Ok(());
        };
        self.reads.require_leader()?;
        let principal = note.principal.clone();
        let command = self.reads.read_stale(move |ledger, _| note.command(ledger));
        if let Some(command) = command.await? {
            let proposal = proposal(&principal, None, None, Command::NoteBoot(command));
            // The ledger refuses only if the node was just removed, which the call itself reports.
            Box::pin(self.admission.propose(proposal)).await?;
        }
        Ok(())
    }
}
