//! Keeps the router's ports as the simulator's ENIs are. Runs inside the router's namespace.

use super::rules::{self, Port, Trunk};
use super::{OUTSIDE, OUTSIDE_IPV4, OUTSIDE_IPV6, run};
use crate::eni::Eni;
use crate::http::{Server, now_ms};
use crate::setup::InboundRule;
use crate::{Setup, Simulator};
use berth_cloud::eni::{EniKind, EniStatus};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fs, io};

const SETTINGS: [(&str, &str); 7] = [
    ("ipv4/conf/all/forwarding", "1"),
    ("ipv6/conf/all/forwarding", "1"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
    ("ipv6/conf/default/accept_dad", "0"),
];

/// The kernel's list of the router's links.
const LINKS: &str = "/proc/thread-self/net/dev";

/// Who made the machines' namespaces and their `eth0`.
#[derive(PartialEq, Eq)]
pub enum Hosts {
    Own,
    /// Somebody else, except for these instances.
    Existing {
        own: Vec<String>,
    },
}

pub struct Router {
    cloud: Server,
    prefix: String,
    hosts: Hosts,
    ports: Vec<Port>,
    rules: Vec<InboundRule>,
}

impl Router {
    pub fn new(cloud: Server, prefix: &str, hosts: Hosts) -> Self {
        Self {
            cloud,
            prefix: prefix.to_owned(),
            hosts,
            ports: Vec::new(),
            rules: Vec::new(),
        }
    }

    pub fn begin(&mut self) -> io::Result<()> {
        SETTINGS
            .iter()
            .try_for_each(|(path, value)| fs::write(format!("/proc/sys/net/{path}"), value))?;
        self.follow()?;
        let configure = |port: &Port| {
            run(
                "ip",
                &["-n", &self.namespace(port), "-batch", "-"],
                &port.configure(),
            )
        };
        self.ports
            .iter()
            .filter(|port| port.is_primary && !port.is_uplink())
            .try_for_each(configure)
    }

    pub fn follow(&mut self) -> io::Result<()> {
        let present = fs::read_to_string(LINKS)?;
        let mut wanted = self.cloud.with(|simulator| wanted(simulator, &self.ports));
        let (inbound, advanced) = self.cloud.with(|simulator| {
            let setup = simulator.setup();
            let rules = setup.inbound_rules.iter().filter(|rule| setup.allows(rule));
            (
                rules.cloned().collect::<Vec<_>>(),
                setup.advanced_groups.clone(),
            )
        });
        if let Hosts::Existing { own } = &self.hosts {
            wanted = wanted
                .into_iter()
                .filter_map(|port| {
                    if own.contains(&port.host) {
                        Some(port)
                    } else {
                        on_existing_host(port, &present)
                    }
                })
                .collect();
        }
        let script = self.changes(&wanted, &present);
        if wanted != self.ports || inbound != self.rules {
            run(
                "nft",
                &["-f", "-"],
                &rules::filter(&wanted, &inbound, &advanced),
            )?;
            self.ports = wanted;
            self.rules = inbound;
        }
        if script.is_empty() {
            Ok(())
        } else {
            run("ip", &["-force", "-batch", "-"], &script)
        }
    }

    /// Removes the ENIs from namespaces that stay.
    pub fn end(&self) -> io::Result<()> {
        if self.hosts == Hosts::Own {
            return Ok(());
        }
        run(
            "ip",
            &["-force", "-batch", "-"],
            &self.changes(&[], &fs::read_to_string(LINKS)?),
        )
    }

    /// `present`: the kernel's list of links.
    fn changes(&self, wanted: &[Port], present: &str) -> String {
        let is_same = |port: &Port, other: &Port| {
            (&port.name, &port.host, &port.trunk) == (&other.name, &other.host, &other.trunk)
        };
        let gone = self.ports.iter().rev().filter(|old| {
            !old.is_uplink()
                && present.contains(&old.name)
                && !wanted.iter().any(|new| is_same(old, new))
        });
        let mut script: String = gone.map(|old| format!("link del {}\n", old.name)).collect();
        for port in wanted.iter().filter(|port| !port.is_uplink()) {
            let plug = |inner| port.plug(&self.namespace(port), inner) + &port.routes(&[]);
            script += &match self.ports.iter().find(|old| is_same(old, port)) {
                None => plug("eth%d"),
                // A veth ends with the pod's namespace. A real ENI comes back to its machine, under such a name.
                Some(_) if !present.contains(&port.name) && port.trunk.is_none() => plug("dev%d"),
                Some(old) => port.routes(&old.addresses),
            };
        }
        script
    }

    fn namespace(&self, port: &Port) -> String {
        format!("{}-{}", self.prefix, port.host)
    }
}

/// None while the machine is off, which removes its uplink.
fn on_existing_host(mut port: Port, present: &str) -> Option<Port> {
    port.host = port.host.strip_prefix("i-")?.to_owned();
    if port.is_primary {
        port.name = port.host.clone();
        port.addresses.clear();
    }
    let mut links = present
        .lines()
        .filter_map(|line| line.trim().split_once(':'));
    links.any(|(name, _)| name == port.host).then_some(port)
}

/// Trunks come before their members.
fn wanted(simulator: &mut Simulator, plugged: &[Port]) -> Vec<Port> {
    let now_ms = now_ms();
    simulator.settle(now_ms);
    let setup = &simulator.world.setup;
    let is_due = |eni: &Eni| {
        now_ms >= eni.due_ms.saturating_add(setup.faults.link_delay_ms)
            || plugged.iter().any(|port| port.mac == eni.mac)
    };
    let attached = simulator
        .enis()
        .filter(|eni| eni.status == EniStatus::InUse && is_due(eni));
    let mut ports: Vec<Port> = attached
        .filter_map(|eni| port(eni, simulator))
        .chain([outside(setup)])
        .collect();
    ports.sort_by_key(|port| (!port.is_primary, port.trunk.is_some()));
    ports
}

fn port(eni: &Eni, simulator: &Simulator) -> Option<Port> {
    let setup = &simulator.world.setup;
    let vswitch = setup
        .vswitches
        .iter()
        .find(|vswitch| vswitch.id == eni.vswitch)?;
    let name = |id: &str| id.replace('-', "").chars().take(15).collect::<String>();
    let (is_primary, mut addresses) = (eni.kind == EniKind::Primary, eni.addresses());
    // The third address from the end.
    let mut gateways = vec![IpAddr::from(Ipv4Addr::from(
        u32::from(vswitch.cidr.broadcast()) - 2,
    ))];
    if let Some(cidr) = vswitch.ipv6_cidr {
        gateways.push(Ipv6Addr::from(u128::from(cidr.broadcast()) - 2).into());
        // A machine's own, far from those that pods get.
        let own = u128::from(cidr.network()) | 0xfe << 56 | u128::from(u32::from(eni.primary));
        addresses.extend(is_primary.then_some(IpAddr::from(Ipv6Addr::from(own))));
    }
    let trunk = match eni.trunk.as_ref().zip(eni.vlan) {
        Some((id, vlan)) => Some(Trunk {
            port: name(id),
            mac: simulator.enis().find(|eni| eni.id == *id)?.mac.clone(),
            vlan,
        }),
        None => None,
    };
    Some(Port {
        name: name(&eni.id),
        host: eni.instance.clone()?,
        mac: eni.mac.clone(),
        is_primary,
        trunk,
        addresses,
        gateways,
        security_groups: eni.security_groups.clone(),
        checks_sources: eni.source_dest_check,
    })
}

fn outside(setup: &Setup) -> Port {
    Port {
        name: OUTSIDE.into(),
        host: OUTSIDE.into(),
        mac: "02:00:00:00:00:09".into(),
        is_primary: true,
        trunk: None,
        addresses: vec![OUTSIDE_IPV4.into(), OUTSIDE_IPV6.into()],
        gateways: vec![
            Ipv4Addr::new(203, 0, 113, 1).into(),
            Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
        ],
        security_groups: setup
            .security_groups
            .iter()
            .take(1)
            .map(|group| group.id.clone())
            .collect(),
        checks_sources: true,
    }
}
