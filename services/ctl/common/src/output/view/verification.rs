//! Displays the plan and the result of `berthctl cloud verify`.

use berth_cloud::verify::{NOT_TRIED, Plan, Problem, Report, TAG};
use serde::Serialize;

use crate::output::{Document, table};

#[derive(Debug, Serialize)]
pub struct Planned {
    instance: String,
    instance_type: String,
    vswitch: String,
    security_groups: Vec<String>,
    /// The maximum number of test ENIs that exist at the same time.
    enis: u32,
    /// The IDs of test ENIs left over from an earlier run, which are deleted first.
    leftovers: Vec<String>,
    behaviours: Vec<Behaviour>,
}

#[derive(Debug, Serialize)]
pub struct Verification {
    holds: bool,
    #[serde(flatten)]
    run: Planned,
    /// The reason why the run ended early, if it did.
    failure: Option<String>,
    /// The test resources that could not be deleted, each with the reason.
    left: Vec<String>,
    never_tried: &'static [&'static str],
}

#[derive(Debug, Serialize)]
struct Behaviour {
    name: &'static str,
    assumption: &'static str,
    result: Outcome,
    /// What the cloud did instead of the assumed behaviour, or why the test was skipped.
    detail: Option<String>,
    /// How Berth is affected if the cloud does not behave as assumed.
    consequence: Option<&'static str>,
}

/// The result of testing a behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(into = "&'static str")]
enum Outcome {
    AsAssumed,
    Differs,
    Skipped,
    NotTried,
}

impl Outcome {
    fn name(self) -> &'static str {
        match self {
            Self::AsAssumed => "as assumed",
            Self::Differs => "differs",
            Self::Skipped => "skipped",
            Self::NotTried => "not tried",
        }
    }
}

impl From<Outcome> for &'static str {
    fn from(outcome: Outcome) -> Self {
        outcome.name()
    }
}

// === impl Planned ===

impl Planned {
    pub fn new(plan: &Plan) -> Self {
        let behaviours = plan.behaviours.iter().map(|behaviour| Behaviour {
            name: behaviour.name,
            assumption: behaviour.assumption,
            result: Outcome::NotTried,
            detail: None,
            consequence: None,
        });
        Self {
            instance: plan.instance.id.to_string(),
            instance_type: plan.instance.instance_type.to_string(),
            vswitch: plan.vswitch.id.to_string(),
            security_groups: plan
                .security_groups
                .iter()
                .map(ToString::to_string)
                .collect(),
            enis: plan.limits.enis,
            leftovers: plan.leftovers.iter().map(ToString::to_string).collect(),
            behaviours: behaviours.collect(),
        }
    }
}

impl Document for Planned {
    fn text(&self) -> String {
        let Self {
            instance,
            instance_type,
            vswitch,
            enis,
            ..
        } = self;
        let rows = self
            .behaviours
            .iter()
            .map(|behaviour| vec![behaviour.name.to_owned(), behaviour.assumption.to_owned()]);
        let mut text = table::columns(&["BEHAVIOUR", "ASSUMPTION"], rows);
        text += &format!(
            "\n\nPlan: try these behaviours on {instance} ({instance_type}).\n\
             Create up to {enis} ENIs at a time in {vswitch} and {}, with the tag {TAG}={instance}.\n\
             Attach them, give them free addresses of the vSwitch, and delete them.",
            self.security_groups.join(", ")
        );
        if !self.leftovers.is_empty() {
            text += &format!(
                "\nFirst delete the ENIs of an earlier run, which must have ended: {}.",
                self.leftovers.join(", ")
            );
        }
        text
    }
}

// === impl Verification ===

impl Verification {
    pub fn new(plan: &Plan, report: Report) -> Self {
        let mut run = Planned::new(plan);
        let holds = report.is_success();
        for (shown, (behaviour, result)) in run.behaviours.iter_mut().zip(report.results) {
            (shown.result, shown.consequence) = match result {
                Ok(()) => (Outcome::AsAssumed, None),
                Err(Problem::Differs(_)) => (Outcome::Differs, Some(behaviour.consequence)),
                Err(_) => (Outcome::Skipped, None),
            };
            shown.detail = result.err().map(|problem| problem.to_string());
        }
        Self {
            holds,
            run,
            failure: report.failure,
            left: report.left,
            never_tried: NOT_TRIED,
        }
    }

    fn summary(&self) -> String {
        let count = |result| {
            self.run
                .behaviours
                .iter()
                .filter(|behaviour| behaviour.result == result)
                .count()
        };
        let same = count(Outcome::AsAssumed);
        let different = count(Outcome::Differs);
        let mut lines = vec![
            format!(
                "Of {} behaviours, {same} were as assumed and {different} differed.",
                self.run.behaviours.len()
            ),
            format!("This command never tries: {}.", self.never_tried.join("; ")),
        ];
        if different > 0 {
            lines.push(
                "Please report the differences as a bug in Berth, with this output.".to_owned(),
            );
        }
        lines.extend(
            self.failure
                .iter()
                .map(|why| format!("The run ended early, so repeat it: {why}.")),
        );
        lines.push(if self.left.is_empty() {
            "No ENI of this run is left.".to_owned()
        } else {
            format!("Run the command again, or delete the ENIs with the tag {TAG} in the cloud console:\n  {}", self.left.join("\n  "))
        });
        lines.join("\n")
    }
}

impl Document for Verification {
    fn text(&self) -> String {
        let behaviours = &self.run.behaviours;
        let rows =
            behaviours.iter().map(
                |behaviour| match (&behaviour.detail, behaviour.consequence) {
                    (Some(why), None) => vec![
                        behaviour.name.to_owned(),
                        format!("{}: {why}", behaviour.result.name()),
                    ],
                    _ => vec![
                        behaviour.name.to_owned(),
                        behaviour.result.name().to_owned(),
                    ],
                },
            );
        let mut parts = vec![table::columns(&["BEHAVIOUR", "RESULT"], rows)];
        parts.extend(behaviours.iter().filter_map(|behaviour| {
            let seen = behaviour.detail.as_ref()?;
            let means = behaviour.consequence?;
            Some(format!(
                "{}\n  assumed: {}\n  seen:    {seen}\n  means:   {means}",
                behaviour.name, behaviour.assumption
            ))
        }));
        parts.push(self.summary());
        parts.join("\n\n")
    }

    fn is_success(&self) -> bool {
        self.holds
    }
}
