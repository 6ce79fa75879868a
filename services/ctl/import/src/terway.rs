//! Implements `berthctl import terway`, which migrates nodes from the Terway CNI plugin to Berth.
//!
//! For each node, the import takes these steps in order:
//! 1. Check for conflicts.
//! 2. Create Berth's objects.
//! 3. Stop Terway from managing the node.
//! 4. Adopt the node's ENIs, which means that Berth takes them over.
//!
//! The servers read the ENIs from the cloud themselves, and get a report from the node's agent.

mod annotations;
mod config;
mod context;
mod hand_over;
mod node;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use berth_client::Error as CallError;
use berth_proto::v1::{ImportEnisRequest, ImportEnisResponse};
use clap::Args;
use serde_json::Value;

use crate::report::terway::{Kind, NodeReport, State, TerwayImport};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::name;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use hand_over::HandOver;
use node::Plan;
use survey::Survey;

const EXAMPLES: &str = "\
Examples:
  berthctl import terway --dry-run
  berthctl import terway --node worker-1 --stop-terway

Install Berth first. Pods on shared ENIs with veths keep running; the others are listed, and keep their fixed addresses when you restart them.
A node with a conflict is skipped. The import can be repeated. The exit status is 1 if there is a conflict.";

/// Take over Terway's configuration, ENIs, pods and fixed addresses, node by node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Terway {
    /// Only this node; may be repeated [default: all]
    #[arg(long = "node", value_name = "NAME", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Change nothing. List every conflict, every setting without an equivalent in Berth, and every
    /// pod that needs a restart or would fail to start again
    #[arg(long)]
    dry_run: bool,
    /// Stop Terway on each node just before that node is imported, by setting the label
    /// k8s.aliyun.com/ignore-by-terway
    #[arg(long)]
    stop_terway: bool,
    /// The namespace of Terway's ConfigMap eni-config
    #[arg(long, value_name = "NAME", default_value = "kube-system")]
    terway_namespace: String,
    /// The Kubernetes cluster's name in Berth
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
}

struct Import<'a> {
    options: &'a Terway,
    hand_over: HandOver<'a>,
    survey: Survey,
    report: TerwayImport,
    /// In a dry run, one node's import request for each combination of pool, zone and instance
    /// type. The check of the detached ENIs treats these nodes as already imported.
    samples: BTreeMap<[String; 3], ImportEnisRequest>,
}

impl Terway {
    /// Imports the selected nodes. If no node uses Terway afterwards, also imports the fixed
    /// addresses whose ENIs are not attached to a node.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let kubectl = Kubectl::new(None);
        let survey = Survey::read(&kubectl, self.terway_namespace.trim())?;
        let nodes = survey.select(&self.nodes)?;
        let report = TerwayImport {
            dry_run: self.dry_run,
            findings: survey.findings(),
            ..TerwayImport::default()
        };
        let hand_over = HandOver { kubectl, session };
        let mut import = Import {
            options: &self,
            hand_over,
            survey,
            report,
            samples: BTreeMap::new(),
        };
        let mut is_last = import
            .survey
            .nodes
            .iter()
            .all(|node| nodes.contains(node) || survey::is_ignored(node));
        for node in &nodes {
            let state = import.node(node).await?;
            is_last &= state == State::Imported || self.dry_run;
            if state == State::Stopped {
                // The import failed after Terway was stopped on this node. Do not continue, because
                // the next node would be left in the same state.
                break;
            }
        }
        import.import_detached(is_last).await?;
        import.report.conclude(is_last);
        Ok(Box::new(import.report))
    }
}

impl Import<'_> {
    async fn node(&mut self, node: &Value) -> Result<State, Error> {
        let mut plan = Plan::for_node(&self.survey, node);
        let mut answer = self.send_request(&plan, true).await?;
        if answer.was_registered && answer.enis == 0 && !answer.terway_runs {
            // The node has already been imported, so drop the conflicts. They only concerned the
            // adoption of its pods.
            plan.findings
                .retain(|finding| finding.kind != Kind::Conflict);
        }
        if !self.options.dry_run {
            self.require_stop(&plan, &mut answer);
        } else if let Some(imported) = &plan.request.node {
            let kind = [
                imported.pool.as_str(),
                survey::label(node, "topology.kubernetes.io/zone"),
                survey::label(node, "node.kubernetes.io/instance-type"),
            ];
            self.samples
                .insert(kind.map(str::to_owned), plan.request.clone());
        }
        let mut state = if plan.is_blocked(&answer) {
            State::Blocked
        } else {
            State::Ready
        };
        if state == State::Ready && !self.options.dry_run {
            (state, answer) = self.take_over(node, &plan, answer.was_registered).await?;
        } else if state == State::Ready && answer.was_registered && answer.enis == 0 {
            state = State::Imported;
        }
        self.add(plan, state, answer);
        Ok(state)
    }

    fn require_stop(&self, plan: &Plan, answer: &mut ImportEnisResponse) {
        if !answer.has_report && !answer.was_registered && answer.conflicts.is_empty() {
            let why = "no berth-agent reports from this node; start one there (Helm value agent.nodeSelector), and import again";
            answer.conflicts.push(why.into());
        }
        if (answer.terway_runs || self.survey.has_daemon(&plan.name)) && !self.options.stop_terway {
            answer
                .conflicts
                .push("Terway still runs on this node; import again with --stop-terway".into());
        }
    }

    async fn take_over(
        &mut self,
        node: &Value,
        plan: &Plan,
        is_registered: bool,
    ) -> Result<(State, ImportEnisResponse), Error> {
        let pool = plan.pool.as_ref().filter(|_| !is_registered);
        self.hand_over.create_objects(plan, pool).await?;
        let answer = self.send_request(plan, true).await?;
        if !answer.conflicts.is_empty() {
            return Ok((State::Blocked, answer));
        }
        self.hand_over.label(&plan.name, pool)?;
        let wait = hand_over::Wait::new();
        loop {
            self.survey.refresh(&self.hand_over.kubectl, name(node))?;
            if !self.survey.has_daemon(&plan.name)
                && !self.send_request(plan, true).await?.terway_runs
            {
                break;
            }
            let next = "make its DaemonSet avoid nodes with the label k8s.aliyun.com/ignore-by-terway=true, and import again";
            wait.pause(
                &format!("Terway has not stopped on node {}", plan.name),
                next,
            )
            .await?;
        }
        self.hand_over.release_node(&self.survey, &plan.name)?;
        // Build the plan again, because pods may have started or ended before Terway stopped.
        let answer = self.commit(&Plan::for_node(&self.survey, node)).await?;
        Ok((
            if answer.applied {
                State::Imported
            } else {
                State::Stopped
            },
            answer,
        ))
    }

    /// Imports the fixed addresses whose pods are not running, and whose ENIs are therefore not
    /// attached to any node.
    ///
    /// This happens only after the last node has been imported. Before that, such a pod could
    /// restart on a node that Terway still manages.
    async fn import_detached(&mut self, is_last: bool) -> Result<(), Error> {
        let mut plan = Plan::for_detached(&self.survey);
        if plan.pod_enis.is_empty() || !is_last {
            return Ok(());
        }
        for node in self.samples.values() {
            plan.assume_imported(node);
        }
        let mut answer = self.send_request(&plan, true).await?;
        if !self.options.dry_run && !plan.is_blocked(&answer) {
            self.hand_over.create_objects(&plan, None).await?;
            answer = self.commit(&plan).await?;
        }
        let state = if answer.applied {
            State::Imported
        } else if plan.is_blocked(&answer) {
            State::Blocked
        } else {
            State::Ready
        };
        self.add(plan, state, answer);
        Ok(())
    }

    async fn commit(&self, plan: &Plan) -> Result<ImportEnisResponse, Error> {
        let answer = self
            .send_request(plan, !plan.pod_eni_conflicts.is_empty())
            .await?;
        if answer.applied {
            self.hand_over.delete_pod_eni_objects(&plan.pod_enis)?;
        }
        Ok(answer)
    }

    /// Sends the plan's import request to the server. If the server refuses it, the error is
    /// returned as a conflict in the response.
    async fn send_request(&self, plan: &Plan, dry_run: bool) -> Result<ImportEnisResponse, Error> {
        let request = ImportEnisRequest {
            dry_run,
            cluster: self.options.cluster.clone(),
            ..plan.request.clone()
        };
        let mut answer = match self
            .hand_over
            .session
            .client_with_long_timeout()
            .import_enis(request)
            .await
        {
            Err(error @ CallError::Refused(_)) => ImportEnisResponse {
                conflicts: vec![Error::from(error).to_full_message()],
                ..Default::default()
            },
            answer => answer?,
        };
        answer.conflicts.extend_from_slice(&plan.pod_eni_conflicts);
        Ok(answer)
    }

    fn add(&mut self, plan: Plan, state: State, answer: ImportEnisResponse) {
        self.report.findings.extend(plan.findings_with(&answer));
        self.report.nodes.push(NodeReport {
            node: plan.name,
            enis: answer.enis,
            pods: answer.pods,
            fixed_addresses: answer.claims,
            state,
        });
    }
}
