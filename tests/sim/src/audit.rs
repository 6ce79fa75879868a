//! A foreign container takes an address of Berth's subnets, and the leader's shipped audit must keep it from the pods (N4).

use crate::dataplane::running;
use crate::fleet::Fleet;
use crate::make;
use crate::world::Violation;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::BootId;
use berth_domain::row::AddressState;
use berthd_facts::audit::{Audit, Kind, Sighting};
use std::net::IpAddr;

/// Where the container runs.
const MACHINE: usize = 0;
/// An agent's scan comes with a renewal, so the leader has rounds without one.
const ROUNDS_PER_SCAN: u64 = 4;

#[derive(Default)]
pub struct Auditor {
    term: u64,
    audit: Audit,
    /// In this term.
    rounds: u64,
    /// There is one in a run. It ends with its machine's boot, or with the trouble.
    container: Option<Container>,
}

struct Container {
    address: IpAddr,
    boot: BootId,
    /// Until the address is withheld, a pod may win the race for it.
    was_withheld: bool,
}

impl Auditor {
    /// The restored ledger may not have withheld the address yet.
    pub fn lose_servers(&mut self) {
        self.term = 0;
        if let Some(container) = &mut self.container {
            container.was_withheld = false;
        }
    }

    /// One round on the leader of `term`, which `hears` some machines. Returns what it proposes.
    pub fn round(
        &mut self,
        term: u64,
        hears: impl Fn(usize) -> bool,
        ledger: &Ledger,
        fleet: &Fleet,
    ) -> Result<Vec<Command>, Violation> {
        if term > self.term {
            (self.term, self.audit, self.rounds) = (term, Audit::default(), 0);
        }
        self.container = self
            .container
            .take()
            .or_else(|| Container::start(ledger, fleet));
        let container = self
            .container
            .as_mut()
            .filter(|container| !fleet.is_calm && container.boot == fleet.boot_id(MACHINE));
        let foreign = container
            .map(|container| container.judge(ledger, fleet))
            .transpose()?;
        let now_ms = fleet.now * fleet.moment_ms();
        self.rounds += 1;
        let scans =
            |machine: &usize| self.rounds.is_multiple_of(ROUNDS_PER_SCAN) && hears(*machine);
        for machine in (0..fleet.machines.len()).filter(scans) {
            let sightings = scan(machine, foreign.filter(|_| machine == MACHINE), fleet);
            self.audit
                .report_node(make::node_name(machine), sightings, now_ms);
        }
        Ok(self.audit.compare(ledger, now_ms).commands)
    }
}

impl Container {
    /// Once its machine's agent has a session, on the address that pods would get last.
    fn start(ledger: &Ledger, fleet: &Fleet) -> Option<Self> {
        fleet.machines[MACHINE].agent.session()?;
        let subnet = ledger.vswitches().next()?.ipv4?;
        Some(Self {
            address: subnet
                .cidr
                .hosts()
                .rfind(|address| ledger.address_state(*address).is_none())?,
            boot: fleet.boot_id(MACHINE),
            was_withheld: false,
        })
    }

    /// Returns its address if no pod has got that too.
    fn judge(&mut self, ledger: &Ledger, fleet: &Fleet) -> Result<IpAddr, Violation> {
        let address = self.address;
        match fleet.users(address).next() {
            Some(pod) if self.was_withheld => {
                return Err(Violation::new(
                    "N4",
                    format!(
                        "{} sends from {address}, which a foreign container has",
                        pod.key
                    ),
                ));
            }
            Some(_) => {}
            None => {
                self.was_withheld |= ledger.address_state(address) == Some(AddressState::Foreign)
            }
        }
        Ok(address)
    }
}

fn scan(machine: usize, foreign: Option<IpAddr>, fleet: &Fleet) -> Vec<Sighting> {
    let sighting = |address, sandbox, kind| Sighting {
        address,
        sandbox,
        kind,
        user: String::new(),
    };
    let pods = running(fleet).into_iter().filter(|pod| pod.node == machine);
    let assigned = pods.flat_map(|pod| {
        pod.addresses
            .iter()
            .map(|address| sighting(*address, pod.id, Kind::Assigned))
    });
    assigned
        .chain(foreign.map(|address| sighting(address, u64::MAX, Kind::Foreign)))
        .collect()
}
