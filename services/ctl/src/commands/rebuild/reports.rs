//! Waits for the nodes to report their pods to the rebuilt cluster.
//!
//! If a node does not report, this module never declares it dead. Only the leader or a user may
//! decide that.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use berth_client::Client;
use berth_conventions::output::note;
use berth_proto::v1;

use super::servers::Servers;
use super::{Options, POLL_EVERY, ask};
use crate::commands::login::Login;
use crate::kubernetes::node::Node;
use crate::kubernetes::port_forward::PortForwards;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::Format;
use berthctl_common::output::view::rebuild::Rebuilt;
use berthctl_common::session::{PAGE_SIZE, Session};

/// The lifetime of the certificate that is obtained after a rebuild. It matches the default of
/// `berthctl login`, because the user keeps using this certificate.
const LOGIN_FOR: Duration = Duration::from_secs(12 * 3_600);
const QUESTION: &str = "Every Kubernetes Node is registered with Berth. Are you sure that no other machine still runs pods of this cluster?";

pub async fn wait(
    servers: &Servers,
    options: &Options,
    connection: &Connection,
) -> Result<Rebuilt, Error> {
    let login = Login {
        context: servers.context.clone(),
        namespace: Some(servers.namespace.clone()),
        lives: LOGIN_FOR,
    };
    login.run().await?;
    let mut tunnelled = connect(servers, connection)?;
    note("waiting for the nodes to report their pods");
    let began = Instant::now();
    let (mut state, is_more_to_come) = loop {
        let is_late = began.elapsed() > servers.timeout;
        match fetch_state(servers, tunnelled.session.client()).await {
            Ok((state, is_more_to_come)) if is_late || !is_more_to_come => {
                break (state, is_more_to_come);
            }
            Ok(_) => {}
            Err(error) if is_late => return Err(error),
            Err(error) => {
                error.ignore_if_transient()?;
                // Reconnect, because we may have no port-forward to the leader. That happens if the
                // leader's server has restarted, or if its port-forward was too slow to open and we
                // skipped it.
                if let Ok(reopened) = connect(servers, connection) {
                    tunnelled = reopened;
                }
            }
        }
        tokio::time::sleep(POLL_EVERY).await;
    };
    // Wait until every reachable Node has reported before we confirm that there are no unknown
    // nodes. A Node that has not reported may be a new machine that reuses an old node's name. The
    // recovery treats such a machine as unknown, so our confirmation would stop it from waiting for
    // that machine.
    if !is_more_to_come
        && can_confirm(&state)
        && (options.confirm_unknown_nodes || (!options.yes && ask(QUESTION)?))
    {
        let request = v1::ConfirmNodeRequest {
            change: Some(v1::Change {
                request_id: String::new(),
                reason: options.reason(),
            }),
            node: String::new(),
            unknown_nodes: true,
        };
        let client = tunnelled.session.client();
        client.confirm_node(request).await?;
        state.status = client.get_recovery(Default::default()).await?;
    }
    if waits_for_deleted_nodes(&servers.nodes, &state.status) {
        note("waiting for the servers to give up the deleted Nodes, which takes about 100 seconds");
    }
    while waits_for_deleted_nodes(&servers.nodes, &state.status)
        && began.elapsed() < servers.timeout
    {
        tokio::time::sleep(POLL_EVERY).await;
        state.status = tunnelled
            .session
            .client()
            .get_recovery(Default::default())
            .await?;
    }
    Ok(state)
}

/// Returns true if the recovery is only waiting for nodes that were deleted from Kubernetes, so
/// that it will finish without the user's help.
fn waits_for_deleted_nodes(nodes: &[Node], status: &v1::GetRecoveryResponse) -> bool {
    let is_deleted = |waiting: &v1::WaitingNode| {
        waiting.command.is_empty() && nodes.iter().all(|node| node.name != waiting.name)
    };
    let open = status
        .recovery
        .as_ref()
        .filter(|recovery| recovery.closed_revision == 0);
    open.is_some_and(|recovery| !recovery.unknown_nodes && recovery.waiting.iter().all(is_deleted))
}

/// A session with the servers, and the `kubectl port-forward` processes that it depends on.
struct Tunnelled {
    session: Session,
    _forwards: PortForwards,
}

fn connect(servers: &Servers, connection: &Connection) -> Result<Tunnelled, Error> {
    let forwards = PortForwards::through(&servers.kubectl, &servers.namespace)?;
    let connection = Connection {
        endpoints: forwards.tunnels.keys().cloned().collect(),
        tunnels: forwards.tunnels.clone(),
        tls: Default::default(),
        ..connection.clone()
    };
    let session = Session::open(&connection, Format::Table)?;
    Ok(Tunnelled {
        session,
        _forwards: forwards,
    })
}

/// Fetches the recovery's current state. The returned flag is true if a reachable node has not
/// reported yet.
async fn fetch_state(servers: &Servers, client: &Client) -> Result<(Rebuilt, bool), Error> {
    let nodes = Node::list(&servers.kubectl)?;
    // List the registered nodes before reading the recovery's status. A node that registers between
    // the two calls is then still counted as missing.
    let registered = registered_nodes(client).await?;
    let status = client.get_recovery(Default::default()).await?;
    Ok(compare(&nodes, &registered, status))
}

fn compare(
    nodes: &[Node],
    registered: &BTreeSet<String>,
    status: v1::GetRecoveryResponse,
) -> (Rebuilt, bool) {
    let waiting: BTreeSet<&String> = status
        .recovery
        .iter()
        .flat_map(|recovery| &recovery.waiting)
        .map(|node| &node.name)
        .collect();
    let is_unregistered = |node: &&Node| !registered.contains(&node.name);
    let mut answering = nodes.iter().filter(|node| node.is_reachable);
    let is_more_to_come =
        answering.any(|node| is_unregistered(&node) || waiting.contains(&node.name));
    let unregistered = nodes.iter().filter(is_unregistered);
    let state = Rebuilt {
        unregistered_nodes: unregistered.map(|node| node.name.clone()).collect(),
        status,
    };
    (state, is_more_to_come)
}

/// Returns true if it is safe to confirm to the servers that there are no unknown nodes.
///
/// The backup does not contain Nodes that joined later. The recovery waits for such Nodes only
/// because our confirmation is still missing. So every Kubernetes Node must register before we
/// confirm.
fn can_confirm(state: &Rebuilt) -> bool {
    let recovery = state.status.recovery.as_ref();
    state.unregistered_nodes.is_empty() && recovery.is_some_and(|recovery| recovery.unknown_nodes)
}

async fn registered_nodes(client: &Client) -> Result<BTreeSet<String>, Error> {
    let request = v1::ListNodesRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let nodes = client.list_all(request).await?.items;
    Ok(nodes.into_iter().map(|node| node.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: while Kubernetes has a Node that Berth has not heard of, the unknown nodes are not confirmed, even if that Node is off.
    #[test]
    fn a_node_that_joined_after_the_backup_is_never_confirmed() {
        let judge = |registered: &[&str], is_reachable: bool| {
            let node = Node {
                name: "new".into(),
                is_reachable,
                ..Node::default()
            };
            let recovery = v1::RecoveryState {
                unknown_nodes: true,
                ..Default::default()
            };
            let status = v1::GetRecoveryResponse {
                recovery: Some(recovery),
                ..Default::default()
            };
            let registered = registered.iter().map(ToString::to_string).collect();
            let (state, is_more_to_come) = compare(&[node], &registered, status);
            (can_confirm(&state), is_more_to_come)
        };
        assert_eq!(judge(&[], true), (false, true));
        assert_eq!(judge(&[], false), (false, false));
        assert_eq!(judge(&["new"], true), (true, false), "the control");
    }
}
