//! Displays agent sessions. A session is a time-limited lease that lets an agent act on behalf of
//! its node.

use berth_proto::v1;

use super::{Item, yes_or_no};
use crate::output::table;

fn seconds(ms: Option<u64>) -> String {
    ms.map_or_else(String::new, |ms| format!("{}s", ms / 1_000))
}

impl Item for v1::Session {
    const HEADER: &'static [&'static str] = &[
        "NODE",
        "EPOCH",
        "STATE",
        "HEARD AGO",
        "ENDS IN",
        "FENCES",
        "BOOT",
    ];
    const NONE: &'static str = "no berth-agent has a session; on nodes without an agent, berth-cni calls the servers directly";

    fn rows(&self) -> Vec<Vec<String>> {
        let own = vec![
            self.node.clone(),
            self.epoch.to_string(),
            self.state.clone(),
            seconds(self.heard_ms_ago),
            seconds(self.expires_in_ms),
            yes_or_no(self.fenced),
            self.boot_id.clone(),
        ];
        let other = |other: &v1::OtherMachine| {
            vec![
                self.node.clone(),
                String::new(),
                "refused: another machine".into(),
                seconds(Some(other.heard_ms_ago)),
                String::new(),
                String::new(),
                other.boot_id.clone(),
            ]
        };
        let others = self.others.iter().map(other);
        std::iter::once(own).chain(others).collect()
    }

    fn in_full(&self) -> String {
        table::columns(Self::HEADER, self.rows())
    }
}
