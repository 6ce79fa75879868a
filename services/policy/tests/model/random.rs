//! Valid objects from a few names each, so that selectors, blocks and ports often meet.

use std::net::IpAddr;
use std::sync::Arc;

use berth_policy::{Labels, Pod};
use berth_proto::v1::*;
use berth_testkit_core::random::Random;

pub const NAMESPACES: [&str; 3] = ["shop", "bank", "tools"];
pub const NODES: [&str; 3] = ["n1", "n2", "n3"];
pub const PROTOCOLS: [IpProtocol; 4] = [
    IpProtocol::Tcp,
    IpProtocol::Tcp,
    IpProtocol::Udp,
    IpProtocol::Sctp,
];
pub const PORTS: [u16; 5] = [53, 80, 81, 83, 65_535];
const NAMES: [&str; 3] = ["a", "b", "c"];
const KEYS: [&str; 2] = ["app", "tier"];
const VALUES: [&str; 3] = ["x", "y", ""];
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
const IPV4: [&str; 6] = [
    "0.0.0.0/0",
    "10.0.0.0/29",
    "10.0.0.5/30",
    "10.0.0.2/31",
    "10.0.0.1/32",
    "128.0.0.0/1",
];
const IPV6: [&str; 4] = ["::/0", "fd00::/126", "fd00::2/127", "fd00::1/128"];

pub struct Generator(pub Random);

impl Generator {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }

    pub fn of<T: Clone>(&mut self, all: &[T]) -> T {
        self.0.pick(all).clone()
    }

    fn up_to<T>(&mut self, most: usize, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(most + 1)).map(|_| make(self)).collect()
    }

    pub fn key(&mut self) -> (String, String) {
        (self.of(&NAMESPACES).into(), self.of(&NAMES).into())
    }

    pub fn uid(&mut self) -> String {
        self.of(&["first", "first", "first", "second"]).into()
    }

    pub fn address(&mut self) -> IpAddr {
        let text = match self.below(14) {
            host @ 0..9 => format!("10.0.0.{host}"),
            host @ 9..13 => format!("fd00::{}", host - 8),
            _ => "255.255.255.255".into(),
        };
        text.parse().expect("an address")
    }

    fn labels(&mut self) -> Labels {
        Labels::from_iter(self.up_to(3, |random| {
            (random.of(&KEYS).into(), random.of(&VALUES).into())
        }))
    }

    pub fn namespace_labels(&mut self, name: &str) -> Labels {
        let mut labels = self.labels();
        labels.insert(NAMESPACE_NAME.into(), name.into());
        labels
    }

    pub fn pod(&mut self) -> Pod {
        let (namespace, name) = self.key();
        Pod {
            namespace,
            name,
            uid: self.uid(),
            node: self.of(&NODES).into(),
            labels: Arc::new(self.labels().into_iter().collect()),
            ports: self.up_to(4, |random| NamedPort {
                name: random.of(&["http", "dns"]).into(),
                protocol: random.of(&PROTOCOLS).into(),
                number: random.of(&PORTS).into(),
            }),
            unconfined: String::new(),
        }
    }

    pub fn policy(&mut self) -> NetworkPolicyFact {
        let (namespace, name) = self.key();
        NetworkPolicyFact {
            namespace,
            name,
            gone: false,
            pods: (self.below(4) > 0).then(|| self.selector(false)),
            ingress: (self.below(3) > 0).then(|| self.rules()),
            egress: (self.below(3) > 0).then(|| self.rules()),
        }
    }

    fn rules(&mut self) -> PolicyRules {
        let rules = self.up_to(3, |random| PolicyRule {
            peers: random.up_to(3, Self::peer),
            ports: random.up_to(3, Self::port),
        });
        PolicyRules { rules }
    }

    fn peer(&mut self) -> PolicyPeer {
        let kind = self.below(5);
        let cidrs: &[&str] = if kind == 0 { &IPV4 } else { &IPV6 };
        PolicyPeer {
            cidr: if kind < 2 {
                self.of(cidrs).into()
            } else {
                String::new()
            },
            except: self.up_to(if kind < 2 { 2 } else { 0 }, |random| {
                random.of(&cidrs[1..]).into()
            }),
            pods: matches!(kind, 2 | 3).then(|| self.selector(false)),
            namespaces: matches!(kind, 3 | 4).then(|| self.selector(true)),
        }
    }

    fn port(&mut self) -> PolicyPort {
        let (number, other) = (u32::from(self.of(&PORTS)), u32::from(self.of(&PORTS)));
        let (number, end, name) = match self.below(7) {
            0 => (0, 0, ""),
            1 | 2 => (number, 0, ""),
            3 => (number.min(other), number.max(other), ""),
            _ => (0, 0, self.of(&["http", "http", "dns", "nobody"])),
        };
        PolicyPort {
            protocol: self.of(&PROTOCOLS).into(),
            number,
            end,
            name: name.into(),
        }
    }

    fn selector(&mut self, of_namespaces: bool) -> PolicySelector {
        let requirements = self.up_to(2, |random| {
            let operator = random.of(&["In", "NotIn", "NotIn", "Exists", "DoesNotExist"]);
            let (key, values) = if of_namespaces && random.below(3) == 0 {
                (NAMESPACE_NAME, NAMESPACES)
            } else {
                (random.of(&KEYS), VALUES)
            };
            let count = if operator.ends_with("In") { 2 } else { 0 };
            PolicyRequirement {
                key: key.into(),
                operator: operator.into(),
                values: (0..count).map(|_| random.of(&values).into()).collect(),
            }
        });
        PolicySelector { requirements }
    }
}
