//! Runs the reconciliation loop that manages the servers. Each round collects the current state and
//! passes it to the planner. It then carries out the step that the planner has chosen, and
//! publishes the planner's explanation of any problem.

use std::sync::Arc;
use std::time::Duration;

use berth_client::Client;
use berth_operator_planner::{Ages, Lock, RetainedVolume, Step, plan};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::runtime::watcher::Config;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::info;

use super::apis::Apis;
use super::folder_search::Survey;
use super::observe::{Objects, Round};
use super::probe::Probe;
use super::{DEBOUNCE, answers, follow_pods, nodes, probe, record, report, steps, volumes};
use crate::cache::Cache;
use crate::chain;
use crate::runner::{Runner, TaskError};

const OPERATORS: &str = "app.kubernetes.io/name=berth,app.kubernetes.io/component=operator";
/// How long the results of two slow lookups are cached. One lookup is the [`Probe`] before a
/// rebuild. The other lists the volumes that earlier servers have left behind.
const KEPT_FOR: Duration = Duration::from_secs(20);
/// How long reconciliation rounds run back to back during a rebuild. This period starts when the
/// rebuild is ordered, and starts again when the new cluster gets a leader. A rebuild must finish
/// quickly, because new pods get no addresses in the meantime.
const HURRY_FOR: Duration = Duration::from_secs(60);
/// The maximum number of planner steps that are carried out without a pause.
const STEPS_AT_ONCE: usize = 10;
const LACKS_SECRETS: &str = "the Secrets of Kubernetes' copy are missing. Restore them, or else delete the ConfigMap berth-copy";

pub struct Controller<'a> {
    apis: &'a Apis,
    berth: &'a Client,
    runner: &'a Runner,
    may_rebuild: bool,
    /// Changes when this operator notices that etcd was restored.
    restores: watch::Receiver<()>,
    nodes: Cache<Node>,
    operators: Cache<Pod>,
    survey: Survey,
    ages: Ages,
    started_at: Instant,
    probe: Option<(Instant, Probe)>,
    retained: Option<(Instant, Vec<RetainedVolume>)>,
    /// Sending on this channel triggers the next round.
    next_round: watch::Sender<()>,
    /// True while the servers have a leader that this operator cannot reach.
    pub is_cut_off: watch::Sender<bool>,
}

impl<'a> Controller<'a> {
    pub fn new(
        apis: &'a Apis,
        berth: &'a Client,
        runner: &'a Runner,
        may_rebuild: bool,
        restores: watch::Receiver<()>,
    ) -> Self {
        Self {
            apis,
            berth,
            runner,
            may_rebuild,
            restores,
            nodes: Cache::start(
                runner,
                apis.nodes.clone(),
                Config::default().page_size(nodes::PAGE_SIZE),
                nodes::trim,
            ),
            operators: follow_pods(apis, runner, OPERATORS),
            survey: Survey::default(),
            ages: Ages::default(),
            started_at: Instant::now(),
            probe: None,
            retained: None,
            next_round: watch::Sender::default(),
            is_cut_off: watch::Sender::default(),
        }
    }

    /// Runs the reconciliation loop. Returns only when another operator should take over.
    pub async fn run(mut self, servers: &Cache<Pod>) {
        let task = self.runner.task("match the servers to the cluster's nodes");
        let task = task.at_most_every(DEBOUNCE).on(servers.changes());
        let task = task
            .on(self.nodes.changes())
            .on(self.next_round.subscribe());
        let gives_way = Notify::new();
        let rounds = task.run(async || -> Result<(), TaskError> {
            let mut previous = None;
            // If there is no raft leader, a request for the leader takes seconds to time out. So
            // after one such failure, the remaining rounds of this loop skip the request.
            let mut may_have_leader = true;
            for _ in 0..STEPS_AT_ONCE {
                let step = self.round(previous.as_ref(), &mut may_have_leader).await?;
                if step == Some(Step::GiveWay) {
                    gives_way.notify_one();
                }
                if step.is_none() {
                    break;
                }
                previous = step;
            }
            Ok(())
        });
        tokio::select! {
            never = rounds => match never {},
            () = gives_way.notified() => {}
        }
    }

    /// Carries out the planner's next step, and returns that step.
    ///
    /// If the planner repeats `previous`, Kubernetes has not yet reacted to the first attempt. This
    /// function then skips the step and returns `None`.
    async fn round(
        &mut self,
        previous: Option<&Step>,
        may_have_leader: &mut bool,
    ) -> Result<Option<Step>, TaskError> {
        let cached = self.nodes.store().await?.state();
        let Some(mut round) = self.decide(cached, may_have_leader).await? else {
            return Ok(None);
        };
        // The cache may lack a Node that exists. So before a step that could discard data, list the
        // Nodes from the API server and run the planner again.
        if let Some(
            Step::Rebuild { .. } | Step::Discard { .. } | Step::Remove { .. } | Step::ConfirmNodes,
        ) = round.decision.step
        {
            let fresh = nodes::list(&self.apis.nodes).await?;
            round = self.decide(fresh, may_have_leader).await?.unwrap_or(round);
        }
        let Round {
            facts, decision, ..
        } = &round;
        self.is_cut_off.send_replace(decision.is_cut_off);
        let is_rebuilding =
            matches!(facts.lock, Lock::Operator(_)) && facts.cluster_age < HURRY_FOR;
        if !facts.has_begun && facts.cluster_age < HURRY_FOR
            || is_rebuilding
            || decision.step.is_some()
        {
            self.next_round.send_replace(());
        }
        // Publish the operator's record of the raft cluster first. It tells the servers which data
        // on their disks is outdated. The step may be safe only if the servers refuse to use
        // outdated data.
        record::publish(self.apis, &facts.record).await?;
        let step = decision.step.clone().filter(|step| previous != Some(step));
        let taken = match &step {
            Some(step) => self.take(&round, step).await,
            None => Ok(()),
        };
        let failure = taken.as_ref().err().map(|error| chain(&**error));
        // If this step was a successful probe, do not publish the planner's explanation. The
        // planner wrote that explanation before the probe's result was known, so it is incomplete.
        if step != Some(Step::Probe) || failure.is_some() {
            report::publish(self.apis, self.runner, &round, failure).await?;
        }
        taken.map(|()| step)
    }

    async fn take(&mut self, round: &Round, step: &Step) -> Result<(), TaskError> {
        if *step == Step::Probe {
            let result = probe::run(self.apis, round).await?;
            self.probe = Some((Instant::now(), result));
            return Ok(());
        }
        steps::take(self.apis, self.berth, &round.objects, &round.facts, step).await?;
        match step {
            Step::Record(new) => {
                self.restores.mark_unchanged();
                info!(voters = ?new.voters, learners = ?new.learners, "recorded the cluster's members")
            }
            _ => info!(?step, "took a step for the servers"),
        }
        Ok(())
    }

    async fn decide(
        &mut self,
        nodes: Vec<Arc<Node>>,
        may_have_leader: &mut bool,
    ) -> Result<Option<Round>, TaskError> {
        // `ages` tracks how long each observed state has lasted. Take it out of `self`, and put it
        // back only on success. A failed round may have missed a change, so all durations must then
        // start over.
        let mut ages = std::mem::take(&mut self.ages);
        let Some(objects) = Objects::read(self.apis, nodes).await? else {
            return Ok(None);
        };
        let operators = self.operators.list().await?;
        let mut facts = objects
            .describe(self.apis, &operators, self.may_rebuild)
            .await?;
        facts.record.is_unconfirmed |= self.restores.has_changed().unwrap_or(false);
        let mut pods = facts.servers.iter().flat_map(|server| &server.pod);
        *may_have_leader &= pods.any(|pod| pod.failure.is_none());
        let ask_leader = async {
            if *may_have_leader {
                answers::ask_leader(self.berth).await
            } else {
                None
            }
        };
        let (leader, ()) = tokio::join!(ask_leader, answers::ask_servers(self.berth, &mut facts));
        *may_have_leader = leader.is_some();
        facts.leader = leader;
        answers::ask_recovery(self.apis, self.berth, &objects, &mut facts).await?;
        self.retained
            .take_if(|(at, _)| at.elapsed() > KEPT_FOR || facts.has_begun);
        if self.retained.is_none() && !facts.has_begun {
            self.retained = Some((
                Instant::now(),
                volumes::list_retained(self.apis, &objects.nodes).await?,
            ));
        }
        facts
            .retained
            .extend(self.retained.iter().flat_map(|(_, all)| all.clone()));
        self.probe.take_if(|(at, _)| at.elapsed() > KEPT_FOR);
        if let Some((_, probe)) = &self.probe {
            facts.running_machines = Some(probe.running_machines.clone());
            if let Some(copy) = facts.copy.as_mut().filter(|_| probe.lacks_secrets) {
                copy.objection = Some(LACKS_SECRETS.to_owned());
            }
        }
        self.survey.add_reports(self.apis, &mut facts).await?;
        ages.measure(&mut facts, self.started_at.elapsed());
        self.ages = ages;
        let decision = plan(&facts);
        Ok(Some(Round {
            objects,
            facts,
            decision,
        }))
    }
}
