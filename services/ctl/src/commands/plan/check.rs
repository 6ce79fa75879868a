//! Implements `berthctl plan check`, which validates a planned cluster's network layout from a TOML
//! file.

use std::path::PathBuf;

use berth_conventions::input::{invisible_character_hint, text_file};
use clap::Args;

use super::file::Plan;
use crate::commands::capacity::or_compute_locally;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::plan::Findings;
use berthctl_common::session::Session;

const EXAMPLES: &str = r#"Example:
  berthctl plan check cluster.toml

A sample plan file. Only the vSwitches are required; deploy/plan.example.toml shows every key:
  dual_stack = false
  kubernetes = "1.31"
  service_cidr = "172.16.0.0/16"

  [[node_vswitches]]
  name = "nodes-a"
  zone = "a"
  cidr = "10.1.0.0/24"

  [[pod_vswitches]]
  name = "pods-a"
  zone = "a"
  cidr = "10.2.0.0/24"

  [[pools]]
  name = "main"
  mode = "shared"        # or "trunk", "exclusive"
  instance_types = ["ecs.g7.4xlarge"]

No server is needed. The exit status is 1 if a finding has the severity "refused", and 0 if there are only warnings."#;

/// The maximum length of the reason why a plan is invalid. The reason may quote a long value.
const REASON_CHARS_MAX: usize = 500;

/// Check a planned cluster's CIDRs, IP families, zones and node pools before you create it
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Check {
    /// The plan, a TOML file
    file: PathBuf,
}

// === impl Check ===

impl Check {
    /// Reads the plan file and sends it to a server for validation. If no server is reachable, the
    /// plan is validated locally.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let path = self.file;
        let text = match text_file(&path) {
            Ok(text) => text,
            Err(source) => return Err(Error::Unreadable { path, source }),
        };
        let plan: Plan = match toml::from_str(&text) {
            Ok(plan) => plan,
            Err(error) => {
                let reason = reason(&text, &error);
                return Err(Error::NoPlan { path, reason });
            }
        };
        let request = plan.to_wire();
        // Check the plan's limits first. A plan beyond them may not fit into a request, and the
        // server would then refuse only its size. Every plan within them fits.
        if let Err(refusal) = berth_planning::instance_types(&request) {
            let reason = format!("{:.REASON_CHARS_MAX$}", refusal.to_string());
            return Err(Error::NoPlan { path, reason });
        }
        let served = session.client().validate_plan(request.clone()).await;
        let response = or_compute_locally(served, || {
            berth_planning::validate(&request, &berth_planning::catalogue_limits)
        })?;
        Ok(Box::new(Findings::from(response)))
    }
}

/// Formats a TOML parse error as a single line. The `toml` crate's own message takes five lines.
fn reason(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().map_or(0, |span| span.start);
    let before = text.bytes().take(start).filter(|byte| *byte == b'\n');
    let line = before.count();
    let unseen = invisible_character_hint(text.lines().nth(line).unwrap_or_default());
    let message = error.message();
    format!("line {}: {message:.REASON_CHARS_MAX$}{unseen}", line + 1)
}
