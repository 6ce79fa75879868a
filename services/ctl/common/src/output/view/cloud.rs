//! Displays the status of the leader's cloud API calls, and the differences between the cloud and
//! the ledger.

use berth_proto::v1;

use crate::output::Document;
use crate::output::table;

impl Document for v1::CloudStatusResponse {
    fn text(&self) -> String {
        if self.level() == v1::CloudLevel::None {
            return "no cloud is configured; to let Berth manage ENIs, start berthd with --cloud and --region"
                .into();
        }
        let mut parts = vec![fields(self)];
        if !self.troubles.is_empty() {
            let rows = self.troubles.iter().map(trouble);
            parts.push(table::columns(&["AFFECTED", "PAUSED FOR", "WHY"], rows));
        }
        if !self.calls.is_empty() {
            parts.push(calls(&self.calls));
        }
        parts.join("\n\n")
    }

    fn left_out(&self) -> Vec<String> {
        super::if_any(
            self.omitted_troubles,
            "more cloud problems are not shown; `berthctl node show NODE` shows those of one node",
        )
    }
}

fn fields(status: &v1::CloudStatusResponse) -> String {
    let waiting: Vec<String> = status
        .waiting
        .iter()
        .map(|queue| format!("{} for {}", queue.count, queue.lane))
        .collect();
    table::fields(&[
        ("level", status.level.clone()),
        ("why", status.why.clone()),
        ("jobs", status.jobs.to_string()),
        ("calls in progress", status.under_way.to_string()),
        ("calls queued", waiting.join(", ")),
    ])
}

fn calls(calls: &[v1::ActionCount]) -> String {
    let rows = calls.iter().map(|call| {
        vec![
            call.action.clone(),
            call.count.to_string(),
            call.per_minute.to_string(),
        ]
    });
    table::columns(&["ACTION", "CALLS", "LIMIT PER MINUTE"], rows)
}

fn trouble(trouble: &v1::CloudTrouble) -> Vec<String> {
    let whose = match (trouble.node.as_str(), trouble.vswitch.as_str()) {
        ("", "") => "all cloud calls".to_owned(),
        ("", vswitch) => format!("vSwitch {vswitch}"),
        (node, "") => format!("node {node}"),
        (node, vswitch) => format!("vSwitch {vswitch} for node {node}"),
    };
    let rests = match trouble.rests_ms {
        0 => String::new(),
        ms => format!("{}s", ms.div_ceil(1_000)),
    };
    vec![whose, rests, trouble.why.clone()]
}

/// The age at which a comparison with the cloud counts as outdated. The leader compares once a
/// minute, so an older result means that the cloud is not responding.
const OUTDATED_MS: u64 = 180_000;

impl Document for v1::CompareCloudResponse {
    fn text(&self) -> String {
        if !self.looked {
            return "the cloud has not been compared with the ledger yet; the first comparison runs 20 s after a server becomes the leader, \
             and only if berthd runs with --cloud".into();
        }
        let age = self.age_ms / 1_000;
        if self.differences.is_empty() {
            let enis = self.enis;
            return format!("all {enis} ENIs in the cloud match the ledger (checked {age}s ago)");
        }
        let describe = |found: &v1::CloudDifference| {
            let subject = match found.address.as_str() {
                "" => found.eni.clone(),
                address if found.eni.is_empty() => address.to_owned(),
                address => format!("{address} on {}", found.eni),
            };
            format!(
                "{} {subject}: {}\n  remedy: {}",
                found.kind, found.what, found.repair
            )
        };
        let shown: Vec<String> = self.differences.iter().map(describe).collect();
        format!(
            "{}\n\ndifferences between the cloud and the ledger: {} (checked {age}s ago)",
            shown.join("\n"),
            shown.len()
        )
    }

    fn is_success(&self) -> bool {
        self.looked && self.differences.is_empty() && self.age_ms < OUTDATED_MS
    }

    fn left_out(&self) -> Vec<String> {
        let why = "this result is outdated, because the later comparisons failed; see `berthctl cloud status`";
        Vec::from_iter((self.age_ms >= OUTDATED_MS).then(|| why.to_owned()))
    }
}
