//! The messages between a term's actors. Messages that only the router sends are beside their receiver.

use berth_actors::Reply;
use berth_domain::choose::Families;
use berth_domain::id::{ClaimName, JobId, NodeId, VSwitchId};
use berthd_replica::definition::Ranges;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// What addresses are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Pods wait for them: idle ones of other nodes are taken back if there are no others.
    Pods,
    /// To be warm: only what is free anyway.
    Later,
}

/// A node needs addresses.
#[derive(Debug)]
pub struct Ask {
    pub node: NodeId,
    /// What each set must have.
    pub families: Families,
    /// Only out of these; none = any.
    pub ranges: Option<Ranges>,
    /// At most so many sets, at least one.
    pub count: u32,
    /// What it needs the addresses for.
    pub purpose: Purpose,
    /// Then nobody waits any more; monotonic, ms.
    pub give_up_at_ms: u64,
    /// Answered once at least one set is there, or it is clear that none will be in time.
    pub reply: Reply<Grant>,
}

/// What a node gets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// Promised to the node until it binds, stocks or gives them back. IPv4 first.
    pub sets: Vec<Vec<IpAddr>>,
    /// Why there are none, if there are none.
    pub dry: Option<Failure>,
}

/// Promised addresses that a node does not need.
#[derive(Clone, Debug)]
pub struct GiveBack {
    /// The node that they were promised to.
    pub node: NodeId,
    /// The addresses that it gives back.
    pub addresses: Vec<IpAddr>,
}

/// Several choices were refused, so the free addresses must be reloaded.
#[derive(Clone, Copy, Debug)]
pub struct Reload;

/// Asks for the addresses that others use in a vSwitch. Its actor then gets [`Surveyed`].
#[derive(Clone, Copy, Debug)]
pub struct Survey(pub VSwitchId);

/// A survey's result is in the ledger, or the survey has failed.
#[derive(Clone, Copy, Debug)]
pub struct Surveyed;

/// Asks a node to return warm addresses, because its vSwitch is exhausted and other pods wait.
#[derive(Debug)]
pub struct Yield {
    /// The vSwitch that has nothing free.
    pub vswitch: VSwitchId,
    /// How many sets would do.
    pub sets: u32,
    /// How many pods wait: no more whole ENIs go.
    pub pods: u32,
    /// Told whether some will.
    pub reply: Reply<bool>,
}

/// Pods wait at the account's ENI quota: so many unused ENIs are to go. Each node deletes what it can, and passes the rest on.
#[derive(Clone, Copy, Debug)]
pub struct SpareEnis(pub u32);

/// A pod was scheduled to the node: it will want an address soon.
#[derive(Clone, Copy, Debug)]
pub struct Scheduled;

/// Pods wait for a job.
#[derive(Clone, Copy, Debug)]
pub struct Urgent {
    /// The job that they wait for.
    pub job: JobId,
    /// One of them is without its static address until then.
    pub is_static: bool,
}

/// A node waits for this claim. Its holder may already be known to be gone.
#[derive(Clone, Debug)]
pub struct ClaimAwaited(pub ClaimName);

/// How many sets these make.
pub(crate) fn sets(addresses: &[IpAddr]) -> u32 {
    let ipv4 = addresses.iter().filter(|at| at.is_ipv4()).count();
    let sets = ipv4.max(addresses.len() - ipv4);
    u32::try_from(sets).unwrap_or(u32::MAX)
}

/// Those families that are left when these addresses are there already.
pub(crate) fn without(families: Families, addresses: &[IpAddr]) -> Families {
    Families {
        v4: families.v4 && !addresses.iter().any(IpAddr::is_ipv4),
        v6: families.v6 && !addresses.iter().any(IpAddr::is_ipv6),
    }
}
