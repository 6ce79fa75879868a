//! The context that the handlers of one CNI call share.

use berth_client::Client;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::features::announce::Announcer;
use crate::features::flows::Flows;
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::scan::Scanner;
use crate::session::Session;

/// The context of one CNI call: the agent's shared components, and the call's deadline, trace and
/// network namespace.
#[derive(Clone)]
pub struct Call {
    pub session: &'static Session,
    pub pods: &'static Pods,
    pub kernel: &'static Kernel,
    pub scanner: &'static Scanner,
    pub cluster: &'static Cluster,
    pub announcer: &'static Announcer,
    pub flows: Option<&'static Flows>,
    /// The client for the servers, set up with this call's deadline and trace context.
    pub client: Client,
    /// The call's W3C trace context, or empty if it has none. It is stored with a DEL that has to
    /// be queued.
    pub traceparent: String,
    /// The time by which the agent must reply, shortly before the plugin stops waiting.
    pub deadline: Instant,
    /// The path of the pod's network namespace, from `CNI_NETNS`. Empty if the plugin did not send
    /// one.
    pub sandbox: String,
    /// True if Berth creates the pod's interface, and false if it only assigns the addresses.
    pub makes_link: bool,
}
