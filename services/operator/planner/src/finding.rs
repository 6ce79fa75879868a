//! Defines the finding, which is the operator's message to administrators. It says what the servers
//! are waiting for, and which commands fix the problem.

/// Once a finding has this many fixes, further fixes for individual nodes are left out.
const NODES_MAX: usize = 12;

/// Explains what the servers are waiting for. If `fixes` is empty, no administrator needs to act,
/// because the problem resolves itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// A sentence that names the servers concerned, their nodes, and the state of their data.
    pub cause: String,
    /// Everything that an administrator must do, in order.
    pub fixes: Vec<Fix>,
}

/// The Helm release that a finding's commands refer to.
pub struct Release<'a> {
    pub name: &'a str,
    pub namespace: &'a str,
}

/// The reason why a server's pod cannot start on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The node's kubelet has stopped reporting.
    Silent,
    Cordoned,
    /// The node has a taint with this key, which the servers do not tolerate.
    Tainted(String),
    /// The node has a condition that no command removes, such as disk pressure.
    Condition(String),
    /// The servers' node selector or affinity excludes the node. `labels` lists the labels that the
    /// node lacks, as `KEY=VALUE`. The list is empty if adding labels is not a simple fix.
    Unselected {
        labels: Vec<String>,
    },
    /// The file system that contains this folder is mounted read-only.
    ReadOnly(String),
}

/// One thing that an administrator must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fix {
    /// Removes an obstacle from the named node.
    Node(String, Obstacle),
    /// Restarts the kubelet, so that it registers its Node again. This is for a machine that is
    /// still running after its Node was deleted.
    RestartKubelet(String),
    AddNode,
    /// Scales the StatefulSet to this size.
    Scale(usize),
    /// Raises the Helm value `replicas`.
    RaiseReplicas,
    /// Lets the named PersistentVolume bind to a restored PVC.
    FreeVolume(String),
    /// Rolls back the Helm release, because a server cannot start with the current values or image.
    RollBack,
    /// Shows why the named server does not work.
    InspectServer(String),
    /// Shows why the agent of the named node does not work.
    InspectAgent(String),
    /// Deletes the named server's PVC and pod, so that the server rejoins with an empty volume.
    Rejoin(String),
    Recover,
    Restore,
    /// Decides what happens to an unused ledger (Berth's database) that was found on a disk, such
    /// as the ledger of an earlier installation. The administrator either adopts it or dismisses
    /// it.
    ContinueOtherLedger,
    /// Starts over with an empty ledger, because the installation has lost all its data.
    BeginAnew,
}

impl Finding {
    pub(crate) fn new(cause: impl Into<String>, fixes: impl IntoIterator<Item = Fix>) -> Self {
        let mut distinct = Vec::new();
        for fix in fixes {
            // Limit the message's length, because a large cluster can have thousands of unreachable
            // nodes. The omitted nodes are named later, once the first ones are fixed.
            let is_too_many = distinct.len() >= NODES_MAX
                && matches!(fix, Fix::Node(..) | Fix::RestartKubelet(_));
            if !is_too_many && !distinct.contains(&fix) {
                distinct.push(fix);
            }
        }
        Self {
            cause: cause.into(),
            fixes: distinct,
        }
    }

    /// Returns the message for administrators.
    pub fn text(&self, release: &Release) -> String {
        let mut text = self.cause.clone();
        for (at, fix) in self.fixes.iter().enumerate() {
            text += if at == 0 { ". " } else { ". Also: " };
            text += &fix.text(release);
        }
        text
    }
}

impl Fix {
    fn text(&self, release: &Release) -> String {
        let Release { name, namespace } = release;
        let kubectl = format!("kubectl --namespace {namespace}");
        let roll_back = format!("`helm rollback {name} --namespace {namespace}`");
        match self {
            Self::Node(node, Obstacle::Silent) => format!(
                "Node {node} does not answer: bring it back. If it is gone for good, switch it off and run `kubectl delete node {node}`"
            ),
            Self::Node(node, Obstacle::Condition(condition)) => format!("Node {node} takes no pods because of {condition}: see `kubectl describe node {node}`"),
            Self::Node(node, Obstacle::Cordoned) => {
                format!("Node {node} is cordoned: run `kubectl uncordon {node}`")
            }
            Self::Node(node, Obstacle::Tainted(key)) => {
                format!("Node {node} has the taint {key}: run `kubectl taint node {node} {key}-`")
            }
            Self::Node(node, Obstacle::Unselected { labels }) if labels.is_empty() => format!(
                "The Helm value server.nodeSelector or server.affinity excludes node {node}: change it back, for example with {roll_back}"
            ),
            Self::Node(node, Obstacle::Unselected { labels }) => format!(
                "The Helm value server.nodeSelector excludes node {node}: change it back, or run `kubectl label node {node} {}`",
                labels.join(" ")
            ),
            Self::Node(node, Obstacle::ReadOnly(folder)) => format!(
                "The disk of node {node} is read-only: repair it, and there run `mount -o remount,rw $(findmnt --noheadings --output TARGET --target {folder})`"
            ),
            Self::RestartKubelet(node) => format!(
                "The Node {node} was deleted, but its machine still runs: switch it off, or there run `systemctl restart kubelet`"
            ),
            Self::AddNode => "Add a node that can run a server".to_owned(),
            Self::Scale(size) => format!("Run `{kubectl} scale statefulset berth --replicas={size}`"),
            Self::RaiseReplicas => format!(
                "The Helm value replicas leaves a voter out: run `helm upgrade {name} CHART --namespace {namespace} --reuse-values --set replicas=3`"
            ),
            Self::FreeVolume(volume) => format!(
                "The PersistentVolume {volume} belongs to an earlier claim: run `kubectl patch persistentvolume {volume} --patch '{{\"spec\":{{\"claimRef\":{{\"uid\":null}}}}}}'`"
            ),
            Self::RollBack => format!("A server cannot start with the present Helm values or image. If the last upgrade caused that, run {roll_back}"),
            Self::InspectServer(server) => {
                format!("See `{kubectl} describe pod {server}` and `{kubectl} logs {server}`")
            }
            Self::InspectAgent(node) => format!(
                "The agent of node {node} has not reported: see `{kubectl} get pods --field-selector spec.nodeName={node}`"
            ),
            Self::Rejoin(server) => format!(
                "To let it join again without these data, run `{kubectl} delete persistentvolumeclaim/data-{server} pod/{server} --wait=false`"
            ),
            Self::Recover => "Run `kubectl berth recover`".to_owned(),
            Self::Restore => "Run `kubectl berth restore`".to_owned(),
            Self::ContinueOtherLedger => "To continue with it, run `kubectl berth recover --other-ledger continue`; to go on without \
                it, run `kubectl berth recover --other-ledger dismiss`"
                .to_owned(),
            Self::BeginAnew => format!(
                "If you have a backup, run `kubectl berth restore`. To begin anew, run `{kubectl} delete configmap --ignore-not-found \
                 berth-cluster berth-members berth-copy berth-rebuild && {kubectl} delete pods --selector app.kubernetes.io/name=berth,app.kubernetes.io/component=server`"
            ),
        }
    }
}
