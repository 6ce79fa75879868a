//! A load target that sends ADDs over a single connection directly to the leader, as an agent does.

use std::sync::Arc;

use berth_client::Channel;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{
    AllocateRequest, AllocateResponse, AttachmentKey, PodFact, PodIdentity, Refusal,
};
use parking_lot::Mutex;
use prost::Message;

use super::Target;
use crate::Error;
use crate::book::AddressBook;
use crate::random::mix;
use crate::setup::{self, Prepared};

/// The deadline of each ADD. No ADD takes this long under a load that the servers can sustain.
const DEADLINE_MS: u64 = 10_000;
/// Pods are reported to the servers this many ADDs ahead of their own ADD. This imitates a real
/// cluster, where the operator sees a pod before the container runtime does.
const KNOWN_AHEAD: u64 = 1_024;

#[derive(Clone)]
pub struct BerthAdd {
    channel: Channel,
    prepared: Arc<Prepared>,
    answers: Arc<Mutex<Vec<Answer>>>,
}

/// The number of a successful ADD, and the addresses that it got.
type Answer = (u64, Vec<String>);

// === impl BerthAdd ===

impl BerthAdd {
    pub async fn connect(prepared: Arc<Prepared>) -> Result<Self, Error> {
        let endpoint = &prepared.leader;
        let pem = prepared.client.certificates().map(|files| files.current());
        let channel = Channel::connect(endpoint, pem.as_deref())
            .await
            .map_err(|error| Error::Unreachable {
                endpoints: endpoint.clone(),
                reason: error.to_string(),
            })?;
        Ok(Self {
            channel,
            prepared,
            answers: Arc::default(),
        })
    }

    /// Checks the answers so far for duplicate addresses, and returns them as a [`AddressBook`].
    /// This target never releases an address, so the check can be done after the load is over. That
    /// keeps it from slowing the load down.
    pub fn into_book(self) -> AddressBook {
        let mut book = AddressBook::without_releases();
        let mut answers = self.answers.lock();
        for (number, addresses) in answers.drain(..) {
            book.record_add(&container_id(self.prepared.run, number), &addresses);
        }
        book
    }

    /// Returns the reports for the first pods, which are sent before any ADD. Each ADD then reports
    /// one more pod.
    pub fn pods_known_before() -> Vec<Report> {
        (0..KNOWN_AHEAD).map(|number| fact(number, false)).collect()
    }

    /// Returns the encoded size of one ADD request in bytes, without HTTP/2 overhead.
    pub fn payload_bytes(&self) -> usize {
        request(&self.prepared, 1).encoded_len()
    }
}

impl Target for BerthAdd {
    async fn perform(&self, number: u64) -> Result<(), String> {
        self.prepared.report(|| fact(number + KNOWN_AHEAD, false));
        let request = tonic::Request::new(request(&self.prepared, number));
        let answer = self
            .channel
            .clone()
            .unary::<AllocateResponse>("/berth.v1.Allocator/Allocate", request)
            .await
            .map_err(|status| {
                self.prepared.report(|| fact(number, true));
                reason(&status)
            })?;
        let given = answer.get_ref().addresses.iter();
        let addresses = given.map(|given| given.address.clone()).collect();
        let mut answers = self.answers.lock();
        answers.push((number, addresses));
        Ok(())
    }
}

/// Builds the ADD request with this number. The nodes take turns.
pub fn request(prepared: &Prepared, number: u64) -> AllocateRequest {
    let id = mix(number ^ prepared.run);
    let nodes = &prepared.nodes;
    AllocateRequest {
        attachment: Some(AttachmentKey {
            cluster: prepared.cluster.clone(),
            network: setup::NETWORK.into(),
            container_id: container_id(prepared.run, number),
            interface: "eth0".into(),
        }),
        pod: Some(PodIdentity {
            namespace: setup::NAMESPACE.into(),
            name: pod_name(number),
            uid: uid(id),
        }),
        node: nodes[(number % nodes.len() as u64) as usize].name.clone(),
        boot_id: setup::BOOT_ID.into(),
        invoked_at_ms: 1_000_000 + number,
        vswitch: String::new(),
        requested_addresses: Vec::new(),
        deadline_ms: DEADLINE_MS,
        ..Default::default()
    }
}

/// Returns a pod name that looks like that of a Deployment's pod.
fn pod_name(number: u64) -> String {
    format!("load-{:08x}-{number:05x}", mix(number) >> 32)
}

fn fact(number: u64, gone: bool) -> Report {
    Report::Pod(PodFact {
        namespace: setup::NAMESPACE.into(),
        name: pod_name(number),
        gone,
        ..Default::default()
    })
}

/// Returns a container id of 64 hex digits, like those of container runtimes. The last 16 digits
/// are `number`.
pub fn container_id(run: u64, number: u64) -> String {
    let parts = [0, 1, 2].map(|part| mix(run.wrapping_add(part)));
    format!(
        "{:016x}{:016x}{:016x}{number:016x}",
        parts[0], parts[1], parts[2]
    )
}

/// Formats a pseudo-random UUID from `id`, for use as a pod's uid.
pub fn uid(id: u64) -> String {
    let rest = mix(id);
    format!(
        "{:08x}-{:04x}-4{:03x}-8{:03x}-{:012x}",
        id >> 32,
        (id >> 16) & 0xffff,
        id & 0xfff,
        rest >> 52,
        rest & 0xffff_ffff_ffff
    )
}

fn reason(status: &tonic::Status) -> String {
    match Refusal::decode(status.details()) {
        Ok(refusal) if refusal.code != 0 => refusal.code().as_str_name().to_owned(),
        _ => format!("{:?}", status.code()),
    }
}
