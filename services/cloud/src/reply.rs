//! The responses to successful cloud API calls.

use crate::eni::{Eni, PartialEni};
use crate::id::CallId;
use crate::instance_type::InstanceTypeFacts;
use crate::vswitch::{CloudVSwitch, Instance, SecurityGroup};
use ipnet::IpNet;
use std::net::{Ipv4Addr, Ipv6Addr};

/// The response to a successful call, with the cloud's request ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The cloud's request ID, or `None` if the response had none.
    pub call: Option<CallId>,
    pub body: Body,
}

/// The content of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The cloud accepted the call. Only a later query shows whether the operation has finished.
    Accepted,
    /// The ENI that was created.
    Created(Box<Eni>),
    Eni(Box<Eni>),
    /// The IPv4 addresses that the call assigned to the ENI. These may be fewer than were
    /// requested.
    Assigned4(Vec<Ipv4Addr>),
    /// The IPv6 addresses that the call assigned to the ENI. These may be fewer than were
    /// requested.
    Assigned6(Vec<Ipv6Addr>),
    Enis(EniPage),
    InstanceTypes(Page<InstanceTypeFacts>),
    /// The requested instances that exist.
    Instances(Vec<Instance>),
    SecurityGroups(Page<SecurityGroup>),
    /// The maximum number of ENIs that the account may have in the region, not counting primary
    /// ENIs.
    EniQuota(u64),
    /// A page of vSwitches. Here, `next` is the number of the next page.
    VSwitches(Page<CloudVSwitch>),
    Reservations(Page<IpNet>),
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The token for requesting the next page, or `None` if this is the last page.
    pub next: Option<String>,
}

/// One page of a list of ENIs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EniPage {
    pub items: Vec<Eni>,
    /// The ENIs that could be read only in part. An ENI that was requested by ID or by tags is
    /// never among them, because the call fails instead.
    pub partial: Vec<PartialEni>,
    /// The token for requesting the next page, or `None` if this is the last page.
    pub next: Option<String>,
}
