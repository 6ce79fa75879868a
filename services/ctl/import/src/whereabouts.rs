//! Implements `berthctl import whereabouts`, which migrates networks from the Whereabouts IPAM
//! plugin to Berth.
//!
//! Whereabouts must not assign an address after Berth has read its pools. So the import first
//! freezes the pools, then reads everything again, and only then adopts the addresses. New pods on
//! these networks cannot start until their NetworkAttachmentDefinitions are switched to Berth.

mod audit;
mod definition;
mod freeze;
mod group;
mod keys;
mod records;
#[cfg(test)]
mod tests;

use clap::Args;

use super::Options;
use super::ledger::Ledger;
use super::plan::{BerthState, Plan};
use crate::kubernetes_objects::{self, Pod};
use crate::report::takeover::{Finding, Kind, Takeover};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use definition::Definition;
use group::Group;
use records::Records;

const EXAMPLES: &str = "\
Examples:
  berthctl import whereabouts --dry-run
  berthctl import whereabouts --network shop/storage --switch

The import freezes Whereabouts' pools: running pods are unaffected, and new pods wait until their NetworkAttachmentDefinition uses Berth.
--switch makes that change; without it, edit the definitions yourself. A subnet with a duplicate or a conflict is skipped. The import can
be repeated. The exit status is 1 if there is a duplicate or a conflict.";

/// Import subnets, exclusions and running pods' addresses from Whereabouts
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Whereabouts {
    /// Only this NetworkAttachmentDefinition, and those that share its addresses; may be repeated
    /// [default: all]
    #[arg(
        long = "network",
        value_name = "[NAMESPACE/]NAME",
        value_delimiter = ','
    )]
    networks: Vec<String>,
    /// After the import, switch the NetworkAttachmentDefinitions to Berth
    #[arg(long)]
    switch: bool,
    #[command(flatten)]
    pub(super) options: Options,
}

/// The Kubernetes objects that the import from Whereabouts reads.
struct Survey {
    definitions: Vec<Definition>,
    records: Records,
    pods: Vec<Pod>,
    /// The problems with objects that could not be parsed.
    findings: Vec<Finding>,
}

/// The import plan for each group of NetworkAttachmentDefinitions, and the problems that do not
/// belong to any group.
type Plans = (Vec<(Group, Plan)>, Vec<Finding>);

impl Whereabouts {
    /// Runs the import. It creates the vSwitches, freezes Whereabouts, adopts the pods' addresses,
    /// and switches the networks to Berth if `--switch` was given.
    pub async fn run(mut self, session: &Session) -> Result<Box<dyn Document>, Error> {
        // By default, create the vSwitches without a zone, as Berth does when it creates one for a
        // NetworkAttachmentDefinition. With a zone, the primary pod network would take addresses
        // from such a vSwitch when its own subnets are full.
        if self.options.zone == "default" {
            self.options.zone.clear();
        }
        let ledger = Ledger {
            session,
            options: &self.options,
            reason: "berthctl import whereabouts",
        };
        if self.options.dry_run {
            return self.audit(ledger.read_if_reachable().await?);
        }
        let kubectl = Kubectl::new(None);
        let known = ledger.read().await?;
        let (mut plans, findings) = Survey::read(&kubectl)?.plans(&self.networks, &known)?;
        for (_, plan) in plans.iter_mut().filter(|(_, plan)| !plan.is_blocked()) {
            ledger.prepare(plan, &known).await?;
        }
        let (blocked, ready): (Vec<_>, Vec<_>) =
            plans.into_iter().partition(|(_, plan)| plan.is_blocked());
        let mut report = Takeover {
            findings,
            ..Takeover::default()
        };
        for (_, plan) in blocked {
            report.next.push(format!(
                "vSwitch {} was not imported: resolve the duplicates and conflicts listed for it, and import again.",
                plan.vswitch
            ));
            report.add(plan, "blocked");
        }
        if !ready.is_empty() {
            freeze::freeze(&kubectl, &ready).await?;
            let next = "Whereabouts' pools are frozen, so new pods on these networks cannot start: run the import again";
            let finished = self.finish(&ledger, &ready, &mut report).await;
            finished.map_err(|error| Error::with_remedy(error.to_full_message(), next))?;
        }
        Ok(Box::new(report))
    }

    /// Reads Whereabouts' frozen pools and the pods again, and adopts their addresses.
    async fn finish(
        &self,
        ledger: &Ledger<'_>,
        frozen: &[(Group, Plan)],
        report: &mut Takeover,
    ) -> Result<(), Error> {
        let kubectl = Kubectl::new(None);
        let survey = Survey::read(&kubectl)?;
        // List the pods first, and only then read Berth's state. If Berth itself has assigned an
        // address to one of these pods, the state is then sure to include it.
        let known = ledger.read().await?;
        let (mut plans, _) = survey.plans(&self.networks, &known)?;
        for (before, _) in frozen {
            let Some(place) = plans
                .iter()
                .position(|(group, _)| group.definitions == before.definitions)
            else {
                return Err(Error::with_remedy(
                    "a NetworkAttachmentDefinition was changed during the import",
                    "import again, and do not edit NetworkAttachmentDefinitions while the import runs",
                ));
            };
            let (group, mut plan) = plans.swap_remove(place);
            if !plan.is_impossible {
                ledger.adopt(&mut plan).await?;
            }
            let state = self.conclude(&kubectl, &group, &plan, &mut report.next)?;
            report.add(plan, state);
        }
        report.next.push(
            "Keep Whereabouts' binary, configuration and objects until its last pod has ended."
                .into(),
        );
        Ok(())
    }

    /// Switches the group's NetworkAttachmentDefinitions to Berth if that was requested and there
    /// are no conflicts. Adds any remaining steps for the user to `next`, and returns the subnet's
    /// state for the report.
    fn conclude(
        &self,
        kubectl: &Kubectl,
        group: &Group,
        plan: &Plan,
        next: &mut Vec<String>,
    ) -> Result<&'static str, Error> {
        let mut waiting = group
            .definitions
            .iter()
            .filter(|definition| !definition.is_switched)
            .peekable();
        if plan.is_blocked() {
            let vswitch = &plan.vswitch;
            let policy = freeze::policy_name(plan);
            next.push(format!(
                "New pods on vSwitch {vswitch} cannot start yet: resolve its duplicates and conflicts, and import again. To go back to Whereabouts, run: kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding {policy}"
            ));
            return Ok("frozen");
        }
        if waiting.peek().is_some() && !self.switch {
            for definition in waiting {
                let name = &definition.name;
                let ipam = definition.ipam_for_berth(&plan.vswitch);
                next.push(format!("New pods on network {name} cannot start yet. Import again with --switch, or set in its NetworkAttachmentDefinition \"ipam\": {ipam}"));
            }
            return Ok("frozen");
        }
        waiting.try_for_each(|definition| definition.switch(kubectl, &plan.vswitch))?;
        Ok("switched")
    }

    pub(super) fn audit(&self, known: Option<BerthState>) -> Result<Box<dyn Document>, Error> {
        let is_alone = known.is_none();
        let survey = Survey::read(&Kubectl::new(None))?;
        let (plans, findings) = survey.plans(&self.networks, &known.unwrap_or_default())?;
        let plans = plans.into_iter().map(|(_, plan)| plan).collect();
        Ok(Box::new(Takeover::from_dry_run(plans, findings, is_alone)))
    }
}

impl Survey {
    /// Reads the NetworkAttachmentDefinitions, Whereabouts' records and the pods. The pods are read
    /// last, so that a pod that has just got an address from a pool is not missing from the list.
    fn read(kubectl: &Kubectl) -> Result<Self, Error> {
        let mut findings = Vec::new();
        Ok(Self {
            definitions: definition::read_all(kubectl, &mut findings)?,
            records: Records::read(kubectl, &mut findings)?,
            pods: kubernetes_objects::pods(kubectl)?,
            findings,
        })
    }

    fn plans(self, networks: &[String], known: &BerthState) -> Result<Plans, Error> {
        let groups = group::select(&self.definitions, networks, &self.records)?;
        let mut findings = self.findings;
        let is_defined = |pool: &&records::Pool| {
            self.definitions
                .iter()
                .any(|definition| definition.overlaps(&[pool.subnet]))
        };
        for pool in self
            .records
            .pools
            .iter()
            .filter(|pool| !is_defined(pool) && !pool.entries.is_empty())
        {
            let name = &pool.name;
            let count = pool.entries.len();
            let cidr = pool.subnet.cidr;
            let message = format!(
                "IPPool {name} has {count} addresses allocated, but no NetworkAttachmentDefinition uses its range: if pods use them, run `berthctl import pods --cidr {cidr}`"
            );
            findings.push(Finding {
                kind: Kind::Mismatch,
                address: None,
                message,
            });
        }
        if groups.is_empty() && findings.is_empty() {
            let next = "check that kubectl points at the right cluster (kubectl config current-context), or use `berthctl import pods`";
            return Err(Error::with_remedy(
                "no NetworkAttachmentDefinition uses Whereabouts",
                next,
            ));
        }
        let pods = audit::Pods::new(&self.pods, &mut findings);
        let mut plans: Vec<(Group, Plan)> = Vec::new();
        for group in groups {
            let is_taken = |name: &str| {
                known.vswitches.iter().any(|row| row.name == name)
                    || plans.iter().any(|(_, plan)| plan.vswitch == name)
            };
            let mut plan = group.plan(is_taken);
            audit::compare(&group, &self.records, &pods, known, &mut plan);
            plan.check(known);
            group.note_vswitch_limits(known, &mut plan);
            plans.push((group, plan));
        }
        Ok((plans, findings))
    }
}
