//! Implements `berthctl import pods`, which adopts the addresses that Kubernetes shows for running
//! pods, whichever IP address manager assigned them.

use berth_address::{AddressRange, Subnet, merge, parse};
use clap::Args;
use std::net::IpAddr;

use super::Options;
use super::ledger::Ledger;
use super::plan::{Attachment, BerthState, Plan, subnets_of};
use crate::kubernetes_objects::{self, Interface, Pod};
use crate::report::takeover::{Finding, Kind, Takeover};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl import pods --cidr 10.244.0.0/16 --dry-run
  berthctl import pods --cidr 10.5.0.0/24 --network shop/storage --vswitch storage
  berthctl import pods

Berth cannot stop the old IPAM from assigning addresses. So cordon the nodes, import, switch the network to Berth, import again, and uncordon.
The exit status is 1 if there is a duplicate or a conflict.";

/// The maximum number of import rounds. Each round imports the pods that started during the
/// previous round. If new pods still appear after this many rounds, the old IP address manager is
/// still assigning addresses.
const ROUNDS_MAX: usize = 4;

/// Import the addresses that pods got from any other IPAM, as reported by Kubernetes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Pods {
    /// The subnet; give it twice for dual stack. Its vSwitch is created if needed [default: the
    /// subnets of all vSwitches]
    #[arg(long = "cidr", value_name = "CIDR", value_delimiter = ',', value_parser = subnet)]
    subnets: Vec<Subnet>,
    /// The name of a new vSwitch
    #[arg(
        long,
        value_name = "NAME",
        default_value = "pods",
        requires = "subnets"
    )]
    vswitch: String,
    /// The gateway of a new vSwitch; give it twice for dual stack [default: none]
    #[arg(long = "gateway", value_name = "ADDRESS", requires = "subnets", value_parser = parse::address)]
    gateways: Vec<IpAddr>,
    /// An address, range or CIDR that pods must never get, such as the nodes' tunnel addresses; may
    /// be repeated
    #[arg(long = "exclude", value_name = "RANGE", requires = "subnets")]
    exclusions: Vec<String>,
    /// Only interfaces of this NetworkAttachmentDefinition [default: all interfaces]
    #[arg(long, value_name = "[NAMESPACE/]NAME")]
    network: Option<String>,
    #[command(flatten)]
    pub(super) options: Options,
}

fn subnet(text: &str) -> Result<Subnet, parse::Error> {
    let cidr = parse::network(text)?.trunc();
    Ok(Subnet {
        cidr,
        gateway: None,
    })
}

impl Pods {
    /// Lists the pods and adopts their addresses, and repeats this until a round finds no new ones.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let ledger = Ledger {
            session,
            options: &self.options,
            reason: "berthctl import pods",
        };
        if self.options.dry_run {
            return self.audit(ledger.read_if_reachable().await?);
        }
        let mut round = 0;
        loop {
            round += 1;
            let known = ledger.read().await?;
            let (mut plans, findings) = self.plans(&known)?;
            let mut has_new = false;
            for plan in plans.iter_mut().filter(|plan| !plan.is_impossible) {
                let before = plan.adopted;
                ledger.prepare(plan, &known).await?;
                if !plan.is_impossible {
                    ledger.adopt(plan).await?;
                }
                has_new |= plan.adopted > before;
            }
            if !has_new || round == ROUNDS_MAX {
                return Ok(Box::new(report(plans, findings, has_new)));
            }
        }
    }

    pub(super) fn audit(&self, known: Option<BerthState>) -> Result<Box<dyn Document>, Error> {
        let is_alone = known.is_none();
        let (plans, findings) = self.plans(&known.unwrap_or_default())?;
        Ok(Box::new(Takeover::from_dry_run(plans, findings, is_alone)))
    }

    /// Returns an import plan for each subnet, and the problems that do not belong to any subnet.
    fn plans(&self, known: &BerthState) -> Result<(Vec<Plan>, Vec<Finding>), Error> {
        let mut plans = self.subnets(known)?;
        let mut findings = Vec::new();
        let mut note = |kind, message| {
            findings.push(Finding {
                kind,
                address: None,
                message,
            })
        };
        for pod in kubernetes_objects::pods(&Kubectl::new(None))? {
            match pod.interfaces() {
                Err(why) => note(Kind::Conflict, format!("{why}: delete the pod")),
                Ok(interfaces) if interfaces.is_empty() => {
                    note(
                        Kind::Starting,
                        format!(
                            "pod {} has no address in its status yet: import again once it has one",
                            pod.path()
                        ),
                    );
                }
                Ok(interfaces) => {
                    let meant = interfaces
                        .iter()
                        .filter(|interface| self.is_selected(interface));
                    meant.for_each(|interface| attach(&mut plans, &pod, interface));
                }
            }
        }
        plans.iter_mut().for_each(|plan| plan.check(known));
        Ok((plans, findings))
    }

    fn is_selected(&self, interface: &Interface) -> bool {
        let name = interface.network.rsplit('/').next().unwrap_or_default();
        self.network
            .as_ref()
            .is_none_or(|meant| *meant == interface.network || meant == name)
    }

    fn subnets(&self, known: &BerthState) -> Result<Vec<Plan>, Error> {
        let networks = Vec::from_iter(self.network.clone());
        let plan = |vswitch: &String, subnets| Plan {
            vswitch: vswitch.clone(),
            subnets,
            networks: networks.clone(),
            ..Plan::default()
        };
        if !self.subnets.is_empty() {
            let exclusions = self.exclusions()?;
            return Ok(vec![Plan {
                exclusions,
                ..plan(&self.vswitch, self.with_gateways()?)
            }]);
        }
        if known.vswitches.is_empty() {
            return Err(Error::with_remedy(
                "no vSwitch was found to import into",
                "name the pods' subnet with --cidr",
            ));
        }
        Ok(known
            .vswitches
            .iter()
            .map(|row| plan(&row.name, subnets_of(row)))
            .collect())
    }

    /// Returns the subnets given with `--cidr`, with IPv4 first, and assigns each `--gateway` to
    /// the subnet that contains it.
    fn with_gateways(&self) -> Result<Vec<Subnet>, Error> {
        let mut subnets = self.subnets.clone();
        subnets.sort_by_key(Subnet::family);
        if subnets
            .windows(2)
            .any(|pair| pair[0].family() == pair[1].family())
        {
            return Err(Error::with_remedy(
                "--cidr names two subnets of the same IP family, but a vSwitch has only one per family",
                "import each subnet separately",
            ));
        }
        for gateway in &self.gateways {
            let outside = || {
                Error::with_remedy(
                    format!("gateway {gateway} is outside every --cidr"),
                    "correct --gateway or --cidr",
                )
            };
            let subnet = subnets.iter_mut().find(|subnet| subnet.contains(*gateway));
            subnet.ok_or_else(outside)?.gateway = Some(*gateway);
        }
        Ok(subnets)
    }

    fn exclusions(&self) -> Result<Vec<AddressRange>, Error> {
        let ranges = self
            .exclusions
            .iter()
            .map(|text| parse::ranges(text))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|why| {
                Error::with_remedy(
                    format!("--exclude: {why}"),
                    "see `berthctl import pods --help`",
                )
            })?;
        Ok(merge(ranges.concat()))
    }
}

fn attach(plans: &mut [Plan], pod: &Pod, interface: &Interface) {
    for plan in plans {
        let mut addresses = interface.addresses.clone();
        addresses.retain(|at| plan.subnets.iter().any(|subnet| subnet.contains(*at)));
        if !addresses.is_empty() {
            plan.attachments.push(Attachment::without_container(
                pod,
                &interface.name,
                addresses,
            ));
        }
    }
}

fn report(plans: Vec<Plan>, findings: Vec<Finding>, has_new: bool) -> Takeover {
    let mut report = Takeover {
        findings,
        ..Takeover::default()
    };
    if has_new {
        let message = "new pods are still getting addresses from the old IPAM: cordon the nodes (kubectl cordon), and import again".to_owned();
        report.findings.push(Finding {
            kind: Kind::Conflict,
            address: None,
            message,
        });
    }
    for plan in plans {
        let state = if plan.is_blocked() {
            "blocked"
        } else {
            "imported"
        };
        report.add(plan, state);
    }
    report
        .next
        .push("Keep the old plugin on the nodes until its last pod has ended.".into());
    report
}
