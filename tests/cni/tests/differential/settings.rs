//! What administrators and other programs set on a node, as shell commands.

use crate::sequence::{BATCH, Dice};

/// Those of the witness and the lanes. Not those of masquerading, which are drawn at random.
const PORTS: &str = "{ 8080, 12000-29999 }";
const IPTABLES_PORTS: &str = "8080,12000:29999";
const TCP: u8 = 6;
const UDP: u8 = 17;

/// In the commands, POD and VETH belong to the node's open pod, FAR_POD is the other node's, and PEER is that node.
///
/// What a setting does to open connections, it must also do to the witness, or the test could not wait for the agent.
#[derive(Clone, Debug)]
pub struct Setting {
    pub node: usize,
    pub add: String,
    pub remove: String,
}

/// Each kind once and on a random node: NAT first, because the short run has only some, and the others in a random order. The seeds of a
/// batch share them.
pub fn draw(seed: u64) -> Vec<Setting> {
    let mut dice = Dice::new((seed / BATCH) ^ (1 << 62));
    let mut left = Vec::from(rules(&mut dice));
    left.extend(routes());
    left.extend(traffic_control(&mut dice));
    let first = Setting {
        node: dice.below(2),
        ..closed_port(dice.pick(&["DNAT --to-destination $POD:9", "REDIRECT --to-ports 9"]))
    };
    let count = left.len();
    let take = |_| Setting {
        node: dice.below(2),
        ..left.swap_remove(dice.below(left.len()))
    };
    std::iter::once(first).chain((0..count).map(take)).collect()
}

/// Drops packets whatever their connection's state. In both directions, because a port that NAT draws for a client may be among PORTS.
pub fn stateless_drop() -> Setting {
    let rules = ["dport", "sport"]
        .map(|port| format!("meta l4proto {{ tcp, udp }} th {port} {PORTS} drop"));
    nft("forward", &rules.join("; "))
}

/// Those for new connections leave out UDP: an unanswered flow stays new, and meets them only with its next sample.
fn rules(dice: &mut Dice) -> [Setting; 9] {
    [
        stateless_drop(),
        nft(
            "forward",
            &format!("ct state new tcp dport {PORTS} reject with tcp reset"),
        ),
        nft("forward", "ct direction reply drop"),
        nft("input", "udp dport 4789 drop"),
        iptables(
            "filter",
            &format!(
                "FORWARD -p tcp -m multiport --dports {IPTABLES_PORTS} -m conntrack --ctstate NEW -j REJECT"
            ),
        ),
        iptables(
            "filter",
            &format!("FORWARD {} $POD -j DROP", dice.pick(&["-s", "-d"])),
        ),
        iptables("filter", "OUTPUT -p udp --dport 4789 -j DROP"),
        // Not by destination on the caller's node: there V2 shows a Service's backend, as the manual lists.
        iptables(
            "raw",
            &format!(
                "PREROUTING {} -j DROP",
                dice.pick(&["-s $FAR_POD", "-i vxlan.berth -d $POD"])
            ),
        ),
        iptables(
            "mangle",
            "FORWARD -p tcp --tcp-flags SYN,RST SYN -j TCPMSS --set-mss 1200",
        ),
    ]
}

/// Leads the other node's calls of the pod to a closed port. The rule follows a long chain, which those calls have skipped until then.
fn closed_port(target: &str) -> Setting {
    let rule = iptables(
        "nat",
        &format!(
            "PREROUTING -i vxlan.berth -d $POD -p tcp -m multiport --dports {IPTABLES_PORTS} -m comment --comment reject -j {target}"
        ),
    );
    let long = "(echo '*nat'; echo ':LONG -'; seq -f '-A LONG -d 192.0.2.%g -j RETURN' 40; echo '-A PREROUTING -j LONG'; echo COMMIT) \
                | iptables-restore --noflush";
    let until_table_has = |word| {
        format!(
            "timeout 60 sh -c \"until nft list table inet berth-nat-shortcut | grep -qwF {word}; do sleep 0.02; done\""
        )
    };
    Setting::new(
        [
            long,
            &until_table_has("to_pods4"),
            &rule.add,
            &until_table_has("$POD"),
        ]
        .join("; "),
        format!(
            "{}; iptables -t nat -D PREROUTING -j LONG; iptables -t nat -F LONG; iptables -t nat -X LONG",
            rule.remove
        ),
    )
}

fn routes() -> [Setting; 3] {
    let route = ip("route", "$POD dev $VETH mtu 1300 table 50");
    let rule = ip("rule", "priority 100 to $POD lookup 50");
    [
        Setting::new(
            format!("{}; {}", route.add, rule.add),
            format!("{}; {}", rule.remove, route.remove),
        ),
        ip("route", "blackhole $PEER"),
        ip("rule", "priority 100 to $FAR_POD blackhole"),
    ]
}

fn traffic_control(dice: &mut Dice) -> [Setting; 4] {
    let mut filter = |link: &str, protocol: u8| {
        let place = format!(
            "dev {link} {} priority 200",
            dice.pick(&["ingress", "egress"])
        );
        // The loopback discards frames for other MACs. Not every kernel has the action `drop`.
        let discard = format!(
            "protocol ip u32 match ip protocol {protocol} 0xff action mirred egress redirect dev lo"
        );
        Setting::new(
            format!("tc qdisc replace dev {link} clsact; tc filter add {place} {discard}"),
            format!("tc filter delete {place}"),
        )
    };
    [
        filter("$VETH", TCP),
        filter("vxlan.berth", TCP),
        filter("eth0", UDP),
        short_queue(dice.pick(&["$VETH", "vxlan.berth"])),
    ]
}

/// It drops large packets. A rate would make the results depend on time.
fn short_queue(link: &str) -> Setting {
    Setting::new(
        format!("tc qdisc add dev {link} root tbf rate 100gbit burst 10mb limit 1300"),
        format!("tc qdisc delete dev {link} root"),
    )
}

fn nft(hook: &str, rule: &str) -> Setting {
    Setting::new(
        format!(
            "nft 'table inet admin {{ chain only {{ type filter hook {hook} priority -5; {rule}; }}; }}'"
        ),
        "nft delete table inet admin".into(),
    )
}

fn iptables(table: &str, rule: &str) -> Setting {
    Setting::new(
        format!("iptables -t {table} -I {rule}"),
        format!("iptables -t {table} -D {rule}"),
    )
}

fn ip(object: &str, words: &str) -> Setting {
    Setting::new(
        format!("ip {object} add {words}"),
        format!("ip {object} delete {words}"),
    )
}

impl Setting {
    /// The other rules drop.
    pub fn rejects_new(&self) -> bool {
        self.add.to_lowercase().contains("reject")
    }

    fn new(add: String, remove: String) -> Self {
        Self {
            node: 0,
            add,
            remove,
        }
    }
}
