//! Combines the CNI configuration and the servers' allocation into a request to create a pod's
//! interface. This module does no I/O.

use berth_address::parse;
use berth_datapath::{
    Address, Attachment, Error, HostPort, Mac, Mode, NODE_LOCAL_DNS, Request, Route, Transport,
};
use berth_proto::v1::{
    AllocateResponse, AssignedAddress, Carrier, Fencing, IpStack, LinkMode, LinkOptions, PodLink,
    PodRoute, PortMapping, PortProtocol,
};
use ipnet::IpNet;

use crate::pods::record::Key;

/// The details of an ADD that come from the CNI call itself, rather than from the servers'
/// response.
pub struct AddDetails {
    pub key: Key,
    /// The pod's namespace and name, such as "shop/web-0", or the container ID if there is no pod.
    pub pod: String,
    pub pod_uid: String,
    pub netns: String,
    pub invoked_at_ms: u64,
    pub options: LinkOptions,
}

impl AddDetails {
    pub fn request(
        &self,
        defaults: &LinkOptions,
        given: &AllocateResponse,
    ) -> Result<Request, Error> {
        let options = &self.options;
        // Ignore the node's defaults if Berth only creates the VLAN. The main plugin then
        // configures all the addresses, and has its own routes and MTU.
        let none = LinkOptions::default();
        let defaults = if options.vlan_only { &none } else { defaults };
        let stack = if options.ip_stack.is_empty() {
            defaults.ip_stack()
        } else {
            options.ip_stack()
        };
        let addresses = addresses(given, stack)?;
        let mode = mode(options, given)?;
        let mut carriers = given
            .addresses
            .iter()
            .flat_map(|assigned| &assigned.carrier);
        Ok(Request {
            owner: self.key.owner(),
            network: self.key.network.clone(),
            pod: self.pod.clone(),
            pod_uid: self.pod_uid.clone(),
            eni: given
                .addresses
                .first()
                .map(|assigned| assigned.eni.clone())
                .unwrap_or_default(),
            netns: self.netns.clone(),
            invoked_at_ms: self.invoked_at_ms,
            mode,
            routes: self.routes(defaults, &addresses, mode)?,
            addresses,
            is_static: !given.claim.is_empty(),
            mac: (!given.claim.is_empty()).then(|| Mac::for_claim(&given.claim)),
            is_standby: given.standby,
            adopted_veth: None,
            has_own_groups: carriers.any(|carrier| carrier.has_own_groups),
            can_detour: !given.has_own_kernel,
            mtu: [options.mtu, defaults.mtu]
                .into_iter()
                .find(|mtu| *mtu != 0),
            uplink: Some(options.uplink.clone()).filter(|name| !name.is_empty()),
            masquerade: options.masquerade,
            vlan_only: options.vlan_only,
            host_ports: options
                .port_mappings
                .iter()
                .map(host_port)
                .collect::<Result<_, _>>()?,
        })
    }

    fn routes(
        &self,
        defaults: &LinkOptions,
        addresses: &[Address],
        mode: Mode,
    ) -> Result<Vec<Route>, Error> {
        let is_first = self.key.owner().is_primary();
        let mut routes = Vec::new();
        for assigned in addresses.iter().filter(|_| self.options.routes.is_empty()) {
            let to = if is_first {
                IpNet::new_assert(assigned.address.addr(), 0)
            } else {
                assigned.address
            };
            routes.push(Route {
                to: to.trunc(),
                metric: 0,
                via_node: false,
            });
        }
        for route in self
            .options
            .routes
            .iter()
            .chain(defaults.routes.iter().filter(|_| is_first))
        {
            routes.push(Route {
                to: network(&route.destination)?.trunc(),
                metric: route.metric,
                via_node: false,
            });
        }
        for cidr in self.options.node_cidrs.iter().chain(&defaults.node_cidrs) {
            routes.push(Route {
                to: network(cidr)?.trunc(),
                metric: 0,
                via_node: true,
            });
        }
        // A pod that is attached directly to an ENI needs a route through the node to reach the
        // node-local DNS cache. Other pods reach it through their default route.
        if is_first && mode.direct_mac().is_some() && !self.options.vlan_only {
            routes.push(Route {
                to: NODE_LOCAL_DNS.into(),
                metric: 0,
                via_node: true,
            });
        }
        routes.retain(|route| {
            addresses
                .iter()
                .any(|assigned| assigned.address.addr().is_ipv6() == route.to.addr().is_ipv6())
        });
        Ok(routes)
    }
}

fn host_port(mapping: &PortMapping) -> Result<HostPort, Error> {
    let read = || {
        Some(HostPort {
            transport: match mapping.protocol() {
                PortProtocol::Tcp => Transport::Tcp,
                PortProtocol::Udp => Transport::Udp,
                PortProtocol::Sctp => Transport::Sctp,
                PortProtocol::Unknown => return None,
            },
            host_address: match mapping.host_address.as_str() {
                "" => None,
                address => Some(address.parse().ok()?),
            },
            host_port: mapping.host_port.try_into().ok()?,
            pod_port: mapping.container_port.try_into().ok()?,
        })
    };
    read().ok_or_else(|| {
        Error::Config(format!(
            "invalid port mapping (hostIP {:?}, hostPort {}, containerPort {}, protocol {:?}); correct the ports in the pod's spec",
            mapping.host_address, mapping.host_port, mapping.container_port, mapping.protocol
        ))
    })
}

fn network(text: &str) -> Result<IpNet, Error> {
    parse::network(text).map_err(|error| Error::Config(error.to_string()))
}

fn addresses(given: &AllocateResponse, stack: IpStack) -> Result<Vec<Address>, Error> {
    let assigned = |assigned: &AssignedAddress| {
        let address = network(&format!("{}/{}", assigned.address, assigned.prefix_length))?;
        Ok(Address {
            address,
            gateway: parse::address(&assigned.gateway).ok(),
        })
    };
    let mut all: Vec<Address> = given
        .addresses
        .iter()
        .map(assigned)
        .collect::<Result<_, Error>>()?;
    all.retain(|assigned| match stack {
        IpStack::Ipv4 => assigned.address.addr().is_ipv4(),
        IpStack::Ipv6 => assigned.address.addr().is_ipv6(),
        IpStack::Dual | IpStack::Unknown => true,
    });
    if all.len() < if stack == IpStack::Dual { 2 } else { 1 } {
        let vswitch = given
            .addresses
            .first()
            .map_or("", |assigned| &assigned.vswitch);
        return Err(Error::Config(format!(
            "ip_stack is \"{stack}\", but vSwitch {vswitch} lacks a CIDR of a required IP family; add one with `berthctl vswitch set \
             {vswitch}` and --cidr or --ipv6-cidr (on Kubernetes: in the Helm value subnets or the VSwitch object)"
        )));
    }
    Ok(all)
}

fn mode(options: &LinkOptions, given: &AllocateResponse) -> Result<Mode, Error> {
    let carrier = given
        .addresses
        .first()
        .and_then(|assigned| assigned.carrier.as_ref());
    let assigned = carrier.map_or(LinkMode::Routed, Carrier::mode);
    if carrier.is_none() && given.fencing() == Fencing::Cloud {
        return Err(Error::Config("the pod's address is in a VPC, but the servers returned no ENI for it; register the node with --pool".into()));
    }
    // The configured mode need not match the pod's mode exactly. Pods in the modes shared, ipvlan
    // and trunk can run on the same node, because a PodNetworking rule chooses between shared and
    // trunk for each pod.
    let fits = match options.mode() {
        _ if options.mode.is_empty() => true,
        LinkMode::Shared | LinkMode::Trunk => {
            matches!(
                assigned,
                LinkMode::Shared | LinkMode::Ipvlan | LinkMode::Trunk
            )
        }
        LinkMode::Ipvlan => matches!(assigned, LinkMode::Ipvlan | LinkMode::Trunk),
        LinkMode::Overlay => carrier.is_none(),
        configured => configured == assigned,
    };
    if !fits {
        let pool = if carrier.is_some() {
            "the node's pool"
        } else {
            "a node without a pool"
        };
        return Err(Error::Config(format!(
            "the CNI configuration sets mode {:?}, but {pool} uses \"{assigned}\"; remove mode from the configuration, or check the node's pool \
             with `berthctl node show NODE`",
            options.mode
        )));
    }
    let Some(carrier) = carrier else {
        return Ok(if options.mode() == LinkMode::Overlay {
            Mode::Overlay
        } else {
            Mode::Routed
        });
    };
    if options.masquerade {
        return Err(Error::Config("ipMasq is not supported for pods on ENIs; remove it from the CNI configuration (Helm value \
            network.masquerade=false), and give the pods' vSwitch an SNAT entry in the VPC".into()));
    }
    on_eni(carrier, given.vlan_id).ok_or_else(|| {
        Error::Config(format!(
            "berth-agent does not support the ENI that the servers assigned (mode {:?}, MAC {:?}, trunk MAC {:?}, VLAN {}); check it \
             with `berthctl eni list`, or upgrade the agent",
            carrier.mode, carrier.mac, carrier.trunk_mac, given.vlan_id
        ))
    })
}

fn on_eni(carrier: &Carrier, vlan_id: u32) -> Option<Mode> {
    let mac = Mac::parse(&carrier.mac)?;
    match carrier.mode() {
        LinkMode::Shared => Some(Mode::Shared(mac)),
        LinkMode::Ipvlan => Some(Mode::Ipvlan(mac)),
        LinkMode::Exclusive => Some(Mode::Exclusive(mac)),
        // Refuse VLAN 0, because that would put the pod on the trunk ENI itself, with the trunk's
        // security groups.
        LinkMode::Trunk if vlan_id != 0 => Some(Mode::Trunk {
            trunk: Mac::parse(&carrier.trunk_mac)?,
            member: mac,
            vlan: vlan_id.try_into().ok()?,
        }),
        _ => None,
    }
}

/// Describes the created interface for the CNI plugin's result.
pub fn to_pod_link(attachment: &Attachment) -> PodLink {
    let request = &attachment.request;
    let (node_link, node_mac) = request
        .node_link()
        .map(|(name, mac)| (name, mac.to_string()))
        .unwrap_or_default();
    let address = |assigned: &Address| AssignedAddress {
        address: assigned.address.addr().to_string(),
        prefix_length: assigned.address.max_prefix_len().into(),
        gateway: request.next_hop(assigned).to_string(),
        ..AssignedAddress::default()
    };
    let routes = request.routes.iter().filter(|route| !route.via_node);
    PodLink {
        mac: request.mac().to_string(),
        mtu: attachment.mtu,
        node_link,
        node_mac,
        addresses: request.addresses.iter().map(address).collect(),
        routes: routes
            .map(|route| PodRoute {
                destination: route.to.to_string(),
                metric: route.metric,
            })
            .collect(),
    }
}
