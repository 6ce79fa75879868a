//! Handles the call that returns the hash of this replica's history at a given revision.

use berth_domain::id::Revision;
use berth_domain::outcome::Refusal;
use berth_proto::v1;
use berthd_leader::Backend;
use berthd_replica::codec::hex;
use berthd_replica::failure::Failure;

pub(super) async fn hash_at(
    backend: &Backend,
    request: v1::HashAtRequest,
) -> Result<v1::HashAtResponse, Failure> {
    let history = backend.reads.history();
    let through = history.through();
    let revision = match request.revision {
        0 => through,
        requested => Revision(requested),
    };
    let member_id = backend.reads.read_stale(|_, status| status.member).await?;
    let found = match revision {
        // Revision 0 is a cluster without any changes yet, which has the default hash.
        Revision(0) => Some(Default::default()),
        revision => history.chain_at(revision).await?,
    };
    let chain = found.ok_or_else(|| Refusal::NotFound {
        what: "revision",
        name: format!("{revision} in this replica's history"),
    })?;
    Ok(v1::HashAtResponse {
        revision: revision.0,
        chain: hex(&chain.0),
        first_revision: history.floor().0,
        through_revision: through.0,
        member_id,
    })
}
