//! Implements `berthctl claim set`, which changes a claim's description or an egress claim's
//! settings.

use berth_proto::v1;
use clap::{ArgGroup, Args};

use super::egress;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::description::Description;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl claim set shop/db-0 --description 'orders database, firewall rule 12'
  berthctl claim set shop/egress=partner --pod-labels 'app in (billing,export)'
  berthctl claim set shop/egress=partner --destination 203.0.113.0/24 --except 203.0.113.7,203.0.113.8
  berthctl claim set shop/egress=partner --except ''

Only the options that you give change. If a change gives a pod's calls to some host another source address, its open
connections to that host end.";

/// The command requires at least one of these options.
const SETTINGS: [&str; 6] = [
    "description",
    "pod_labels",
    "all_pods",
    "destinations",
    "except",
    "ports_per_node",
];

/// Change a claim's description, or an egress claim's pods, destinations and ports
#[derive(Debug, Args)]
#[command(
    after_help = EXAMPLES,
    group = ArgGroup::new("settings").args(SETTINGS).multiple(true).required(true)
)]
pub struct Set {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD or [CLUSTER/]NAMESPACE/egress=NAME
    #[arg(value_parser = super::name::parse)]
    name: String,
    #[command(flatten)]
    description: Description,
    #[command(flatten)]
    change: Change,
    #[command(flatten)]
    egress: egress::Settings,
}

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.egress.is_given() {
            let changed = self.egress.change(session, self.name, &self.change).await?;
            let described = self
                .description
                .apply_to_claim(session, changed, &self.change);
            return Ok(Box::new(described.await?));
        }
        let request = v1::SetDescriptionRequest {
            change: Some(self.change.to_wire()),
            claim: self.name.clone(),
            description: self.description.description.unwrap_or_default(),
            ..Default::default()
        };
        session.client().set_description(request).await?;
        let name = self.name;
        let stale = false;
        let claim = session
            .client()
            .get_claim(v1::GetClaimRequest { name, stale });
        Ok(Box::new(claim.await?))
    }
}
