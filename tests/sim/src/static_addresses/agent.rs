//! A node's agent. It keeps a session, remembers the ledger's position, and reports the node's pods
//! when a recovery asks for them.

use super::link::{Call, Link};
use crate::answer::Answer;
use crate::call::Body;
use crate::guarded::{self, Header, Reply};
use crate::make;
use berth_agent::{Attachments, Survey};
use berth_domain::id::{BootId, MachineId, NodeIdentity, Revision, SessionEpoch};
use berth_domain::outcome::Refusal;
use berth_proto::v1::{LedgerPosition, NodeReportRequest};
use berthd_allocator::sessions::Former;
use berthd_api::grpc::decode_report;
use berthd_leader::registration::Opening;
use berthd_leader::sessions::{Lent, Renewal};
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;
use std::net::IpAddr;

const RENEW_EVERY_MS: u64 = 15_000;
const RETRY_AFTER_MS: u64 = 2_000;

/// The call that the agent makes next.
#[derive(Clone, Copy, Default)]
enum Next {
    #[default]
    Open,
    Report,
    Renew(SessionEpoch),
}

#[derive(Default)]
pub struct Agent {
    node: usize,
    position: LedgerPosition,
    next: Next,
    next_at_ms: u64,
    call: Call<Reply>,
    /// The number of the connection on which the agent last made a call.
    connection: u64,
    /// True if the leader has confirmed the session on the current connection.
    is_confirmed: bool,
    /// True if the agent has reported its pods since it last opened a session.
    has_reported: bool,
    /// The reason why the agent's last call failed, or an empty string.
    pub problem: String,
    /// The warm addresses that the agent may offer with an ADD.
    lent: Vec<Vec<IpAddr>>,
    /// The lent addresses that the leader has recalled, and the ledger revision of the recall.
    recalled: (Vec<IpAddr>, Revision),
}

/// The sandboxes on an agent's node.
pub trait Sandboxes {
    /// Returns the agent's records of the running sandboxes.
    fn attachments(&self) -> Attachments;
    /// Returns true if a sandbox has this address, or has offered it in its ADD.
    fn uses(&self, address: IpAddr) -> bool;
}

pub fn machine_id(node: usize) -> MachineId {
    MachineId::new(&format!("{:032x}", node + 1)).expect("plain") // hex digits
}

pub fn boot_id(node: usize) -> BootId {
    BootId::new(&format!("boot-{node}")).expect("plain") // a word and a number
}

impl Agent {
    pub fn new(node: usize) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    /// Returns the session, if the current leader has confirmed it.
    pub fn session(&self, link: &Link<'_>) -> Option<SessionEpoch> {
        match self.next {
            Next::Renew(epoch) if self.is_confirmed => {
                (link.connection?.number == self.connection).then_some(epoch)
            }
            _ => None,
        }
    }

    /// Takes a warm address to offer with an ADD. The list is empty if the agent has none.
    pub fn take_offer(&mut self) -> Vec<IpAddr> {
        self.lent.pop().unwrap_or_default()
    }

    /// Starts a call that carries the node's ledger position.
    pub fn start_call(&self, call: &mut Call<Reply>, link: &Link<'_>, body: Body) {
        let Some(connection) = link.connection else {
            return;
        };
        let position = self.position.clone();
        let header = Header {
            machine: self.node,
            has_forked: link.history.has_forked(position.revision, position.chain),
            position,
        };
        let backend = connection.backend.clone();
        call.start(connection, async move {
            guarded::serve(&backend, body, Some(header)).await
        });
    }

    /// Stores the ledger position that a reply carries, and returns the reply's answer.
    pub fn accept(&mut self, reply: Reply) -> Answer {
        if let Some(position) = reply.position {
            berth_agent::advance(&mut self.position, *position);
        }
        reply.answer
    }

    pub fn step(&mut self, link: &Link<'_>, sandboxes: &impl Sandboxes) {
        if let Some(connection) = link.connection
            && connection.number != self.connection
        {
            // A real agent's streams reconnect at once, and show its position to the new leader.
            self.connection = connection.number;
            self.call = Call::default();
            self.is_confirmed = false;
            self.next_at_ms = 0;
            // Forget the server's process ID. Simulated servers reuse their IDs after their disks
            // are reverted, which real servers never do.
            self.position.server = 0;
        }
        let mut call = std::mem::take(&mut self.call);
        if call.is_idle() && link.connection.is_some() && link.now_ms >= self.next_at_ms {
            let body = match self.next {
                Next::Open => self.opening(),
                Next::Report => self.report(sandboxes),
                Next::Renew(epoch) => self.renewal(epoch, link.now_ms),
            };
            self.start_call(&mut call, link, body);
        }
        if let Some(reply) = call.poll(link) {
            let answer = self.accept(reply);
            self.follow(answer, link.now_ms, sandboxes);
        }
        self.call = call;
    }

    fn follow(&mut self, answer: Answer, now_ms: u64, sandboxes: &impl Sandboxes) {
        self.is_confirmed = false;
        self.problem = answer
            .failure()
            .map(ToString::to_string)
            .unwrap_or_default();
        let (next, delay_ms) = match answer {
            Answer::Proposed(Ok(_)) => {
                self.has_reported = true;
                (Next::Open, RETRY_AFTER_MS)
            }
            Answer::Opened(Ok(opened)) => {
                self.has_reported = false;
                self.confirm(&opened.lent, opened.revision, sandboxes);
                (Next::Renew(opened.epoch), RENEW_EVERY_MS)
            }
            Answer::Renewed(Ok(renewed)) if !renewed.open_again => {
                self.confirm(&renewed.lent, renewed.revision, sandboxes);
                (self.next, RENEW_EVERY_MS)
            }
            Answer::Opened(Err(Failure::Refused(Refusal::Recovering { .. }))) => (Next::Report, 0),
            Answer::Renewed(_) => (Next::Open, 0),
            _ => (Next::Open, RETRY_AFTER_MS),
        };
        self.next = next;
        let has_recalls = self.is_confirmed && !self.recalled.0.is_empty();
        self.next_at_ms = now_ms + if has_recalls { 0 } else { delay_ms };
    }

    fn confirm(&mut self, lent: &Lent, revision: Revision, sandboxes: &impl Sandboxes) {
        self.is_confirmed = true;
        self.lent.clear();
        self.recalled = (Vec::new(), revision);
        for set in &lent.sets {
            if set.addresses.iter().any(|address| sandboxes.uses(*address)) {
                continue;
            }
            if set.is_wanted_back {
                self.recalled.0.extend(&set.addresses);
            } else {
                self.lent.push(set.addresses.clone());
            }
        }
    }

    fn opening(&self) -> Body {
        let identity = NodeIdentity::new(machine_id(self.node).as_str());
        Body::Open(Box::new(Opening {
            principal: make::principal("local"),
            certificate: None,
            trace_id: None,
            node: make::node_name(self.node),
            identity: identity.ok(),
            boot: boot_id(self.node),
            fences: false,
            fenced: Revision(0),
            machine: None,
            former: Former::None,
            secondary_only: false,
            can_report: !self.has_reported,
            is_ahead: false,
            saved_registration: None,
            long_lease: false,
        }))
    }

    fn renewal(&self, epoch: SessionEpoch, now_ms: u64) -> Body {
        let (returned, returned_at) = self.recalled.clone();
        Body::Renew(Box::new(Renewal {
            node: make::node_name(self.node),
            boot: boot_id(self.node),
            epoch,
            absent: Vec::new(),
            open: None,
            living: BTreeSet::new(),
            returned,
            returned_at,
            sent_at_ms: now_ms,
            endpoint: None,
            fences: Default::default(),
        }))
    }

    fn report(&mut self, sandboxes: &impl Sandboxes) -> Body {
        // Drop the lent addresses, because a recovering ledger may have lost the record of them.
        self.lent.clear();
        self.recalled = Default::default();
        let survey = Survey {
            addresses: Some(BTreeSet::new()),
            ..Survey::default()
        };
        let request = NodeReportRequest {
            node: make::node_name(self.node).to_string(),
            identity: machine_id(self.node).to_string(),
            boot_id: boot_id(self.node).to_string(),
            live: survey.report(&sandboxes.attachments()),
            ..NodeReportRequest::default()
        };
        let report = decode_report(make::principal("local"), request);
        Body::Report(Box::new(report.expect("an agent's report is valid")))
    }
}
