//! The real firewalld and ufw on a node. Each remedy is taken from `berthctl check`, compared with the manual, and run.

use std::net::{IpAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use berth_cni_tests::admin::until;
use berth_cni_tests::berthctl::findings;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::Underlay;
use berth_cni_tests::paths::packets::{PORT, connect};
use berth_cni_tests::paths::{World, addresses};
use berth_cni_tests::virtual_machine::with_vxlan;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::{run, try_run};
use tempfile::TempDir;

use crate::faults::is_reported;
use crate::overlay::two_pods;

const MANUAL: &str = include_str!("../../../../deploy/docs/network/data-paths.md");
const BUS: &str = r#"<busconfig><listen>unix:path=FOLDER/bus</listen><policy context="default">
    <allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>"#;

/// Two nodes with DataPath V2 and a pod each. The second one gets the firewall.
struct Site {
    world: World,
    near: Running,
    far: Running,
    folder: TempDir,
    /// The shell runs this before each command, so that the firewall's files are the test's own.
    prelude: String,
    daemons: Vec<Child>,
}

impl Site {
    fn new() -> Self {
        let mut world = World::overlay(2, Underlay::Ipv4, &[]);
        world.switch_data_path("v2");
        let [near, far] = two_pods(&world);
        Self {
            world,
            near,
            far,
            folder: tempfile::tempdir().expect("a folder"),
            prelude: "true".into(),
            daemons: Vec::new(),
        }
    }

    fn arguments(&self, line: &str) -> [String; 4] {
        let script = format!(
            "cd {}; {}; {line}",
            self.folder.path().display(),
            self.prelude
        );
        ["--mount", "sh", "-c", &script].map(str::to_owned)
    }

    fn shell(&self, line: &str) {
        let arguments = self.arguments(line);
        self.world.nodes[1]
            .namespace
            .inside(|| run("unshare", &arguments.each_ref().map(String::as_str)));
    }

    fn succeeds(&self, line: &str) -> bool {
        let arguments = self.arguments(line);
        let try_it = || try_run("unshare", &arguments.each_ref().map(String::as_str));
        self.world.nodes[1]
            .namespace
            .inside(try_it)
            .status
            .success()
    }

    fn start(&mut self, line: &str) {
        let mut command = Command::new("unshare");
        command
            .args(self.arguments(&format!("exec {line}")))
            .stdout(Stdio::null());
        let daemon = self.world.nodes[1].namespace.inside(|| command.spawn());
        self.daemons.push(daemon.expect("it starts"));
    }

    /// Calls until the drop is reported with these words, and returns the remedy.
    fn remedy(&self, call: &Call, words: &str) -> String {
        let mut found = None;
        until(&format!("{words:?} is reported"), || {
            assert!(!call.passes(), "the control");
            let all = self
                .world
                .outside
                .inside(|| findings(&self.world.cluster.endpoints()));
            found = all.into_iter().find(|line| line.contains(words));
            found.is_some()
        });
        let message = found.expect("it was waited for");
        let (_, rest) = message.split_once("Run: ").expect("a remedy");
        let (remedy, _) = rest.split_once(". If ").expect("its end");
        if call.address.is_ipv4() {
            let in_manual = remedy.replace("10.88.0.0/22", "$PODS").replace('\'', "\"");
            for command in in_manual.split("; ") {
                assert!(MANUAL.contains(command), "the manual lacks {command}");
            }
        }
        remedy.to_owned()
    }

    fn repair(&self, call: &Call, words: &str) {
        self.shell(&self.remedy(call, words));
        until("the remedy works", || call.passes());
    }

    /// All paths work, nothing is reported, and the firewall costs no speed.
    fn assert_is_open(&self) {
        let Self {
            world, near, far, ..
        } = self;
        for (from, to) in [
            (&**near, &**far),
            (far, near),
            (&world.nodes[0].namespace, far),
            (far, &world.outside),
        ] {
            let call = Call::new(from, to, 0);
            until("every path works", || call.passes());
        }
        until("no firewall is named", || {
            !is_reported(world, &["Firewall"])
        });
        until("the pods are fast", || {
            world.nodes[1].carries_fast(&connect(near, far, (far.addresses[0], PORT)))
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            drop(daemon.kill().and_then(|()| daemon.wait()));
        }
    }
}

struct Call<'a> {
    from: &'a Namespace,
    address: IpAddr,
    listener: TcpListener,
}

impl<'a> Call<'a> {
    fn new(from: &'a Namespace, to: &Namespace, family: usize) -> Self {
        Self {
            from,
            address: addresses(to)[family],
            listener: to.inside(|| TcpListener::bind("[::]:0")).expect("a port"),
        }
    }

    fn passes(&self) -> bool {
        let at = (
            self.address,
            self.listener.local_addr().expect("bound").port(),
        );
        self.from
            .inside(|| TcpStream::connect_timeout(&at.into(), Duration::from_secs(1)))
            .is_ok()
    }
}

/// The folder into which firewalld's package was installed or unpacked.
fn firewalld_root() -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let program =
        env::split_paths(&path).find_map(|folder| fs::canonicalize(folder.join("firewalld")).ok());
    let program = program.expect("firewalld is not on the PATH; .ci/install unpacks it");
    program
        .ancestors()
        .nth(3)
        .unwrap_or(Path::new("/"))
        .to_owned()
}

/// Promise: firewalld is named when it drops a pod's call to the node, and when it admits the pods but not the nodes' calls to them. The
/// printed commands open every path, in both families.
#[test]
fn firewalld() {
    with_vxlan(|| {
        let mut site = Site::new();
        let folder = site.folder.path().display().to_string();
        let root = firewalld_root().display().to_string();
        fs::write(
            site.folder.path().join("bus.conf"),
            BUS.replace("FOLDER", &folder),
        )
        .expect("written");
        site.prelude = format!("export DBUS_SYSTEM_BUS_ADDRESS=unix:path={folder}/bus");
        site.start("dbus-daemon --nofork --nopidfile --nosyslog --config-file bus.conf");
        until("the bus runs", || site.folder.path().join("bus").exists());
        site.shell(&format!("cp -r {root}/etc/firewalld config"));
        site.start(&format!(
            "firewalld --nofork --nopid --default-config {root}/usr/lib/firewalld --system-config {folder}/config --log-file {folder}/log"
        ));
        until("firewalld runs", || site.succeeds("firewall-cmd --state"));
        site.shell("firewall-cmd --permanent --add-port=4789/udp; firewall-cmd --reload");

        let nodes = &site.world.nodes;
        let to_node = Call::new(&site.near, &nodes[1].namespace, 0);
        let remedy = site.remedy(&to_node, "drops incoming connections");
        let (first_command, _) = remedy.split_once(';').expect("several commands");
        site.shell(&format!("{first_command}; firewall-cmd --reload"));
        until("the pod reaches the node", || to_node.passes());
        for family in [0, 1] {
            let webhook = Call::new(&nodes[0].namespace, &site.far, family);
            site.repair(&webhook, &format!("to {} (TCP", webhook.address));
        }
        site.assert_is_open();
    });
}

/// Promise: ufw is named when it drops a pod's call to the node, and when it rejects routed packets. The printed commands open every path.
#[test]
fn ufw() {
    with_vxlan(|| {
        let mut site = Site::new();
        run(
            "cp",
            &[
                "-r",
                "/etc/ufw",
                &site.folder.path().join("rules").to_string_lossy(),
            ],
        );
        fs::copy("/etc/default/ufw", site.folder.path().join("defaults"))
            .expect("ufw is installed");
        site.prelude =
            "mount --bind rules /etc/ufw && mount --bind defaults /etc/default/ufw || exit".into();
        site.shell("ufw logging off && ufw allow 4789/udp && ufw --force enable");

        let nodes = &site.world.nodes;
        site.repair(
            &Call::new(&site.near, &nodes[1].namespace, 0),
            "drops incoming connections",
        );
        site.assert_is_open();
        site.shell("ufw default reject routed");
        site.repair(
            &Call::new(&nodes[0].namespace, &site.far, 0),
            "drops forwarded packets",
        );
        site.assert_is_open();
    });
}

/// Promise: a firewall that passes only the packets from pods is named for the answers that it drops. Rules for one port or one pod are not,
/// although they drop calls too.
#[test]
fn only_a_general_refusal_is_reported() {
    with_vxlan(|| {
        let site = Site::new();
        let Site {
            world, near, far, ..
        } = &site;
        let to_outside = Call::new(far, &world.outside, 0);
        let forbidden = Call::new(near, far, 0);
        let port = forbidden.listener.local_addr().expect("bound").port();
        world.nodes[1].nft(&format!(
            "table inet filter {{ chain forward {{ type filter hook forward priority 0; policy drop; \
             tcp dport {port} drop; ip saddr 10.88.0.0/22 accept; }}; }}"
        ));
        until("the forbidden call is recorded", || {
            assert!(!forbidden.passes());
            let tables = world.nodes[1].nft("list ruleset");
            tables.contains("berth-firewall") && tables.contains(&format!("tcp . {port}"))
        });
        // Calls are judged before answers, so a report of the forbidden one would hide this.
        site.repair(&to_outside, "for example the answer to");
        until("no firewall is named", || {
            !is_reported(world, &["Firewall"])
        });
    });
}
