//! Collects the release versions of the running programs. Each server reports its own version, and
//! the leader reports the versions of the agents.

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::output::view::releases::{Program, Releases};
use berthctl_common::session::{PAGE_SIZE, Session};

/// Returns all versions that could be determined, together with any errors that occurred.
pub(super) async fn collect(session: &Session) -> Releases {
    let mut releases = Releases::own();
    if let Err(error) = add_cluster(session, &mut releases).await {
        releases.errors.push(error.to_full_message());
    }
    releases
}

async fn add_cluster(session: &Session, releases: &mut Releases) -> Result<(), Error> {
    let first = session.client().cluster_status(Default::default()).await?;
    releases.cluster_version = Some(first.cluster_version);
    let others = first
        .members
        .iter()
        .filter(|member| member.id != first.member_id && !member.client_endpoint.is_empty());
    let endpoints = Vec::from_iter(others.map(|member| member.client_endpoint.clone()));
    let status = |client: berth_client::Client| async move {
        client.cluster_status(Default::default()).await
    };
    let mut views = vec![first.clone()];
    for (_, answer) in session.each(&endpoints, status).await? {
        match answer {
            Ok(view) => views.push(view),
            Err(error) => releases.errors.push(error.to_full_message()),
        }
    }
    for member in first.members {
        let view = views.iter().find(|view| view.member_id == member.id);
        releases.servers.push(Program {
            name: member.name,
            version: view.map(|view| view.version.clone()),
        });
    }
    let request = v1::ListSessionsRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    for agent in session.client().list_all(request).await?.items {
        releases.agents.push(Program {
            name: agent.node,
            version: agent.agent_version,
        });
    }
    Ok(())
}
