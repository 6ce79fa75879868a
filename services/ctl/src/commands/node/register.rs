//! Implements `berthctl node register`, which adds a node to the ledger or changes its settings.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl node register worker-1 --zone a --identity i-0abc
  berthctl node register worker-2 --zone a --identity i-0def --instance-type ecs.g7.4xlarge --warm-target 10
  berthctl node register worker-3 --zone cn-hangzhou-h --identity i-0xyz --instance-type ecs.g7.4xlarge --pool web";

/// Register a node so that its pods can get addresses, or change the given settings of a registered
/// node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Register {
    /// The node's name in Kubernetes; it must match the node name in the CNI plugin's configuration
    name: String,
    /// The node's zone
    #[arg(long)]
    zone: String,
    /// The cloud instance ID or machine ID, which distinguishes the node from a re-created one of
    /// the same name [default: the node's name]
    #[arg(long, value_name = "ID")]
    identity: Option<String>,
    /// The node's instance type, which limits how many addresses it can have [default: no limit]
    #[arg(long, value_name = "TYPE")]
    instance_type: Option<String>,
    /// Register the node even if its instance type supports too few pods; see `berthctl capacity`
    #[arg(long)]
    allow_few_pods: bool,
    /// The node pool to join. The node's pods then get their addresses from ENIs, and --identity
    /// must be the cloud instance ID
    #[arg(
        long,
        value_name = "NAME",
        requires = "instance_type",
        requires = "identity"
    )]
    pool: Option<String>,
    /// How many warm (pre-allocated) addresses the node keeps ready for new pods, per IP family
    /// [default: 0]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    warm_target: Option<u32>,
    #[command(flatten)]
    change: Change,
}

// === impl Register ===

impl Register {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let named = field_mask::from_flags([
            ("zone", true),
            ("identity", self.identity.is_some()),
            ("instance_type", self.instance_type.is_some()),
            ("warm_target", self.warm_target.is_some()),
            ("pool", self.pool.is_some()),
        ]);
        let request = v1::RegisterNodeRequest {
            change: Some(self.change.to_wire()),
            identity: self.identity.unwrap_or_else(|| self.name.clone()),
            name: self.name,
            zone: self.zone,
            instance_type: self.instance_type.unwrap_or_default(),
            warm_target: self.warm_target.unwrap_or(0),
            allow_few_pods: self.allow_few_pods,
            pool: self.pool.unwrap_or_default(),
            update_mask: named,
        };
        let made = session.client().register_node(request).await?;
        Ok(Box::new(made))
    }
}
