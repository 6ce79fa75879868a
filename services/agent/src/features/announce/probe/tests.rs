//! The schedule and the verdicts, against models of routers.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, Ipv4Addr};

use berth_datapath::echo::Hop;
use berth_proto::v1::ProbeResult::{self, NotReached, NotVerified, Reached};

use super::schedule::Outcome::{Answered, Missed, NotSent, Silent};
use super::schedule::{BATCH_MAX, Schedule};
use super::verdict::{Announced, Setup, Target, verdict};

fn next_hop(router: &str) -> Target {
    let router = router.parse().unwrap();
    let hop = Hop {
        router,
        via: router,
        link: "eth0".into(),
        own: [192, 0, 2, 11].into(),
    };
    Target {
        hop,
        is_next_hop: true,
        is_peer: false,
    }
}

fn setup() -> Setup {
    Setup {
        subnet: "10.0.0.0/16".parse().unwrap(),
        announced: Announced::ToPeers,
        is_masqueraded: false,
        targets: vec![next_hop("192.0.2.1")],
    }
}

fn pod(number: u32) -> IpAddr {
    Ipv4Addr::from(0x0a00_0000 + number).into()
}

struct Site {
    schedule: Schedule,
    now_s: u64,
    has_route: bool,
    /// Whether the router handles the next ping of this second.
    admits: Box<dyn FnMut(u64) -> bool>,
}

impl Site {
    fn new(pods: u32, admits: impl FnMut(u64) -> bool + 'static) -> Self {
        let mut schedule = Schedule::default();
        schedule.set_addresses(&(0..pods).map(pod).collect());
        Self {
            schedule,
            now_s: 1,
            has_route: true,
            admits: Box::new(admits),
        }
    }

    fn tick(&mut self) {
        let due = self.schedule.due(self.now_s * 1000);
        assert!(due.len() <= BATCH_MAX);
        let mut sent = Vec::new();
        for address in due {
            let attempt = self.schedule.attempt(address, setup());
            let handled = (0..attempt.copies)
                .filter(|_| (self.admits)(self.now_s))
                .count();
            sent.push((attempt, handled > 0 && self.has_route));
        }
        let lost = if !sent.is_empty() && (self.admits)(self.now_s) {
            Missed
        } else {
            Silent
        };
        let outcomes = sent.into_iter().map(|(attempt, is_answered)| {
            (attempt, vec![if is_answered { Answered } else { lost }])
        });
        self.now_s += 1;
        self.schedule.record(outcomes.collect(), self.now_s * 1000);
    }

    fn count(&self, result: ProbeResult) -> usize {
        self.schedule
            .results()
            .iter()
            .filter(|probe| probe.result() == result)
            .count()
    }

    fn fails_within(&mut self, seconds: u32) -> bool {
        (0..seconds).any(|_| {
            self.tick();
            self.count(NotReached) > 0
        })
    }
}

/// Promise: however many pods a node has, converging routes are no failure, a fault is one within 30 s, and a cure ends it within 5 s.
#[test]
fn faults_and_cures_are_found_soon() {
    for pods in [1, 20, 500] {
        let mut site = Site::new(pods, |_| true);
        site.has_route = false;
        assert!(!site.fails_within(14));
        site.has_route = true;
        assert!(!site.fails_within(71));
        assert_eq!(site.count(Reached), pods as usize);
        site.has_route = false;
        assert!(site.fails_within(30), "{pods}");
        site.has_route = true;
        (0..5).for_each(|_| site.tick());
        assert_eq!(site.count(NotReached), 0, "{pods}");
    }
}

/// Promise: lost and rate-limited pings are no failure. A missing route behind the same router is one (the control).
#[test]
fn loss_is_no_failure() {
    let numbered = |admits: fn(u64) -> bool| {
        let mut count = 0;
        move |_| {
            count += 1;
            admits(count)
        }
    };
    // One a second, in bursts of five.
    let mut used = 0;
    let limited = move |now_s: u64| {
        used = now_s.max(used);
        let has_token = used < now_s + 5;
        used += u64::from(has_token);
        has_token
    };
    for pods in [1, 10] {
        let sites = [
            Site::new(pods, numbered(|count| count.is_multiple_of(2))),
            Site::new(
                pods,
                numbered(|count| {
                    BuildHasherDefault::<DefaultHasher>::new().hash_one(count) % 10 > 2
                }),
            ),
            Site::new(pods, limited),
        ];
        for (at, mut site) in sites.into_iter().enumerate() {
            assert!(!site.fails_within(1_000), "{pods} pods, router {at}");
            assert_eq!(site.count(Reached), pods as usize, "router {at}");
            site.has_route = false;
            assert!(site.fails_within(180), "{pods} pods, router {at}");
        }
    }
}

/// Promise: once a router stops answering all pings, its old answers no longer count, and nothing fails.
#[test]
fn silence_verifies_nothing() {
    let mut site = Site::new(1, |now_s| now_s < 20);
    assert!(!site.fails_within(25));
    assert_eq!(site.count(Reached), 1);
    assert!(!site.fails_within(35));
    assert_eq!(site.count(NotVerified), 1);
}

/// Promise: only a router that the pod needs makes it "not reached".
#[test]
fn routers_are_weighed() {
    let mut two = setup();
    two.targets.push(Target {
        is_next_hop: false,
        is_peer: true,
        ..next_hop("192.0.2.2")
    });
    let masqueraded = Setup {
        is_masqueraded: true,
        ..two.clone()
    };
    let link_local = Setup {
        targets: vec![next_hop("fe80::1")],
        ..setup()
    };
    let on_link = Setup {
        announced: Announced::OnLink(Some("eth0".into())),
        ..link_local.clone()
    };
    let in_table = Setup {
        announced: Announced::InTable(100),
        ..setup()
    };
    for (setup, outcomes, result, words) in [
        (&two, [Answered, Missed], Reached, "import policy"),
        (&two, [Missed, Answered], NotReached, "pass them on"),
        (&two, [Silent, Missed], NotReached, "import policy"),
        (&two, [Silent, Answered], Reached, ""),
        (&two, [NotSent; 2], NotVerified, "firewall"),
        (&masqueraded, [Missed, Answered], Reached, ""),
        (&masqueraded, [Missed; 2], NotReached, "import policy"),
        (&link_local, [Missed; 2], NotVerified, "link-local"),
        (&on_link, [Missed; 2], NotReached, "CIDR"),
        (&in_table, [Missed; 2], NotReached, "table 100"),
    ] {
        let found = verdict(pod(1), setup, &outcomes.map(Some));
        assert_eq!(found.result(), result, "{outcomes:?}");
        assert!(
            found.cause.contains(words) && found.cause.is_empty() == words.is_empty(),
            "{found:?}"
        );
    }
}
