//! The alert rules and the dashboard, on series recorded from three servers while one trouble after another happens.

use crate::clock::Clock;
use crate::world::*;
use berth_client::{Client, Options, TlsFiles};
use berth_proto::v1;
use berth_testkit::certificates::Authority;
use berth_testkit::polling::wait_for;
use berth_testkit::process::Member;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/monitoring");
/// promtool sees each scrape for so long.
const MINUTES: usize = 15;
const DAY: f64 = 86_400.0;
const TIME: &str = "berth_time_seconds";

type Scrape = BTreeMap<String, f64>;

struct Recording {
    targets: Vec<String>,
    /// With the alerts that begin there.
    scrapes: Vec<(Scrape, &'static [&'static str])>,
}

impl Recording {
    fn scrape(&self) -> Scrape {
        let mut all = Scrape::new();
        for target in self
            .targets
            .iter()
            .filter(|target| TcpStream::connect(target).is_ok())
        {
            for line in get(target, "/metrics")
                .1
                .lines()
                .filter(|line| !line.starts_with('#'))
            {
                let (series, value) = line.rsplit_once(' ').expect("a sample");
                let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
                // promtool's clock begins at zero.
                let zero = if name == TIME {
                    now_ms() as f64 / 1e3
                } else {
                    0.0
                };
                all.insert(
                    format!("{name}{{job=\"berth\",instance=\"{target}\",{labels}"),
                    value.parse::<f64>().expect("a number") - zero,
                );
            }
        }
        all
    }

    /// Records the first scrape in which the servers have noticed, by the sum of some series.
    fn record(
        &mut self,
        alerts: &'static [&'static str],
        series: &str,
        noticed: impl Fn(f64) -> bool,
    ) {
        let mut scrape = Scrape::new();
        wait_for(series, || {
            scrape = self.scrape();
            let sum = |part: &str| {
                scrape
                    .iter()
                    .filter(|(name, _)| name.contains(part))
                    .map(|(_, value)| value)
                    .sum::<f64>()
            };
            noticed(sum(series)) && (alerts == ["NoLeader"] || is_settled(&scrape))
        });
        self.scrapes.push((scrape, alerts));
    }

    /// No agent runs here, so their series are written into copies of the last scrape: healthy, then with one trouble after another.
    fn add_failing_agent(&mut self) {
        let (mut scrape, _) = self.scrapes.last().expect("a scrape").clone();
        for (metric, worker, value, alerts) in [
            ("policy_errors", 1, 0.0, &[][..]),
            ("policy_errors", 1, 1.0, &["PolicyRulesFailing"]),
            ("bpf_map_errors_total", 1, 0.0, &[]),
            ("bpf_map_errors_total", 1, 3.0, &["BpfMapFull"]),
            ("resource_age_seconds", 1, 3.0, &[]),
            ("resource_age_seconds", 1, 90.0, &["NodeStateStale"]),
            ("bgp_session_up", 1, 1.0, &[]),
            ("bgp_session_up", 1, 0.0, &["BgpSessionDown"]),
            ("session_is_open", 1, 1.0, &[]),
            ("session_is_open", 2, 1.0, &[]),
            ("session_is_open", 1, 0.0, &["AgentDisconnected"]),
            ("session_is_open", 2, 0.0, &["AllAgentsDisconnected"]),
            ("task_failing", 1, 0.0, &[]),
            ("task_failing", 1, 1.0, &["TaskFailing"]),
            // An agent without TLS has no certificate to expire.
            ("certificate_left_seconds", 2, 0.0, &[]),
            ("certificate_left_seconds", 1, 6.0 * DAY, &[]),
            (
                "certificate_left_seconds",
                1,
                4.0 * DAY,
                &["NodeCertificateExpiring"],
            ),
            // A cluster with v1 has no fallback.
            ("datapath_v2", 1, 0.0, &[]),
            // Nor has a node that pauses for a tunnel.
            ("datapath_v2_paused", 1, 1.0, &[]),
            ("datapath_v2", 2, 1.0, &[]),
            ("datapath_v2_paused", 1, 0.0, &["DataPathFallback"]),
        ] {
            let series =
                format!(r#"berth_agent_{metric}{{job="agents",instance="worker-{worker}"}}"#);
            scrape.insert(series, value);
            self.scrapes.push((scrape.clone(), alerts));
        }
    }

    /// These need pods, so their series are written into copies of the healthy first scrape. The server's tests see it export the gauge.
    fn add_findings(&mut self) {
        let (mut scrape, _) = self.scrapes.first().expect("a scrape").clone();
        for (reason, alerts) in [
            ("AddressesWithheld", &[][..]),
            ("DuplicateAddress", &["AddressConflict"]),
            ("RulesNotInstalled", &["PolicyNotEnforced"]),
            ("NotCompared", &["AuditIncomplete"]),
            ("BgpSessionDown", &["BgpSessionDown"]),
            ("BgpPeerMissing", &["AddressNotAnnounced"]),
        ] {
            scrape.insert(
                format!(r#"berth_findings{{job="berth",instance="berth-1",reason="{reason}"}}"#),
                1.0,
            );
            self.scrapes.push((scrape.clone(), alerts));
        }
        // Quiet while the finding is acknowledged, and firing once that has ended.
        for (reason, alerts) in [
            ("DuplicateAddress", &["AddressConflict"]),
            ("NotCompared", &["AuditIncomplete"]),
            ("Relabelled", &["CheckFails"]),
            ("AuthorityExpiring", &["AuthorityExpiring"]),
        ] {
            let series = format!(
                r#"berth_open_findings{{job="berth",reason="{reason}",severity="error",alert="Berth{}"}}"#,
                alerts[0]
            );
            scrape.insert(series.clone(), 0.0);
            self.scrapes.push((scrape.clone(), &[]));
            scrape.insert(series, 1.0);
            self.scrapes.push((scrape.clone(), alerts));
        }
    }

    /// No operator runs here, and no ledger is broken. A standby operator and a cluster of one server are healthy.
    fn add_failing_control_plane(&mut self) {
        const LEADS: &str = r#"berth_operator_leads{job="operators",instance="a"}"#;
        const TASK: &str = r#"berth_operator_task_failing{job="operators",task="servers"}"#;
        const VIOLATIONS: &str = r#"berth_invariant_violations{job="small",id="A9"}"#;
        const SECOND_MEMBER: &str = r#"berth_raft_member_active{job="small",member="2"}"#;
        let mut scrape = Scrape::from(
            [
                (LEADS, 1.0),
                (r#"berth_operator_leads{job="operators",instance="b"}"#, 0.0),
                (TASK, 0.0),
                (VIOLATIONS, 0.0),
                (r#"berth_build{job="small"}"#, 1.0),
                (r#"berth_raft_member_active{job="small",member="1"}"#, 1.0),
                (
                    r#"berth_raft_member_name{job="small",member="2",server="b"}"#,
                    1.0,
                ),
            ]
            .map(|(series, value)| (series.to_owned(), value)),
        );
        self.scrapes.push((scrape.clone(), &[]));
        for (series, value, alerts) in [
            (LEADS, 0.0, &["NoOperatorLeads"]),
            (VIOLATIONS, 1.0, &["InvariantViolated"]),
            (SECOND_MEMBER, 1.0, &["ServerMissing"]),
            (SECOND_MEMBER, 0.0, &["MemberSilent"]),
            (TASK, 1.0, &["TaskFailing"]),
        ] {
            scrape.insert(series.to_owned(), value);
            self.scrapes.push((scrape.clone(), alerts));
        }
        self.scrapes.push((Scrape::new(), &["NoServer"]));
    }

    /// Growth takes days, so its series are written too; `history.rs` sees a server export them. A full subnet is not running out.
    fn add_growing_subnet(&mut self) {
        let (mut scrape, _) = self.scrapes.last().expect("a scrape").clone();
        let labels = r#"{job="berth",instance="berth-1",vswitch="growing",family="ipv4"}"#;
        for (used, days, alerts) in [(0.4, 8.0, &[][..]), (0.4, 6.0, &["SubnetRunningOut"])] {
            scrape.insert(format!("berth_vswitch_used_ratio{labels}"), used);
            scrape.insert(format!("berth_vswitch_full_in_seconds{labels}"), days * DAY);
            self.scrapes.push((scrape.clone(), alerts));
        }
    }

    fn series(&self) -> Vec<Value> {
        let names: BTreeSet<&String> = self
            .scrapes
            .iter()
            .flat_map(|(scrape, _)| scrape.keys())
            .collect();
        let values = |name: &String| {
            let minute = |minute: usize| match self.scrapes[minute / MINUTES].0.get(name) {
                Some(offset) if name.starts_with(TIME) => {
                    (offset + 60.0 * minute as f64).to_string()
                }
                value => value.map_or("_".into(), f64::to_string),
            };
            (0..MINUTES * self.scrapes.len())
                .map(minute)
                .collect::<Vec<_>>()
                .join(" ")
        };
        names
            .into_iter()
            .map(|name| json!({"series": name, "values": values(name)}))
            .collect()
    }

    /// Each alert fires in its trouble, and was quiet before: that is its negative control.
    fn expectations(&self) -> Vec<Value> {
        let mut all = vec![expect("ALERTS", 0, false)];
        for (stage, (_, alerts)) in self.scrapes.iter().enumerate() {
            for alert in *alerts {
                let firing = format!("ALERTS{{alertname=\"Berth{alert}\",alertstate=\"firing\"}}");
                all.extend([
                    expect(&firing, stage - 1, false),
                    expect(&firing, stage, true),
                ]);
            }
        }
        let named = r#"last_over_time(ALERTS{alertname="BerthMemberSilent",member=~"[0-9]+",server=~".*[a-z].*"}[1d])"#;
        all.push(expect(named, self.scrapes.len() - 1, true));
        let rules = fs::read_to_string(format!("{MONITORING}/alerts.yaml")).expect("the rules");
        assert_eq!(
            rules.matches("- alert:").count(),
            BTreeSet::from_iter(self.scrapes.iter().flat_map(|(_, alerts)| *alerts)).len(),
            "each rule has its trouble"
        );
        let dashboard: Value = serde_json::from_slice(
            &fs::read(format!("{MONITORING}/dashboard.json")).expect("a file"),
        )
        .expect("JSON");
        let targets = dashboard["panels"]
            .as_array()
            .expect("panels")
            .iter()
            .flat_map(|panel| panel["targets"].as_array().expect("targets"));
        let queries = targets.map(|target| {
            target["expr"]
                .as_str()
                .expect("a query")
                .replace("$job", "berth")
                .replace("$__rate_interval", "1h")
        });
        // By the third trouble every panel has something to show.
        all.into_iter()
            .chain(queries.map(|query| expect(&query, 3, true)))
            .collect()
    }
}

/// A leader serves, and every member that runs has its whole log: a passing state must not be held for minutes.
fn is_settled(scrape: &Scrape) -> bool {
    let of = |part: &'static str| {
        scrape
            .iter()
            .filter(move |(name, _)| name.contains(part))
            .map(|(_, value)| *value)
    };
    let (running, commit) = (
        of("is_ready").count(),
        of("commit_index").fold(0.0, f64::max),
    );
    of("is_ready").any(|ready| ready == 1.0)
        && of("scrape_is_stale").all(|stale| stale == 0.0)
        && of("member_active").sum::<f64>() == running as f64
        && of("matched_index")
            .filter(|matched| *matched >= commit)
            .count()
            >= running
}

fn expect(query: &str, stage: usize, has_series: bool) -> Value {
    let samples = Vec::from_iter(has_series.then(|| json!({"labels": "{}", "value": 1})));
    json!({"expr": format!("group({query})"), "eval_time": format!("{}m", MINUTES * (stage + 1) - 1), "exp_samples": samples})
}

/// A disk of a known size under a member, whatever this machine has free.
struct Disk(PathBuf);

impl Disk {
    fn under(member: &mut Member) -> Self {
        member.kill().expect("killed");
        let script = r#"mv "$0" "$0.old" && mkdir "$0" && mount -t tmpfs -o size=8g none "$0" && cp -a "$0.old/." "$0""#;
        printed(Command::new("sh").args(["-c", script]).arg(member.data()));
        member.restart().expect("started");
        Self(member.data().into())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).status());
    }
}

/// `berthctl check` names the trouble too, whatever its exit status says of the cluster.
fn check_warns(world: &World, reason: &str) {
    wait_for(reason, || {
        let output = world.command("check -o json").output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).contains(reason)
    });
}

fn troubles_of_pods(world: &World, recording: &mut Recording) {
    world.ctl("claim create shop/db-0 --vswitch pods");
    world.ctl("quota set shop --addresses 100 --static-addresses 2");
    world.add("shop/db-0");
    recording.record(&[], "is_ready", |_| true);
    world.add_all(
        "worker-1",
        (0..3).map(|number| format!("shop/web-{number}")),
    );
    world.ctl("quota set shop --addresses 100 --static-addresses 1");
    recording.record(&["SubnetNearlyFull", "QuotaNearlyFull"], "is_ready", |_| {
        true
    });
    world.ctl("quota delete shop");
    world.add("shop/web-3");
    recording.record(&["PodsRefused"], "\"exhausted", |sum| {
        sum > 0.0 || world.fails("shop/web-4", "worker-1").is_empty()
    });
    recording.record(&["StaticPodWithoutAddress"], "WaitingForProof", |sum| {
        sum > 0.0 || world.fails("shop/db-0", "worker-2").is_empty()
    });
}

/// As the agent of worker-2. `berthctl check` fails while it reports the problem.
fn trouble_of_the_network(world: &World, recording: &mut Recording, tls: TlsFiles) {
    let options = Options {
        tls: Some(tls),
        ..Options::endpoints(world.cluster.endpoints())
    };
    let agent = Client::new(options).expect("a client");
    let (node, boot_id) = ("worker-2".to_owned(), add("shop/any", "worker-2").boot_id);
    let opening = v1::OpenSessionRequest {
        node: node.clone(),
        boot_id: boot_id.clone(),
        ..Default::default()
    };
    let epoch = world
        .runtime
        .block_on(agent.open_session(opening))
        .expect("a session")
        .epoch;
    let renewal = v1::RenewSessionRequest {
        node,
        boot_id,
        epoch,
        ..Default::default()
    };
    let report = |network_problems| {
        let renewal = v1::RenewSessionRequest {
            network_problems,
            ..renewal.clone()
        };
        world
            .runtime
            .block_on(agent.renew_session(renewal))
            .expect("renewed");
    };
    let check = || {
        let output = world.command("check").output().expect("it runs");
        let is_named = String::from_utf8_lossy(&output.stdout)
            .contains("node worker-2: Firewall: allow UDP 4789");
        (output.status.code(), is_named)
    };
    let (reason, message) = ("Firewall".into(), "allow UDP 4789".into());
    let problems = vec![v1::NetworkProblem {
        reason,
        message,
        peer: String::new(),
    }];
    // Again and again, as an agent does: a new leader has not heard a report, and any leader forgets it in half a minute.
    report(problems.clone());
    recording.record(&["NetworkBroken"], "with_network_problems", |sum| {
        report(problems.clone());
        sum == 1.0
    });
    wait_for("check fails and names the problem", || {
        report(problems.clone());
        check() == (Some(1), true)
    });
    wait_for("check passes once the problem is gone", || {
        report(Vec::new());
        check() == (Some(0), false)
    });
}

fn troubles_of_members(world: &mut World, recording: &mut Recording) {
    let follower = (world.leader() + 1) % 3;
    world.cluster.members()[follower].kill().expect("killed");
    world.ctl("vswitch tag pods missed=yes");
    recording.record(&["MemberSilent", "MemberBehind"], "member_active", |sum| {
        sum == 2.0
    });
    check_warns(world, "MemberSilent");
    let members = world.cluster.members();
    printed(
        Command::new("mount")
            .arg("-oremount,size=1g")
            .arg(members[follower].data()),
    );
    members[follower].restart().expect("started");
    recording.record(&["DiskShort"], "member_active", |sum| sum == 3.0);
    members[1..]
        .iter_mut()
        .for_each(|member| member.kill().expect("killed"));
    recording.record(&["NoLeader"], "is_ready", |sum| sum == 0.0);
}

/// Promise: a healthy cluster raises no alert, each trouble raises its own, and every panel of the dashboard has data.
#[test]
#[ignore = "needs root, Node.js and promtool"]
fn each_trouble_raises_its_alert() {
    let (authority, folder, clock) = (
        Authority::new(),
        tempfile::tempdir().expect("a folder"),
        Clock::ahead(0),
    );
    let issue = |name| authority.issue(name, folder.path());
    let backups = folder.path().join("backups");
    let mut world = World::with(
        3,
        clock
            .setup()
            .flag("--backup-to", &backups.to_string_lossy())
            .flag("--backup-interval-s", "1500")
            .client_tls(&issue("member/one"), &issue("admin/one")),
        "10.0.3.0/29",
    );
    let _disks: Vec<Disk> = world
        .cluster
        .members()
        .iter_mut()
        .map(Disk::under)
        .collect();
    world.cluster.wait_until_ready().expect("ready");
    let targets = world
        .cluster
        .members()
        .iter()
        .map(|one| one.http().into())
        .collect();
    let mut recording = Recording {
        targets,
        scrapes: Vec::new(),
    };
    troubles_of_pods(&world, &mut recording);
    let node = issue("node/worker-2");
    let tls = TlsFiles {
        authority: node.ca,
        identity: Some((node.cert, node.key)),
        server_name: None,
    };
    trouble_of_the_network(&world, &mut recording, tls);
    authority.issue_for(Duration::from_secs(86_400), "member/one", folder.path());
    recording.record(&["CertificateExpiring"], "certificate_left", |sum| {
        sum < 1e6
    });
    check_warns(&world, "CertificateExpiring");
    // In the hour that passes now, a file is in the place of the backups' folder.
    wait_for("the backups' folder is gone", || {
        drop(fs::remove_dir_all(&backups));
        fs::write(&backups, "").is_ok()
    });
    clock.set(1);
    recording.record(&["ClockWrong", "BackupOld"], TIME, |sum| sum > 3_000.0);
    let (operator, file) = (issue("operator/one"), folder.path().join("input"));
    fs::write(
        &file,
        "{\"kind\":\"node\",\"name\":\"worker-1\"}\n{\"kind\":\"synced\"}\n",
    )
    .expect("written");
    let mut report = world.command("facts report --hold");
    report
        .env("BERTH_TLS_CERT", operator.cert)
        .env("BERTH_TLS_KEY", operator.key);
    let _facts = Running::start(report.stdin(fs::File::open(&file).expect("the facts")));
    recording.record(&["AddressesLeaked"], "allocations_leaked", |sum| sum > 0.0);
    check_warns(&world, "AddressLeaked");
    troubles_of_members(&mut world, &mut recording);
    recording.add_failing_agent();
    recording.add_growing_subnet();
    recording.add_findings();
    recording.add_failing_control_plane();
    let test = json!({"interval": "1m", "input_series": recording.series(), "promql_expr_test": recording.expectations()});
    fs::write(
        &file,
        json!({"rule_files": [format!("{MONITORING}/alerts.yaml")], "tests": [test]}).to_string(),
    )
    .expect("written");
    printed(Command::new("promtool").args(["test", "rules"]).arg(file));
}
