//! Implements `berthctl recover take-over`, which allows a recovered cluster to modify all of its
//! ENIs.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::recovery::TakenOver;
use berthctl_common::session::Session;

/// Let a recovered cluster change all its ENIs, even those on instances whose agents have not
/// reported
///
/// Berth does this automatically once at least one agent has reported, and every running instance
/// that carries Berth's ENIs has reported too. Never run this command in a recovery drill: the
/// restored test cluster would detach ENIs from the original cluster's pods.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl recover take-over --original-is-gone --reason 'the old nodes run no pods'"
)]
pub struct TakeOver {
    /// Confirm that no other cluster uses these ENIs
    #[arg(long, required = true)]
    original_is_gone: bool,
    #[command(flatten)]
    change: Change,
}

impl TakeOver {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let change = Some(self.change.to_wire());
        let answer = session
            .client()
            .take_over(v1::TakeOverRequest { change })
            .await?;
        Ok(Box::new(TakenOver(answer)))
    }
}
