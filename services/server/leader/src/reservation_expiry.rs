//! Removes address reservations when they reach their end date. This runs on the leader.

use crate::backend::Backend;
use crate::wall_clock::now_wall_ms;
use berth_domain::command::{Command, Note, NoteVSwitch};
use berthd_replica::failure::Failure;
use berthd_replica::versions::server_proposal;
use std::time::Duration;

/// How often the leader checks for expired reservations.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically removes expired reservations while this replica is the leader. Never returns.
pub async fn supervise(backend: Backend) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if backend.reads.role().leads()
            && let Err(reason) = expire_reservations(&backend).await
        {
            tracing::debug!(%reason, "due reservations did not end; trying again");
        }
    }
}

async fn expire_reservations(backend: &Backend) -> Result<(), Failure> {
    let now = now_wall_ms();
    let due = backend.reads.read_stale(move |ledger, _| {
        let due = ledger.vswitches().filter(|row| {
            row.reservations()
                .iter()
                .any(|reservation| reservation.is_due(now))
        });
        // Do not expire reservations during a recovery. The restore may have lost an extension,
        // which an administrator then has to repeat.
        due.filter(|_| !ledger.is_recovering())
            .map(|row| row.name.clone())
            .collect::<Vec<_>>()
    });
    for name in due.await? {
        let command = Command::NoteVSwitch(NoteVSwitch {
            name,
            note: Note::Lapse(now),
        });
        backend
            .admission
            .propose(server_proposal(
                "a reservation reached its end date",
                command,
            ))
            .await?
            .result?;
    }
    Ok(())
}
