//! The context of one CNI call.

use berth_client::Client;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::features::announce::Announcer;
use crate::features::flows::Flows;
use crate::kernel::Kernel;
use crate::pods::Pods;
use crate::scan::Scanner;
use crate::session::Session;

/// What every call brings beside its message.
#[derive(Clone)]
pub struct Call {
    pub session: &'static Session,
    pub pods: &'static Pods,
    pub kernel: &'static Kernel,
    pub scanner: &'static Scanner,
    pub cluster: &'static Cluster,
    pub announcer: &'static Announcer,
    pub flows: Option<&'static Flows>,
    /// The way to the servers, in the caller's trace and time.
    pub client: Client,
    /// The caller's `traceparent`, which a queued DEL keeps; empty = there is none.
    pub traceparent: String,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// `CNI_NETNS`; empty = the shim has none, or did not say.
    pub sandbox: String,
    /// Berth makes the pod's interface, and not only its addresses.
    pub makes_link: bool,
}
