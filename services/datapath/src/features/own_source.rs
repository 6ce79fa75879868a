//! Preserves a pod's source address on connections to outside hosts, if its vSwitch is configured
//! that way. Also records the connections whose source is translated anyway. This module only
//! builds rules, and does no I/O.

mod translators;
mod watch;

pub use watch::SourceWatch;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::nftables::{Chain, Field, Hook, Key, Rule, Set, SetKind, Step, Table};
use crate::pods::netfilter::{KEEP_SOURCE_PRIORITY as PRIORITY, POD_LINKS};
use crate::pods::plan::is_same_family;
use crate::pods::service_source::KUBE_PROXY_MARK;
use crate::{Announce, DEVICE, Mode, Outside, PodRanges, Request};

/// The priority of the chain that records translated connections. Only conntrack's confirmation
/// hook runs later.
const LAST_PRIORITY: i32 = i32::MAX - 1;
/// The conntrack status bit `IPS_CONFIRMED`. It is set for every packet of a connection except the
/// first.
const CONFIRMED: u32 = 8;
/// The names of the IPv4 and IPv6 sets that record connections that left the node with a translated
/// source address.
const TRANSLATED: [&str; 2] = ["translated4", "translated6"];

/// The local pods whose connections to outside hosts should keep the pod's own source address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnSources {
    scopes: BTreeMap<Scope, BTreeSet<IpAddr>>,
    /// The ranges that contain pod addresses. Connections to them are skipped here, because the
    /// module `service_source` handles them.
    peers: PodRanges,
}

/// The connections from one subnet's pods to a list of destination networks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    subnet: IpNet,
    ground: KeepReason,
    vswitch: String,
    destinations: Vec<IpNet>,
}

/// The reason why connections keep the pod's source address. If several reasons apply, the first
/// one listed is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum KeepReason {
    Announced,
    Exempt,
    /// The vSwitch has no setting other than `masquerade: false`. Some sites use that setting to
    /// leave masquerading to ip-masq-agent. So in this case Berth prevents only kube-proxy's
    /// masquerading, and lets other programs translate the source.
    NotMasqueraded,
}

impl Scope {
    fn all_of(subnet: IpNet, settings: &Outside) -> Vec<Self> {
        let scope = |ground, destinations| Self {
            subnet,
            ground,
            vswitch: settings.vswitch.clone(),
            destinations,
        };
        let anywhere = vec![IpNet::new_assert(subnet.addr(), 0).trunc()];
        let is_masqueraded = settings.masquerades(true);
        if !is_masqueraded && settings.announce != Announce::None {
            return vec![scope(KeepReason::Announced, anywhere)];
        }
        let mut exempt = settings.exempt.clone();
        exempt.retain(|to| is_same_family(to.addr(), subnet.addr()));
        let mut all = Vec::new();
        if !exempt.is_empty() {
            all.push(scope(KeepReason::Exempt, exempt));
        }
        if !is_masqueraded {
            all.push(scope(KeepReason::NotMasqueraded, anywhere));
        }
        all
    }

    fn is_enforced(&self) -> bool {
        self.ground != KeepReason::NotMasqueraded
    }

    /// Returns the nftables matches for these connections, as one list of steps for each
    /// destination network.
    fn matches(&self) -> impl Iterator<Item = Vec<Step>> {
        let is_ipv6 = self.subnet.addr().is_ipv6();
        self.destinations.iter().map(move |to| {
            let from = Field::OriginalSource { is_ipv6 }.is_within(self.subnet);
            let mut steps = vec![Step::family(is_ipv6), from];
            steps.extend((to.prefix_len() > 0).then(|| Step::destination(*to)));
            steps
        })
    }
}

impl OwnSources {
    pub(crate) fn new(
        requests: &[&Request],
        outside: &BTreeMap<IpNet, Outside>,
        peers: &PodRanges,
    ) -> Self {
        let forwarded = requests
            .iter()
            .filter(|request| matches!(request.mode, Mode::Routed | Mode::Overlay));
        let addresses = forwarded.flat_map(|request| &request.addresses);
        let mut sources = Self::default();
        for (subnet, settings) in outside {
            let inside = addresses
                .clone()
                .filter(|own| own.address.trunc() == *subnet);
            let pods = BTreeSet::from_iter(inside.map(|own| own.address.addr()));
            if !pods.is_empty() {
                let scopes = Scope::all_of(*subnet, settings).into_iter();
                sources
                    .scopes
                    .extend(scopes.map(|scope| (scope, pods.clone())));
            }
        }
        if !sources.scopes.is_empty() {
            sources.peers = peers.clone();
            addresses.for_each(|own| sources.peers.add_pod(own.address));
        }
        sources
    }

    /// Returns true if Berth overrides other programs' source NAT for a new connection from `pod`
    /// to `to`.
    pub(crate) fn enforces(&self, pod: IpAddr, to: IpAddr) -> bool {
        self.scope_of(pod, to).is_some_and(Scope::is_enforced)
    }

    /// Returns true if `self` overrides other programs' source NAT for some connections for which
    /// `earlier` had no setting. Such a change may affect pods that are already running.
    pub(crate) fn enforces_more_than(&self, earlier: &Self) -> bool {
        let mut scopes = self.scopes.keys();
        scopes.any(|scope| scope.is_enforced() && !earlier.scopes.contains_key(scope))
    }

    /// Returns the IP families of the pods that keep their source address: `true` for IPv6 and
    /// `false` for IPv4.
    pub(crate) fn families(&self) -> BTreeSet<bool> {
        self.scopes
            .keys()
            .map(|scope| scope.subnet.addr().is_ipv6())
            .collect()
    }

    fn scope_of(&self, pod: IpAddr, to: IpAddr) -> Option<&Scope> {
        let (scope, _) = self.scopes.iter().find(|(scope, pods)| {
            pods.contains(&pod) && scope.destinations.iter().any(|cidr| cidr.contains(&to))
        })?;
        (!self.peers.is_pod(to)).then_some(scope)
    }

    /// Adds the chains and sets that preserve and monitor the pods' source addresses. `table` must
    /// also contain the sets that list the pod ranges. No rule names an individual pod, so only a
    /// subnet's first pod changes the chains.
    pub(crate) fn add_to(&self, table: &mut Table) {
        if self.scopes.is_empty() {
            return;
        }
        table
            .chains
            .extend([self.keep_source_chain(), self.record_chain()]);
        table
            .sets
            .extend(self.families().into_iter().map(|is_ipv6| Set {
                name: TRANSLATED[usize::from(is_ipv6)].into(),
                key: Key::FlowAndLink { is_ipv6 },
                kind: SetKind::Recent,
                elements: Default::default(),
            }));
    }

    /// Builds rules that end the chain for every packet except those from a local pod to an outside
    /// host. Hairpin and NodePort connections must still be masqueraded.
    fn skip_others(&self) -> Vec<Rule> {
        let links = [
            !Field::InputName.is_named(POD_LINKS),
            Field::OutputName.is_named(POD_LINKS),
            Field::OutputName.is_named(DEVICE),
        ];
        let mut rules = Vec::from(links.map(|is| Rule::from([is, Step::Accept])));
        for is_ipv6 in self.families() {
            for to_pod in self.peers.matches(is_ipv6, Field::Destination { is_ipv6 }) {
                rules.push(Rule::from([Step::family(is_ipv6), to_pod, Step::Accept]));
            }
        }
        rules
    }

    /// Builds the NAT chain that preserves the pods' source addresses. It runs at postrouting,
    /// where IPVS has also chosen its backend, so the real destination is known.
    fn keep_source_chain(&self) -> Chain {
        let mut rules = self.skip_others();
        for scope in self.scopes.keys() {
            let is_ipv6 = scope.subnet.addr().is_ipv6();
            for mut steps in scope.matches() {
                steps.push(Step::RemoveMark(KUBE_PROXY_MARK));
                steps.extend(scope.is_enforced().then_some(Step::KeepSource { is_ipv6 }));
                rules.push(steps.into());
            }
        }
        Chain::nat("own_source", Hook::Postrouting, PRIORITY, rules)
    }

    fn record_chain(&self) -> Chain {
        let is_later = Field::ConnectionStatus.has_any(CONFIRMED);
        let mut rules = vec![Rule::from([is_later, Step::Accept])];
        rules.extend(self.skip_others());
        for scope in self.scopes.keys() {
            let is_ipv6 = scope.subnet.addr().is_ipv6();
            let mut is_kept = self
                .peers
                .matches_in(scope.subnet, Field::Source { is_ipv6 });
            is_kept.push(Step::Accept);
            rules.push(is_kept.into());
            let key = [
                Field::OriginalSource { is_ipv6 },
                Field::Destination { is_ipv6 },
                Field::Protocol,
                Field::DestinationPort,
                Field::OutputName,
            ];
            for mut steps in scope.matches() {
                steps.push(Step::Record(
                    key.into(),
                    TRANSLATED[usize::from(is_ipv6)].into(),
                ));
                rules.push(steps.into());
            }
        }
        Chain::filter("translated", Hook::Postrouting, LAST_PRIORITY, rules)
    }
}
