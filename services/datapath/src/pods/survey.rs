//! Validates a request against the node and the pod before anything is changed.

use ipnet::IpNet;
use rustix::io::Errno;

use crate::kernel::{IPV6_MTU_MIN, Kernel, Link, Namespace};
use crate::model::attachment::{Attachment, LinkState, Mode, Request};
use crate::model::error::During;
use crate::model::settings;
use crate::{DEVICE, Error, Settings, Uplink};

/// Opens the pod's network namespace, and checks that it has no interface with any of the given
/// `names`.
pub fn open_sandbox(path: &str, names: &[&str]) -> Result<Namespace, Error> {
    let refused = |why: &str| Error::Sandbox(format!("CNI_NETNS is {path:?}, which {why}"));
    let namespace = Namespace::at(path).map_err(|error| {
        refused(&format!(
            "berth-agent cannot open ({error}); the container runtime's network namespace mounts must be visible to the agent"
        ))
    })?;
    if namespace.inode
        == Namespace::current()
            .during("open the node's network namespace")?
            .inode
    {
        return Err(refused(
            "is the node's own network namespace; it must be the pod's",
        ));
    }
    let links = match namespace.run_with_kernel(Kernel::links) {
        Err(error) if error.is(Errno::INVAL) => {
            return Err(refused(
                "is not a network namespace; it must be the path of the pod's network namespace",
            ));
        }
        links => links?,
    };
    match links
        .iter()
        .find(|link| names.contains(&link.name.as_str()))
    {
        Some(link) => Err(Error::Sandbox(format!(
            "the pod already has an interface named {}; give this network a different interface name (CNI_IFNAME)",
            link.name
        ))),
        None => Ok(namespace),
    }
}

/// Checks that the agent's settings support a pod in overlay mode.
pub fn check_overlay(request: &Request, settings: &Settings) -> Result<(), Error> {
    let name = &request.network;
    let refuse = |why| Err(Error::Config(why));
    let is_carried = |assigned: &crate::Address| {
        settings.carries(assigned.address.trunc(), std::slice::from_ref(name))
    };
    if settings.overlay.is_none() {
        refuse(
            "the CNI configuration sets mode \"overlay\", but berth-agent runs without an overlay; start it with --overlay vxlan (Helm \
             value network.mode=overlay)"
                .into(),
        )
    } else if !request.addresses.iter().all(is_carried) {
        refuse(format!(
            "the overlay is not enabled for network {name:?}; start all agents with --overlay-network {name}"
        ))
    } else {
        check_overlay_uplink(request.uplink.as_deref(), settings)
    }
}

pub fn check_overlay_uplink(name: Option<&str>, settings: &Settings) -> Result<(), Error> {
    if name == settings.uplink.as_deref() {
        return Ok(());
    }
    Err(Error::Config("the uplink in the CNI configuration differs from the agent's --uplink, which the overlay uses; set both to the same interface".into()))
}

pub fn accept(
    request: Request,
    uplink: Uplink,
    eni: Option<&Link>,
    pod: &Namespace,
) -> Result<Attachment, Error> {
    let moves = eni.filter(|_| matches!(request.mode, Mode::Exclusive(_)));
    let has_ipv6 = request.ips().any(|address| address.is_ipv6());
    Ok(Attachment {
        mtu: mtu(request.mtu, has_ipv6, mtu_limit(&request, &uplink, eni))?,
        netns_inode: pod.inode,
        node_addresses: uplink.addresses,
        before: moves.map(|eni| LinkState {
            name: eni.name.clone(),
            is_up: eni.is_up,
            mtu: eni.mtu,
        }),
        ended_at_ms: None,
        starts_closed: false,
        uplink: uplink.link.name,
        request,
    })
}

/// The upper limit for a pod's MTU.
pub struct MtuLimit<'a> {
    /// The name of the interface that sets the limit.
    pub link: &'a str,
    /// The largest MTU that the interface allows.
    pub largest: u32,
}

/// Returns the name of the interface that limits the pod's MTU, and the largest MTU that it allows.
/// Secondary ENIs start with an MTU of 1500, but can be raised to the uplink's MTU if their driver
/// supports it.
fn mtu_limit<'a>(request: &Request, uplink: &'a Uplink, eni: Option<&'a Link>) -> MtuLimit<'a> {
    match eni {
        Some(eni) => MtuLimit {
            link: &eni.name,
            largest: eni.mtu.max(uplink.link.mtu.min(eni.max_mtu)),
        },
        None if request.mode == Mode::Overlay => MtuLimit {
            link: DEVICE,
            largest: uplink.overlay_mtu(request.ips().any(|ip| ip.is_ipv6())),
        },
        None => MtuLimit {
            link: uplink.name(),
            largest: uplink.link.mtu,
        },
    }
}

pub fn mtu(wanted: Option<u32>, has_ipv6: bool, limit: MtuLimit<'_>) -> Result<u32, Error> {
    let MtuLimit { link, largest } = limit;
    let mtu = wanted.unwrap_or(largest);
    if mtu > largest {
        return Err(Error::Config(format!(
            "the configured mtu is {mtu}, but {link} supports at most {largest}; lower or remove mtu in the CNI configuration (Helm value \
             network.mtu)"
        )));
    }
    if mtu < IPV6_MTU_MIN && has_ipv6 {
        let remedy = if largest < IPV6_MTU_MIN {
            "raise the MTU of the node's uplink, or give pods a subnet without IPv6"
        } else {
            "raise mtu in the CNI configuration (Helm value network.mtu)"
        };
        return Err(Error::Config(format!(
            "the pod's MTU is {mtu}, but IPv6 needs at least {IPV6_MTU_MIN}; {remedy}"
        )));
    }
    Ok(mtu)
}

/// Checks that the pod's addresses and subnets do not conflict with the node's addresses, its
/// networks or `node_cidrs`. If `may_share` is true, a subnet may lie inside one of the node's
/// networks.
pub fn check_subnets(
    kernel: &mut Kernel,
    request: &Request,
    uplink: &Link,
    may_share: bool,
) -> Result<(), Error> {
    let networks = kernel.addresses()?;
    let placement = Placement {
        mode: request.mode,
        uplink,
        is_uplink_named: request.uplink.is_some(),
        may_share,
    };
    for address in &request.addresses {
        let ip = address.address.addr();
        let subnet = address.address.trunc();
        if networks.iter().any(|(_, own)| own.addr() == ip) {
            return Err(Error::Config(format!(
                "the pod was assigned {ip}, which is the node's own address; exclude it with `berthctl vswitch set NAME --add-exclude {ip}` \
                 (on Kubernetes: in the Helm value subnets or the VSwitch object)"
            )));
        }
        if let Some(route) = request
            .routes
            .iter()
            .find(|route| route.via_node && route.to.contains(&ip))
        {
            return Err(Error::Config(format!(
                "the pods' subnet {subnet} overlaps {}, which is listed in node_cidrs of the CNI configuration; change one of them",
                route.to
            )));
        }
        placement.check(kernel, &networks, subnet)?;
    }
    Ok(())
}

/// Describes how a pod is connected to the network. This determines which of the node's own
/// networks the pod's subnet is allowed to overlap.
pub struct Placement<'a> {
    pub mode: Mode,
    pub uplink: &'a Link,
    pub is_uplink_named: bool,
    pub may_share: bool,
}

impl Placement<'_> {
    pub fn check(
        &self,
        kernel: &mut Kernel,
        networks: &[(u32, IpNet)],
        subnet: IpNet,
    ) -> Result<(), Error> {
        let uplink = self.uplink;
        let mut is_intended = |link: u32, own: IpNet| match self.mode {
            _ if self.may_share && own.contains(&subnet) => true,
            Mode::Routed => self.is_uplink_named && link == uplink.index,
            // Allow an overlap with the bridge of the node's previous CNI plugin, which exists
            // during a migration to the overlay.
            Mode::Overlay => {
                let found = kernel.link_at(link).ok().flatten();
                link != uplink.index
                    && own.trunc() == subnet
                    && found.is_some_and(|link| link.is_bridge)
            }
            // With ENIs, nodes and pods may share a vSwitch, so allow a network that is exactly the
            // subnet.
            _ => own.trunc() == subnet,
        };
        if let Some((link, own)) = networks
            .iter()
            .find(|(link, own)| overlap(*own, subnet) && !is_intended(*link, *own))
        {
            let link = kernel.link_at(*link)?.unwrap_or_default().name;
            let or = match self.mode {
                Mode::Routed => {
                    format!(
                        ", or set \"uplink\": {link:?} in the CNI configuration if pods should share that network"
                    )
                }
                Mode::Overlay if own.contains(&subnet) => {
                    ", or run `berthctl vswitch set NAME --announce link` if pods should share that network (on Kubernetes: set \
                     `announce: link` in the Helm value subnets or the VSwitch object)".into()
                }
                _ => String::new(),
            };
            return Err(Error::Config(format!(
                "the pods' subnet {subnet} overlaps the node's network {} on {link}; give pods another subnet{or}",
                own.trunc()
            )));
        }
        Ok(())
    }
}

/// Returns true if the node's network `own` overlaps `subnet`. A /32 or /128 address does not count
/// as a network.
pub fn overlap(own: IpNet, subnet: IpNet) -> bool {
    own.prefix_len() < own.max_prefix_len() && settings::overlap(own, subnet)
}
