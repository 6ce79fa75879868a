//! R13: a sandbox goes without a DEL, for ever, and its node lives on. Peers: the address is never free again, or a living pod loses it.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use berth_cni_tests::admin::until_within;
use berth_cni_tests::berthctl::Facts;
use berth_cni_tests::chain::Pod;
use berth_testkit::namespace::{Namespace, apart};

use super::moving::Moving;
use super::site::{Site, Wanted};

/// The agent has to miss the sandbox for so long.
const AGREED_AFTER_S: u64 = 30;
/// Of an ordinary address.
const COOLING: Duration = Duration::from_secs(2);
/// From the agent's start to a free address, beside that rest.
const FREE_WITHIN: Duration = Duration::from_secs(60);

/// Lives in the namespace in which it was made, until its value goes.
struct Inhabitant(Child);

// === impl Inhabitant ===

impl Inhabitant {
    fn new() -> Self {
        let mut sleep = Command::new("sleep");
        let sleep = sleep.arg("infinity").stdout(Stdio::null());
        Self(sleep.stderr(Stdio::null()).spawn().expect("a process"))
    }
}

impl Drop for Inhabitant {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            let _ = self.0.wait();
        }
    }
}

/// Its network namespace has no path any more, and is gone if nobody lives in it.
fn lose(pod: &mut Moving) {
    pod.old.namespace = Namespace::new("nobody");
}

/// Promise: the pod gets its address on another node when its old one has missed the sandbox for thirty seconds; nobody hears two.
/// Negative control: of a sandbox that has lost its path and lives, the same wait proves nothing.
#[test]
fn r13_a_sandbox_that_is_missed_is_gone() {
    apart(|| {
        let site = Site::new(&Wanted {
            fencing: "manual",
            ..Wanted::fenced(2)
        });
        let [mut lost, mut hidden] = ["lost", "hidden"].map(|name| Moving::begin(&site, 0, name));
        let inhabitant = hidden.old.namespace.inside(Inhabitant::new);
        let since = Instant::now();
        lose(&mut hidden);
        lose(&mut lost);
        lost.start_on(&site, 1);
        let waited_s = since.elapsed().as_secs();
        println!("after {waited_s} s");
        assert!(waited_s >= AGREED_AFTER_S, "{waited_s} s are no proof");
        let heard = lost.judge(&site);
        site.assert_refused(1, &hidden.new, "held by sandbox hidden-old");
        hidden.hears_the_old();
        drop(inhabitant);
        heard.unwrap_or_else(|heard| panic!("{heard}"));
    });
}

/// Promise: an ordinary pod's address is free a minute after its rest at the latest if the sandbox went without a DEL and Kubernetes does not know the pod
/// any more, although the node's agent was killed, and another one has to miss the sandbox.
/// Negative control: the same of a sandbox that lives frees nothing.
#[test]
fn r13_a_restarted_agent_misses_ordinary_sandboxes() {
    apart(|| {
        let mut site = Site::new(&Wanted {
            nodes: 1,
            cooling_ms: COOLING.as_millis() as u64,
            ..Wanted::default()
        });
        let [mut lost, lives] = ["lost", "lives"].map(Pod::new);
        site.add(0, &lost).expect("it is free");
        let kept = site.add(0, &lives).expect("so is the next");
        let node = &mut site.nodes[0];
        node.agent.kill();
        lost.namespace = Namespace::new("nobody");
        let since = Instant::now();
        node.host.inside(|| node.agent.restart());
        let _nobody = Facts::report(&site.cluster.endpoints(), &[]);
        until_within(FREE_WITHIN + COOLING, "its address is free", || {
            site.held_by(&lost).is_empty() && !site.admin.cools("zone-a")
        });
        let waited_s = since.elapsed().as_secs();
        println!("free after {waited_s} s");
        assert!(waited_s >= AGREED_AFTER_S, "{waited_s} s are no proof");
        assert_eq!(site.held_by(&lives), [kept], "the control: it lives");
    });
}
