//! Promise: the Helm chart renders, refuses what cannot work, and deploy/berth.yaml is what it renders. Needs `helm`.
//!
//! After a change of the chart: `cargo xtask regenerate`, and commit both.

mod beside;
mod clients;
mod first_install;
mod nodes;
mod observability;
mod privileges;
mod shell;
mod uninstall;

use std::path::{Path, PathBuf};
use std::process::Command;

/// What somebody changes who does without Helm: the subnet and the image.
const PLAIN: [&str; 1] = ["subnets[0].cidr=10.144.0.0/16"];
const LISTS_ENDPOINTS: &str = "[endpointslices]\n    verbs: [list";
const VSWITCHES: &str = "cloud.vSwitches={vsw-a,vsw-b}";

const HEAD: &str = "\
# Berth without Helm, made from the chart beside this file. Say your subnet in subnets.json and your image, then:
#
#   kubectl apply --filename berth.yaml
#
# With this file Berth takes ALL new pods, also from a running network. To run beside one, or for any other setting, use
# `helm template` with the chart. docs/start/kubernetes.md is the manual.
apiVersion: v1
kind: Namespace
metadata:
  name: berth
  labels:
    pod-security.kubernetes.io/enforce: privileged
";

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy")
}

/// What Helm makes of these values, or why it does not.
fn rendered(values: &[&str]) -> Result<String, String> {
    rendered_with(&[], values)
}

fn rendered_with(flags: &[&str], values: &[&str]) -> Result<String, String> {
    rendered_from(&deploy().join("chart"), flags, values)
}

fn rendered_from(chart: &Path, flags: &[&str], values: &[&str]) -> Result<String, String> {
    let mut helm = Command::new("helm");
    helm.args(["template", "berth", "--namespace", "berth"])
        .arg(chart)
        .args(flags);
    for value in values {
        helm.args(["--set", value]);
    }
    let output = helm.output().unwrap_or_else(|error| {
        panic!("this test needs helm (https://helm.sh) on the PATH: {error}")
    });
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

/// Without the chart's file names and empty lines, which say nothing to somebody who has no chart.
fn plain() -> String {
    let rendered = rendered(&PLAIN).expect("it renders");
    let lines = rendered.lines().map(str::trim_end);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("# Source: "));
    lines.fold(HEAD.to_owned(), |text, line| text + line + "\n")
}

/// Promise: who does without Helm gets the same.
#[test]
fn the_plain_manifest_is_the_chart() {
    let (path, made) = (deploy().join("berth.yaml"), plain());
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        std::fs::write(&path, &made).expect("written");
    }
    let there = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        there == made,
        "deploy/berth.yaml is stale: cargo xtask regenerate"
    );
}

/// Promise: the cluster version waits for the agents and ten minutes more, unless the values say otherwise.
#[test]
fn an_upgrade_leaves_time_for_a_rollback() {
    let usual = rendered(&[VSWITCHES]).expect("it renders");
    assert!(usual.contains("HOLD_OFF_S: \"600\"") && usual.contains("FOR_AGENTS: \"true\""));
    let own = "server.config.cluster_version_hold_off_s=0,server.config.cluster_version_waits_for_agents=false";
    let own = rendered(&[VSWITCHES, own]).expect("it renders");
    assert!(own.contains("HOLD_OFF_S: \"0\"") && own.contains("FOR_AGENTS: \"false\""));
}

/// Promise: a slip is refused by its name.
#[test]
fn a_slip_is_refused_by_its_name() {
    let cidr = "subnets[0].cidr=10.244.0.0/16";
    for (values, named) in [
        (vec!["network.mode=routed"], "subnets is empty"),
        (
            vec!["network.mode=secondary", "network.policy=enforce"],
            "network.policy has no effect",
        ),
        (vec!["subnets[0].cidr=10.244.0.0"], "/subnets/0/cidr"),
        (vec![cidr, "subnets[1].cidr=10.89.0.0/16"], "\"pods\""),
        (
            vec!["cloud.vSwitches={10.1.0.0/20}"],
            "not the id of a vSwitch",
        ),
        (
            vec![VSWITCHES, "network.mode=overlay"],
            "contradicts cloud.vSwitches",
        ),
        (
            vec![VSWITCHES, "network.plugin.type=bridge"],
            "remove network.plugin.type",
        ),
        (
            vec![VSWITCHES, "cloud.pools.db.mode=own"],
            "cloud.pools.db.mode",
        ),
        (vec![VSWITCHES, "cloud.pools.db.min_idle=1"], "minIdle"),
        (vec![VSWITCHES, "cloud.endpoints=inside"], "cloud.endpoints"),
        (
            vec![cidr, "cloud.pools.db.mode=trunk"],
            "set cloud.vSwitches",
        ),
        (vec![cidr, "replicas=2"], "/replicas"),
        (
            vec![cidr, "apiServer.host=https://api:6443"],
            "/apiServer/host",
        ),
        (
            vec![cidr, "network.replaceKubeProxy=strict"],
            "set it to auto, on or off",
        ),
        (
            vec![cidr, "network.replaceKubeProxy=on", "network.mode=bridge"],
            "requires berth-cni as the main plugin",
        ),
        (vec![cidr, "network.mode=vxlan"], "/network/mode"),
        (
            vec![cidr, "network.mode=overlay", "network.plugin.type=bridge"],
            "network.plugin.type",
        ),
        (
            vec![cidr, "network.mode=direct", "network.plugin.isGateway=true"],
            "network.plugin.isGateway",
        ),
        (
            vec![cidr, "network.plugin.mode=overlay"],
            "set network.mode",
        ),
        (
            vec![cidr, "network.mode=routed", "network.vxlanPort=8472"],
            "no tunnel",
        ),
        (
            vec![
                cidr,
                "network.masquerade=false",
                "network.plugin.ipMasq=true",
            ],
            "network.plugin.ipMasq",
        ),
        (vec![cidr, "network.policy=true"], "enforce, audit or off"),
        (vec![cidr, "network.dataPath=ebpf"], "v1 or v2"),
        (
            vec![cidr, "network.dataPath=v2", "network.mode=bridge"],
            "main plugin is bridge",
        ),
        (
            vec![cidr, "network.dataPath=v2", "network.plugin.type=ptp"],
            "main plugin is ptp",
        ),
        (
            vec![cidr, "network.cgroup=/sys/fs/cgroup"],
            "below the root",
        ),
        (vec![cidr, "network.cgroup=/a/../.."], "below the root"),
        (vec![cidr, "network.cgroup=/$(HOST)"], "write $(NODE)"),
        (vec![cidr, "serverr.size=1Gi"], "serverr"),
        (vec![cidr, "image.digest=latest"], "/image/digest"),
        (
            vec![cidr, "cloud.credentialsSecret=a"],
            "server.config.cloud",
        ),
        (
            vec![
                cidr,
                "server.config.cloud=alibaba",
                "cloud.oidcProviderArn=acs:ram::1:oidc-provider/a",
            ],
            "set cloud.roleArn",
        ),
        (
            vec![cidr, r"agent.podLabels.app\.kubernetes\.io/name=a"],
            "choose another key",
        ),
    ] {
        let refused = rendered(&values).expect_err("it is refused");
        assert!(refused.contains(named), "{refused}");
    }
}

/// Promise: network.policy reaches the agents and the operator in any letter case, and also when YAML has made `off` false.
#[test]
fn the_policy_mode_is_read_as_people_write_it() {
    for (written, meant) in [("Audit", "audit"), ("off", "off"), ("false", "off")] {
        let rendered = rendered(&[PLAIN[0], &format!("network.policy={written}")]);
        let rendered = rendered.expect("it renders");
        let variable = format!("BERTH_AGENT_NETWORK_POLICY\n              value: \"{meant}\"");
        assert!(rendered.contains(&variable), "{written}");
        assert!(
            rendered.contains(&format!("\"policy\": \"{meant}\"")),
            "{written}"
        );
    }
}

/// Promise: every data path gets the Services, because one may take an announced address. V1 keeps the pins' folder, to clean it up.
#[test]
fn the_data_path_is_read_as_people_write_it() {
    for (written, meant) in [("V2", "v2"), ("2", "v2"), ("v1", "v1"), ("Auto", "auto")] {
        let path = format!("network.dataPath={written}");
        let rendered = rendered(&[PLAIN[0], &path, "network.cgroup=test-$(NODE)/"]);
        let rendered = rendered.expect("it renders");
        for (name, value) in [
            ("DATA_PATH", meant),
            ("BPF_DIR", "/host/sys/fs/bpf/berth"),
            ("CGROUP", "\"/host/cgroup/test-$(BERTH_NODE)\""),
        ] {
            let variable = format!("BERTH_AGENT_{name}\n              value: {value}\n");
            assert!(rendered.contains(&variable), "{written}: {variable}");
        }
        for part in [
            LISTS_ENDPOINTS,
            "BERTH_SERVICES\n              value: \"true\"",
        ] {
            assert!(rendered.contains(part), "{written}: {part}");
        }
        assert!(rendered.contains(&format!("dataPath: {meant}\n")));
        assert!(!rendered.contains("FIND_CGROUP"));
    }
}

/// Promise: the switch is read as people and YAML write it. Values of an older release lack it, which means auto.
#[test]
fn replacing_kube_proxy_is_read_as_people_write_it() {
    for (written, meant) in [
        ("ON", Some("\"on\"")),
        ("true", Some("\"on\"")),
        ("false", Some("\"off\"")),
        ("Auto", None),
        ("null", None),
    ] {
        let value = format!("network.replaceKubeProxy={written}");
        let rendered = rendered(&[PLAIN[0], &value]).expect("it renders");
        let variable = rendered.split_once("REPLACE_KUBE_PROXY\n              value: ");
        let found = variable.and_then(|(_, rest)| rest.lines().next());
        assert_eq!(found, meant, "{written}");
    }
}

/// Promise: default values leave the data path to the cluster's record, so a manifest that is applied over an older one switches nothing.
#[test]
fn default_values_choose_no_data_path() {
    let plain = plain();
    assert!(plain.contains("key: BERTH_AGENT_DATA_PATH, optional: true"));
    assert!(!plain.contains("name: BERTH_AGENT_DATA_PATH"));
    assert!(plain.contains(LISTS_ENDPOINTS) && plain.contains("FIND_CGROUP"));
    assert!(!plain.contains("dataPath:"));
}

/// Promise: under another main plugin `auto` is accepted, and means V1.
#[test]
fn another_main_plugin_gets_v1() {
    for mode in ["network.mode=bridge", "network.mode=secondary"] {
        let rendered = rendered(&[PLAIN[0], mode, "network.dataPath=auto"]).expect("it renders");
        assert!(rendered.contains("IPAM_ONLY\n              value: \"true\""));
        assert!(!rendered.contains(LISTS_ENDPOINTS));
    }
}

/// Promise: secondary networks need no subnet in the values, and both the agent and the node's installer learn of the mode.
#[test]
fn secondary_networks_need_no_subnet() {
    let rendered = rendered(&["network.mode=secondary"]).expect("it renders");
    let variable = "BERTH_AGENT_SECONDARY_ONLY\n              value: \"true\"";
    assert_eq!(rendered.matches(variable).count(), 2);
}

/// Promise: the chart's default image is the one that `cargo xtask dist` makes of this source.
#[test]
fn the_chart_has_the_programs_version() {
    let image = concat!("\"localhost/berth:", env!("CARGO_PKG_VERSION"), "\"");
    assert!(
        plain().contains(image),
        "set version and appVersion in Chart.yaml"
    );
}

/// Promise: `helm template | kubectl apply` does not run the Job that is meant for `helm uninstall`.
#[test]
fn a_template_has_no_hook() {
    let rendered = rendered(&PLAIN).expect("it renders");
    assert!(!rendered.contains("helm.sh/hook"));
}

/// Promise: Argo CD, which passes the cluster's kinds, gets the hooks, and may delete each of them afterwards.
#[test]
fn argo_cd_gets_the_hooks() {
    let rendered = rendered_with(&["--api-versions=batch/v1/Job"], &PLAIN).expect("it renders");
    assert!(rendered.contains("remove-finalizers") && rendered.contains("--stage=finish"));
    assert!(!rendered.contains("last-pod"));
    let count = |text| rendered.matches(text).count();
    assert_eq!(count("wait, uninstall"), 2, "both wait while Berth runs");
    assert_eq!(count("hook: post-delete"), count(",hook-succeeded"));
}

/// Promise: every option that turns something on renders.
#[test]
fn all_options_render() {
    let rendered = rendered(&[
        "subnets[0].cidr=10.244.0.0/16",
        "subnets[0].exclude={10.244.0.9-20}",
        "replicas=1",
        "tolerations[0].key=dedicated",
        "server.config.history_days=90",
        "server.storageClass=local-ssd",
        "network.plugin.type=macvlan",
        "network.plugin.master=eth1",
        "network.chained[0].type=portmap",
        "metrics.enabled=true",
        "metrics.serviceMonitor.enabled=true",
    ]);
    let rendered = rendered.expect("it renders");
    for part in [
        "BERTH_HISTORY_DAYS: \"90\"",
        "storageClassName: local-ssd",
        "\"type\": \"portmap\"",
        "kind: ServiceMonitor",
        "{\"key\":\"dedicated\"}",
    ] {
        assert!(rendered.contains(part), "{part}");
    }
    assert!(!rendered.contains("kind: StorageClass"));
}

/// Promise: every form of storage has backups by default. A bucket, a volume claim or a storage
/// class replaces the backup folder on the nodes. Values that would have no effect are refused.
#[test]
fn backups_go_where_the_values_say() {
    let with = |values: &[&str]| rendered(&[&PLAIN, values].concat());
    let (folder, variable) = ("/var/lib/berth-backups", "BERTH_BACKUP_TO");
    let s3 = ["backup.s3.url=s3://b/berth", "backup.s3.secret=keys"];
    for (values, has, lacks) in [
        (&[][..], folder, "AWS_"),
        (&["backup=null"], folder, "AWS_"),
        (&s3, "key: AWS_SECRET_ACCESS_KEY", folder),
        (&["backup.claim=nfs"], "claimName: \"nfs\"", folder),
        (
            &["backup.enabled=false"],
            "BERTH_BACKUP_IN_DATA_DIR",
            variable,
        ),
        (&["server.storageClass=ssd"], variable, folder),
        (&["server.storageClass=ssd"], "subPath: backups", folder),
        (
            &["server.storageClass=ssd", "backup.claim=nfs"],
            "claimName: \"nfs\"",
            "subPath: backups",
        ),
    ] {
        let rendered = with(values).expect("it renders");
        assert!(
            rendered.contains(has) && !rendered.contains(lacks),
            "{values:?}"
        );
    }
    for (values, named) in [
        (&s3[..1], "backup.s3.secret"),
        (&s3[1..], "backup.s3.url"),
        (&[s3[0], s3[1], "backup.claim=nfs"], "cannot both be set"),
        (&["server.config.backup_keep=3"], "under backup"),
    ] {
        let refused = with(values).expect_err("it is refused");
        assert!(refused.contains(named), "{refused}");
    }
}

/// Promise: autoscalers are told to leave the only server alone, and a drain is still allowed. Control: one of three may go.
#[test]
fn the_only_server_is_kept_from_autoscalers() {
    let [one, three] =
        ["replicas=1", "replicas=3"].map(|value| rendered(&[PLAIN[0], value]).expect("it renders"));
    for key in [
        "karpenter.sh/do-not-disrupt",
        "cluster-autoscaler.kubernetes.io/safe-to-evict",
    ] {
        assert!(one.contains(key) && !three.contains(key), "{key}");
    }
    assert!(one.contains("spec:\n  maxUnavailable: 1\n"));
}

/// Promise: vSwitches' ids give the same install however they are typed, and only they switch on the default pool and the VPC's endpoints.
#[test]
fn vswitches_are_enough() {
    let clean = rendered(&[VSWITCHES, "cloud.pools.db.mode=Exclusive"]).expect("it renders");
    let typed = rendered(&[
        r"cloud.vSwitches=VSW-A\, vsw-b vsw-a",
        "cloud.pools.db.mode=exclusive ",
    ]);
    assert_eq!(typed.expect("it renders"), clean);
    let released = rendered(&[PLAIN[0], "server.config.cloud=alibaba"]).expect("it renders");
    for setting in [
        "BERTH_DEFAULT_POOL",
        "VPC_ENDPOINT_ENABLED",
        "\"portMappings\": true",
        "\"cloudID\": \"vsw-b\"",
    ] {
        assert!(
            clean.contains(setting) && !released.contains(setting),
            "{setting}"
        );
    }
}

/// Promise: the servers get the API's rates, and a misspelt action is refused before it can stop them.
#[test]
fn the_rates_reach_the_servers() {
    let rates = "cloud.rates.percent=50,cloud.rates.TagResources=900";
    let typed = rendered(&[VSWITCHES, rates]).expect("it renders");
    assert!(typed.contains("BERTH_CLOUD_RATES: \"TagResources=900,percent=50\""));
    assert!(rendered(&[VSWITCHES, "cloud.rates.Tag=900"]).is_err());
}

/// Promise: the servers get the resource group's id however it is typed, and a group's name is refused.
#[test]
fn the_resource_group_reaches_the_servers() {
    let typed = rendered(&[VSWITCHES, "cloud.resourceGroupID= RG-Shop"]).expect("it renders");
    assert!(typed.contains("ALIBABA_CLOUD_RESOURCE_GROUP_ID, value: \"rg-shop\""));
    assert!(rendered(&[VSWITCHES, "cloud.resourceGroupID=shop"]).is_err());
}

/// Promise: a subnet's settings for the outside restart no agent, and are refused where they would do nothing. Control: a route table restarts them.
#[test]
fn announcing_restarts_no_agent() {
    let flags = ["--show-only=templates/agent.yaml"];
    let agents = |values| rendered_with(&flags, &[PLAIN[0], values]);
    let before = agents("replicas=3").expect("it renders");
    let announced = agents("subnets[0].announce=BGP,subnets[0].masquerade=true");
    assert_eq!(announced.expect("it renders"), before);
    let exported = agents("network.bgp.routeTable=200");
    assert_ne!(exported.expect("it renders"), before);
    let unprobed = agents("network.probeAnnounced=false");
    assert_ne!(unprobed.expect("it renders"), before);
    for (values, named) in [
        ("subnets[0].announce=arp", "none, link or bgp"),
        ("subnets[0].interface=eth1", "announce=link"),
        ("subnets[0].announce=link,network.mode=bridge", "no effect"),
        ("network.bgp.routeTable=254", "an unused one"),
    ] {
        let refused = agents(values).expect_err("it is refused");
        assert!(refused.contains(named), "{refused}");
    }
}
