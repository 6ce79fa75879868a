//! Implements `berthctl claim set`, which changes a claim's description.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Change a claim's description
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl claim set shop/db-0 --description 'orders database, firewall rule 12'"
)]
pub struct Set {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// A description, up to 256 bytes, shown by `whohas`; '' removes it
    #[arg(long, value_name = "TEXT", value_parser = berthctl_common::options::description::text)]
    description: String,
    #[command(flatten)]
    change: Change,
}

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::SetDescriptionRequest {
            change: Some(self.change.to_wire()),
            claim: self.name.clone(),
            description: self.description,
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
