//! Implements `berthctl capacity`, which shows how many pods fit on a node of an instance type.

use berth_proto::v1;
use clap::{Args, ValueEnum};
use serde::Deserialize;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl capacity ecs.g7.4xlarge
  berthctl capacity ecs.g7.large --mode exclusive
  berthctl capacity ecs.g6.4xlarge --dual-stack --mode shared
  berthctl capacity ecs.g7.4xlarge --rdma --rdma-enis 1 -o json

PODS is the limit set by the instance type. --max-pods only changes how much room is left for host-network pods.
STATIC is the number of pods that can have a static address: on shared ENIs, all but one address of each ENI.
OWN ENI is the number of pods that can have an ENI of their own; with a trunk ENI they are in addition to PODS.
ENI CLASSES is how many combinations of vSwitch and security groups a node can serve at once, its pool's among them. Each takes whole ENIs.
No server is needed, but a server that runs with --cloud also knows instance types that are newer than this release.
The exit status is 1 if a node of this type cannot join in any of the modes shown.";

/// Show how many pods fit on a node of an instance type, and whether Berth supports that type
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Capacity {
    /// The instance type, for example ecs.g7.4xlarge
    #[arg(value_name = "INSTANCE_TYPE")]
    instance_type: String,
    /// Show only this ENI mode [default: all three]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Assume that pods have both IPv4 and IPv6 addresses
    #[arg(long)]
    dual_stack: bool,
    /// Assume that some ENIs are reserved for eRDMA (elastic RDMA)
    #[arg(long)]
    rdma: bool,
    /// The number of eRDMA interfaces that the instance type supports (EriQuantity in the cloud
    /// API); the built-in catalogue does not have this number
    #[arg(long, value_name = "COUNT", requires = "rdma")]
    rdma_enis: Option<u32>,
    /// The kubelet's maxPods [default: the value that the cloud sets]
    #[arg(long, value_name = "COUNT")]
    max_pods: Option<u32>,
}

/// Returns `served`, the server's response. If no server was reachable, calls `compute_locally`
/// instead, which computes the response locally from the built-in catalogue of instance types.
pub fn or_compute_locally<T, E: ToString>(
    served: Result<T, berth_client::Error>,
    compute_locally: impl FnOnce() -> Result<T, E>,
) -> Result<T, berth_client::Error> {
    let refused = |why: E| v1::Refusal {
        code: v1::RefusalCode::Invalid.into(),
        message: why.to_string(),
        ..v1::Refusal::default()
    };
    match served {
        Err(berth_client::Error::Unreachable { .. }) => {
            compute_locally().map_err(|why| berth_client::Error::Refused(Box::new(refused(why))))
        }
        served => served,
    }
}

/// How a node provides ENIs to its pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Many pods share one ENI
    #[default]
    Shared,
    /// Like shared, plus a trunk ENI for pods that need an ENI of their own
    #[serde(alias = "shared+trunk")]
    #[value(alias = "shared+trunk")]
    Trunk,
    /// Each pod has its own ENI
    Exclusive,
}

// === impl Mode ===

impl Mode {
    /// Returns the mode's name in the API.
    pub fn to_wire(self) -> String {
        let mode = match self {
            Self::Shared => v1::EniMode::Shared,
            Self::Trunk => v1::EniMode::SharedTrunk,
            Self::Exclusive => v1::EniMode::Exclusive,
        };
        mode.into()
    }
}

// === impl Capacity ===

impl Capacity {
    /// Requests the capacity from any server, or computes it locally if no server is reachable.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::CapacityRequest {
            instance_type: self.instance_type,
            mode: self.mode.map(Mode::to_wire).unwrap_or_default(),
            dual_stack: self.dual_stack,
            rdma: self.rdma,
            rdma_enis: self.rdma_enis,
            max_pods: self.max_pods,
        };
        let served = session.client().capacity(request.clone()).await;
        let response = or_compute_locally(served, || {
            berth_planning::capacity(&request, &berth_planning::catalogue_limits)
        })?;
        Ok(Box::new(response))
    }
}
