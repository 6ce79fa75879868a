//! Plays one script, and checks the promise of progress.

use std::cell::Cell;
use std::collections::BTreeMap;

use berth_operator_planner::{Finding, Fix, Obstacle, SERVERS};

use crate::accidents::{self, Accident};
use crate::clock::Run;
use crate::planted::Planted;
use crate::script::{Script, Target};
use crate::world::{Machine, Pod, RELEASE, Storage, Template, World};
use crate::{administrator, berthd};

/// Without a leader, a finding must name a command within this time, if one is needed.
const FINDING_WITHIN_S: u64 = 120;
/// The manual's time for servers that come back by themselves.
const LEADER_WITHIN_S: u64 = 300;
/// After a recovery, the operator must take no step for this long, and the leader must serve.
const CALM_FOR_S: u64 = 130;
/// How long a restart or a move of the only voter may interrupt the service.
const RESTARTED_WITHIN_S: u64 = 40;
/// The operator has this long to become calm.
const CALM_WITHIN_S: u64 = 900;
/// The most findings that one run may need. Each but the last must have uncovered something.
const FINDINGS_MAX: usize = 4;

/// How a run has ended.
#[derive(Debug)]
pub struct Outcome {
    /// The promise that was broken, if any. The text before its colon names the kind of failure.
    pub failure: Option<String>,
    /// The findings whose commands the administrator ran.
    pub findings: Vec<Finding>,
    /// The seconds from the last accident or command until a leader served.
    pub outage_s: u64,
    /// The id of the cluster that serves in the end.
    pub cluster_id: String,
    /// The ready servers in the end, such as "berth-0 votes on n1" or "berth-1 learns on n2".
    pub servers: Vec<String>,
    /// The StatefulSet's size in the end.
    pub size: usize,
    /// How often berthctl was interrupted.
    pub interruptions: usize,
    pub log: Vec<String>,
}

pub fn play(script: &Script, planted: Option<Planted>, keeps_log: bool) -> Outcome {
    let mut run = Run::new(script, planted, keeps_log);
    let mut findings = Vec::new();
    let ended = run
        .cause_accidents(script)
        .and_then(|()| run.recover(&mut findings));
    let berth = &run.world.etcd.berth;
    let describe = |(name, pod): (&str, &Option<Pod>)| {
        let node = pod.as_ref().filter(|own| own.is_ready)?.node.as_ref()?;
        let role = if berth.record.voters.contains(name) {
            "votes"
        } else {
            "learns"
        };
        Some(format!("{name} {role} on {node}"))
    };
    Outcome {
        servers: SERVERS
            .into_iter()
            .zip(&berth.pods)
            .filter_map(describe)
            .collect(),
        size: berth.size,
        interruptions: script.interruptions.len() - run.interruptions.len(),
        outage_s: ended.clone().unwrap_or_default(),
        failure: ended.err(),
        findings,
        cluster_id: berthd::serving(&run.world)
            .first()
            .map(|own| own.cluster_id.clone())
            .unwrap_or_default(),
        log: run.world.log.unwrap_or_default(),
    }
}

/// Removes accidents and interruptions from a failing script for as long as it fails in the same
/// way.
pub fn shrink(mut script: Script, planted: Option<Planted>) -> Script {
    let kind = |script: &Script| {
        play(script, planted, false)
            .failure
            .map(|text| text.split(':').next().map(str::to_owned))
    };
    let wanted = kind(&script);
    let mut episode = 0;
    while let Some(events) = script.episodes.get(episode).map(|own| own.events.len()) {
        for event in (0..events).rev() {
            let mut smaller = script.clone();
            smaller.episodes[episode].events.remove(event);
            if kind(&smaller) == wanted {
                script = smaller;
            }
        }
        episode += 1;
    }
    for interruption in (0..script.interruptions.len()).rev() {
        let mut smaller = script.clone();
        smaller.interruptions.remove(interruption);
        if kind(&smaller) == wanted {
            script = smaller;
        }
    }
    script.episodes.retain(|own| !own.events.is_empty());
    script
}

impl Run {
    fn cause_accidents(&mut self, script: &Script) -> Result<(), String> {
        (0..script.nodes).for_each(|_| accidents::add_machine(&mut self.world));
        self.wait(15, |_| false)?;
        accidents::install(
            &mut self.world,
            Template {
                replicas: script.replicas,
                ..Template::default()
            },
        );
        self.may_crash = script.may_crash;
        self.wait(90, |_| false)?;
        let numbered = script.episodes.iter().enumerate();
        let mut events = Vec::from_iter(
            numbered.flat_map(|(at, own)| own.events.iter().map(move |event| (at, *event))),
        );
        events.sort_by_key(|(_, (at_s, _))| *at_s);
        let began_s = self.world.now_s;
        let mut targets = BTreeMap::new();
        for (episode, (at_s, accident)) in events {
            self.wait(began_s + at_s - self.world.now_s, |_| false)?;
            let target = script.episodes[episode].target;
            let node = targets
                .entry(episode)
                .or_insert_with(|| pick_node(&mut self.world, target));
            accident.happen(&mut self.world, node);
        }
        // An accident is over once its reboot or its drain is.
        let is_over = |world: &World| {
            let is_booting =
                |own: &Machine| own.boots_at_s.is_some() || own.is_on && !own.is_up(world.now_s);
            !world.machines.values().any(is_booting) && world.drains.is_empty()
        };
        self.tick()?;
        self.wait(LEADER_WITHIN_S, is_over)?;
        self.may_crash = false;
        self.world.note(|| "THE ACCIDENTS HAVE STOPPED".to_owned());
        Ok(())
    }

    /// Waits for a leader, and runs the commands that findings name. Returns the length of the last
    /// wait.
    fn recover(&mut self, findings: &mut Vec<Finding>) -> Result<u64, String> {
        let is_serving = |world: &World| !berthd::serving(world).is_empty();
        let mut may_need_more = true;
        let mut damage_before = 0;
        let mut has_relapsed = false;
        loop {
            let began_s = self.world.now_s;
            if !self.wait_for_leader_or_command()? && !self.give_operator_a_node()? {
                let finding = self.world.etcd.berth.finding.clone();
                let finding =
                    finding.ok_or("no finding: there is no leader, and nothing says why")?;
                if !finding.fixes.is_empty() {
                    // A broken image shows only once a pod has a node.
                    let shows_image = |own: &Finding| own.fixes.contains(&Fix::RollBack);
                    may_need_more |= shows_image(&finding) && !findings.iter().any(shows_image);
                    // Damage shows only once a server has tried to open the data.
                    may_need_more |= known_damage(&self.world) > damage_before;
                    damage_before = known_damage(&self.world);
                    if !may_need_more || findings.len() == FINDINGS_MAX {
                        return Err(format!(
                            "a command did not help: the next finding is {finding:?}"
                        ));
                    }
                    may_need_more = self.obey(&finding)?;
                    findings.push(finding);
                    continue;
                }
                let left_s = (began_s + LEADER_WITHIN_S).saturating_sub(self.world.now_s);
                if !self.wait(left_s, is_serving)? {
                    let finding = &self.world.etcd.berth.finding;
                    return Err(format!(
                        "no leader: no command was named in time, and now the finding is {finding:?}"
                    ));
                }
            }
            if is_serving(&self.world) {
                let outage_s = self.world.now_s - began_s;
                if self.become_calm()? {
                    return self.check_settled().map(|()| outage_s);
                }
                // Some accidents take effect late, such as a deleted Node or a slow rollout.
                if std::mem::replace(&mut has_relapsed, true)
                    || !findings.is_empty() && !may_need_more
                {
                    return Err(format!(
                        "the leader is lost again: {:?}",
                        self.world.etcd.berth.finding
                    ));
                }
            }
        }
    }

    /// Waits up to `FINDING_WITHIN_S` for a leader, and returns true if one serves. If none does,
    /// the operator's finding should name a command by then.
    ///
    /// While the operator replaces a server's pod, it removes the command from the finding until
    /// the new pod has reported its disk. So if a command was named in time but is missing at the
    /// end, this function waits up to `RESTARTED_WITHIN_S` longer for the command to reappear.
    fn wait_for_leader_or_command(&mut self) -> Result<bool, String> {
        let is_serving = |world: &World| !berthd::serving(world).is_empty();
        let has_command = |world: &World| {
            let finding = world.etcd.berth.finding.as_ref();
            finding.is_some_and(|own| !own.fixes.is_empty())
        };
        let was_named = Cell::new(false);
        self.wait(FINDING_WITHIN_S, |world| {
            was_named.set(was_named.get() || has_command(world));
            is_serving(world)
        })?;
        if was_named.get() {
            self.wait(RESTARTED_WITHIN_S, |world| {
                is_serving(world) || has_command(world)
            })?;
        }
        Ok(is_serving(&self.world))
    }

    /// Makes one node usable if no operator can run, as `kubectl berth check` advises then. Returns
    /// false if that was not needed.
    fn give_operator_a_node(&mut self) -> Result<bool, String> {
        let world = &mut self.world;
        if world.operator_node.is_some() {
            return Ok(false);
        }
        match world
            .etcd
            .nodes
            .keys()
            .find(|name| world.is_up(name))
            .cloned()
        {
            Some(node) => [Accident::Uncordon, Accident::Untaint]
                .into_iter()
                .for_each(|own| own.happen(world, &node)),
            None => accidents::add_machine(world),
        }
        self.wait(LEADER_WITHIN_S, |world| world.operator_node.is_some())
    }

    /// Runs a finding's commands. Returns true if they uncover something that the operator could
    /// not know, such as the contents of a disk, so that another finding may follow.
    fn obey(&mut self, finding: &Finding) -> Result<bool, String> {
        let text = finding.text(&RELEASE);
        let is_about_volumes = finding.fixes.contains(&Fix::ContinueOtherLedger);
        if !is_about_volumes && !text.contains("berth-")
            || !text.contains('`') && !finding.fixes.contains(&Fix::AddNode)
        {
            return Err(format!("an incomplete finding: {text}"));
        }
        let mut uncovers = false;
        for fix in &finding.fixes {
            if uncovers
                && matches!(
                    fix,
                    Fix::Recover | Fix::Restore | Fix::ContinueOtherLedger | Fix::BeginAnew
                )
            {
                break;
            }
            administrator::apply(self, fix)?;
            uncovers |= matches!(
                fix,
                Fix::Node(_, Obstacle::Silent)
                    | Fix::RestartKubelet(_)
                    | Fix::AddNode
                    | Fix::FreeVolume(_)
            );
        }
        if uncovers {
            administrator::wait_for_nodes(self)?;
        }
        // Only a running server can tell what a volume of another class contains.
        let is_unread =
            self.world.storage != Storage::Folders && finding.cause.ends_with("may be there");
        Ok(uncovers || is_unread)
    }

    /// Checks that the operator rests only if the servers are as they should be, or a finding says
    /// why they are not.
    fn check_settled(&self) -> Result<(), String> {
        let world = &self.world;
        let berth = &world.etcd.berth;
        let usable = world.etcd.nodes.keys().filter(|name| {
            let is_read_only = world.machines[*name].is_read_only;
            world.is_schedulable(name, &berth.template) && !is_read_only
        });
        let are_all_usable = usable.clone().count() == world.etcd.nodes.len();
        let wanted = usable.count().min(berth.template.replicas);
        let pods = berth.pods.iter().flatten();
        let ready = pods
            .clone()
            .filter(|pod| pod.is_ready && pod.template == berth.template)
            .count();
        let is_explained = berth.finding.is_some() || world.operator_node.is_none();
        // A spare server may wait for a node that is cordoned or tainted.
        let is_pending = are_all_usable
            && berth.follows_nodes
            && world.storage == Storage::Folders
            && pods.count() > ready;
        if (ready < wanted || is_pending) && !is_explained {
            return Err(format!(
                "a silent standstill: {ready} of {} servers work, on {wanted} usable nodes",
                berth.size
            ));
        }
        Ok(())
    }

    /// Waits until the operator has nothing more to do. Returns false if the cluster stops serving
    /// for longer than a restart takes.
    fn become_calm(&mut self) -> Result<bool, String> {
        self.disturbed_s = self.world.now_s;
        for _ in 0..CALM_WITHIN_S {
            self.tick()?;
            if self.world.now_s >= self.disturbed_s + CALM_FOR_S {
                return Ok(true);
            }
            if self.world.now_s > self.served_s + RESTARTED_WITHIN_S {
                return Ok(false);
            }
        }
        Err(format!(
            "no calm: the operator keeps acting. The finding is {:?}",
            self.world.etcd.berth.finding
        ))
    }
}

fn known_damage(world: &World) -> usize {
    let all = world
        .machines
        .values()
        .flat_map(|machine| machine.disk.values());
    all.filter(|data| !data.summary.damage.is_empty()).count()
}

fn pick_node(world: &mut World, target: Target) -> String {
    let record = &world.etcd.berth.record;
    let has_voter = |name: &String| {
        let mut pods = SERVERS.iter().zip(&world.etcd.berth.pods);
        pods.any(|(server, pod)| {
            record.voters.contains(*server) && pod.iter().any(|pod| pod.node.as_ref() == Some(name))
        })
    };
    let fits =
        |name: &&String| target == Target::Any || has_voter(name) == (target == Target::Voter);
    let mut names = Vec::from_iter(world.etcd.nodes.keys().filter(fits));
    if names.is_empty() {
        names.extend(world.machines.keys());
    }
    world.random.pick(&names).to_string()
}
