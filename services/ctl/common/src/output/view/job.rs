//! Displays cloud jobs. A job is a series of cloud API calls that is in progress for one ENI.

use berth_proto::v1;

use super::Item;
use crate::output::table;

fn seconds(ms: u64) -> String {
    format!("{}s", ms / 1_000)
}

impl Item for v1::Job {
    const HEADER: &'static [&'static str] = &[
        "JOB",
        "NODE",
        "WORK",
        "STEP",
        "ENI",
        "ADDRESSES",
        "AGE",
        "ATTEMPT",
        "TROUBLE",
    ];
    const NONE: &'static str = "no cloud operations are in progress";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.id.to_string(),
            self.node.clone(),
            self.work.clone(),
            self.step.clone(),
            self.eni.clone(),
            self.addresses.len().to_string(),
            seconds(self.age_ms),
            self.attempt.to_string(),
            self.trouble.clone(),
        ]]
    }

    fn in_full(&self) -> String {
        table::fields(&[
            ("job", self.id.to_string()),
            ("node", self.node.clone()),
            ("vSwitch", self.vswitch.clone()),
            ("ENI", self.eni.clone()),
            ("work", self.work.clone()),
            ("step", self.step.clone()),
            ("addresses", self.addresses.join(", ")),
            ("age", seconds(self.age_ms)),
            ("at this step for", seconds(self.step_age_ms)),
            ("attempt", self.attempt.to_string()),
            ("trouble", self.trouble.clone()),
            (
                "unanswered cloud call may still take effect for",
                seconds(self.doubt_ms),
            ),
        ])
    }
}
