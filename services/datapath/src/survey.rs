//! Checks a request against the node and the pod before anything is changed.

use std::net::IpAddr;

use ipnet::IpNet;
use rustix::io::Errno;

use crate::Error;
use crate::attachment::{Attachment, LinkState, Mode, Request};
use crate::kernel::{Kernel, Link, Namespace};

/// Below it the kernel turns IPv6 off on a link (RFC 8200 §5).
const IPV6_MTU_MIN: u32 = 1280;

/// The pod's namespace, in which none of these names is in use.
pub fn sandbox(path: &str, names: &[&str]) -> Result<Namespace, Error> {
    let refused = |why: &str| Error::Sandbox(format!("CNI_NETNS is {path:?}, which {why}"));
    let namespace = Namespace::at(path).map_err(|error| {
        refused(&format!(
            "the node's agent cannot open ({error}); it must see the runtime's mounts"
        ))
    })?;
    if namespace.inode == Namespace::current()?.inode {
        return Err(refused(
            "is the node's own network namespace; name the pod's",
        ));
    }
    let links = match namespace.inside(Kernel::links) {
        Err(error) if error.is(Errno::INVAL) => {
            return Err(refused("is no network namespace; name the pod's"));
        }
        links => links?,
    };
    match links
        .iter()
        .find(|link| names.contains(&link.name.as_str()))
    {
        Some(link) => Err(Error::Sandbox(format!(
            "the pod has an interface {} already; give this network another CNI_IFNAME",
            link.name
        ))),
        None => Ok(namespace),
    }
}

pub fn uplink(kernel: &mut Kernel, named: Option<&str>) -> Result<Link, Error> {
    if let Some(name) = named {
        return kernel.link(name)?.ok_or_else(|| {
            Error::Config(format!(
                "uplink is {name:?}, but the node has no such link; see `ip link`"
            ))
        });
    }
    let link = kernel
        .default_link()?
        .map(|index| kernel.link_at(index))
        .transpose()?
        .flatten();
    link.ok_or_else(|| Error::Config("the node has no default route; name its link to the other nodes as \"uplink\" in the conflist".into()))
}

pub fn accept(
    kernel: &mut Kernel,
    request: Request,
    eni: Option<&Link>,
    pod: &Namespace,
) -> Result<Attachment, Error> {
    let uplink = uplink(kernel, request.uplink.as_deref())?;
    let networks = kernel.addresses()?;
    check_subnets(kernel, &request, &uplink, &networks)?;
    let own = networks
        .iter()
        .filter(|(link, _)| *link == uplink.index)
        .map(|(_, net)| net.addr());
    // The oldest of each family, because floating addresses come later. IPv6 lists the newest first.
    let first = [
        own.clone().find(IpAddr::is_ipv4),
        own.clone().rfind(IpAddr::is_ipv6),
    ];
    let moves = eni.filter(|_| matches!(request.mode, Mode::Exclusive(_)));
    Ok(Attachment {
        mtu: mtu(&request, eni.unwrap_or(&uplink))?,
        netns_inode: pod.inode,
        node_addresses: first.into_iter().flatten().collect(),
        before: moves.map(|eni| LinkState {
            name: eni.name.clone(),
            is_up: eni.is_up,
            mtu: eni.mtu,
        }),
        ended_at_ms: None,
        uplink: uplink.name,
        request,
    })
}

fn mtu(request: &Request, below: &Link) -> Result<u32, Error> {
    let mtu = request.mtu.unwrap_or(below.mtu);
    if mtu > below.mtu {
        return Err(Error::Config(format!(
            "mtu is {mtu}, but {} carries only {}; lower it, or leave it out",
            below.name, below.mtu
        )));
    }
    if mtu < IPV6_MTU_MIN && request.ips().any(|address| address.is_ipv6()) {
        return Err(Error::Config(format!(
            "mtu is {mtu}, but IPv6 needs {IPV6_MTU_MIN}; raise it"
        )));
    }
    Ok(mtu)
}

fn check_subnets(
    kernel: &mut Kernel,
    request: &Request,
    uplink: &Link,
    networks: &[(u32, IpNet)],
) -> Result<(), Error> {
    for address in &request.addresses {
        let (ip, subnet) = (address.address.addr(), address.address.trunc());
        if networks.iter().any(|(_, own)| own.addr() == ip) {
            return Err(Error::Config(format!(
                "the pod's address {ip} is the node's own; exclude it with `berthctl vswitch set --add-exclude`"
            )));
        }
        if let Some(route) = request
            .routes
            .iter()
            .find(|route| route.via_node && route.to.contains(&ip))
        {
            return Err(Error::Config(format!(
                "the pods' subnet {subnet} overlaps {} of node_cidrs; change one of them",
                route.to
            )));
        }
        let is_meant = |link: u32, own: IpNet| match request.mode {
            Mode::Routed => request.uplink.is_some() && link == uplink.index,
            // Nodes and pods may share a vSwitch.
            _ => own.trunc() == subnet,
        };
        if let Some((link, own)) = networks
            .iter()
            .find(|(link, own)| overlap(*own, subnet) && !is_meant(*link, *own))
        {
            let link = kernel.link_at(*link)?.unwrap_or_default().name;
            let or = match request.mode {
                Mode::Routed => {
                    format!(", or set \"uplink\": {link:?} if pods are to share that network")
                }
                _ => String::new(),
            };
            return Err(Error::Config(format!(
                "the pods' subnet {subnet} overlaps the node's network {} on {link}; give pods another subnet{or}",
                own.trunc()
            )));
        }
    }
    Ok(())
}

/// A single address is no network.
pub fn overlap(own: IpNet, subnet: IpNet) -> bool {
    own.prefix_len() < own.max_prefix_len() && (own.contains(&subnet) || subnet.contains(&own))
}
