//! The leader ends reservations when their date has come.

use crate::backend::Backend;
use crate::wall_clock::now_wall_ms;
use berth_domain::command::{Command, Note, NoteVSwitch};
use berthd_replica::failure::Failure;
use berthd_replica::versions::server_proposal;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Until the process ends.
pub async fn supervise(backend: Backend) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if backend.reads.role().leads()
            && let Err(reason) = once(&backend).await
        {
            tracing::debug!(%reason, "due reservations did not end; trying again");
        }
    }
}

async fn once(backend: &Backend) -> Result<(), Failure> {
    let now = now_wall_ms();
    let due = backend.reads.read_stale(move |ledger, _| {
        let due = ledger
            .vswitches()
            .filter(|row| row.reservations().iter().any(|one| one.is_due(now)));
        // After a restore, an administrator may have to extend a reservation again.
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
