//! Implements `berthctl bgp`, which manages the routers to which nodes announce pod addresses.

mod set;
mod values;

use berth_proto::v1;
use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

const SESSIONS: &str = "\
Examples:
  berthctl bgp sessions
  berthctl bgp sessions --filter 'state!=Established'

STATE is Unknown while the node's agent has not reported the session.
SINCE is when the session was established or lost.
ROUTES is the number of prefixes sent to the router.
GRACEFUL RESTART shows whether the router keeps them while the agent restarts.";

/// The subcommands of `berthctl bgp`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Set(Box<set::Set>),
    /// List the BGP peers; -o wide shows all their settings
    #[command(after_help = "Example:\n  berthctl bgp list -o wide")]
    List(Freshness),
    /// List each node's BGP session with each peer, and show why a session is down
    #[command(after_help = SESSIONS)]
    Sessions,
    /// Delete a BGP peer. The nodes close their sessions, and the router drops their routes
    #[command(after_help = "Example:\n  berthctl bgp delete tor --reason 'router replaced'")]
    Delete {
        /// The peer's name
        name: String,
        #[command(flatten)]
        change: Change,
    },
}

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let client = session.client();
        match self {
            Self::Set(command) => command.run(session).await,
            Self::List(Freshness { stale }) => {
                let request = v1::ListBgpPeersRequest {
                    stale,
                    with_sessions: false,
                };
                let all = client.list_bgp_peers(request).await?;
                Ok(Box::new(List::new(all.peers, all.revision)))
            }
            Self::Sessions => sessions(session).await,
            Self::Delete { name, change } => {
                let request = v1::DeleteBgpPeerRequest {
                    change: Some(change.to_wire()),
                    name: name.clone(),
                };
                let done = client.delete_bgp_peer(request).await?;
                Ok(Box::new(Done::deleted("BGP peer", name, done.revision)))
            }
        }
    }
}

async fn sessions(session: &Session) -> Result<Box<dyn Document>, Error> {
    let request = v1::ListBgpPeersRequest {
        stale: false,
        with_sessions: true,
    };
    let all = session.client().list_bgp_peers(request).await?;
    let mut list = List::new(all.sessions, all.revision);
    if !all.peers.is_empty() {
        list.none = Some(
            "no BGP sessions, because no peer selects a node; compare `berthctl bgp list` with `berthctl node list`",
        );
    }
    Ok(Box::new(list))
}
