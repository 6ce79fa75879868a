//! Implements `berthctl recover force`, which runs `berthd` to create a new cluster from one
//! server's data.

use std::ffi::OsString;

use clap::Args;

use crate::commands::offline;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Create a new cluster from one server's data, after the majority of the servers is permanently
/// lost; runs `berthd`
///
/// Run it on that server's machine while berthd is stopped. --plan changes nothing, and shows which
/// nodes the new cluster would wait for. `--help` shows the help of `berthd recover force`.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  berthctl recover force /var/lib/berth/data --plan\n  \
                  berthctl recover force /var/lib/berth/data --into /var/lib/berth/anew --confirm 8c1f… --reason 'two disks died'"
)]
pub struct Force {
    /// The data directory, followed by --plan or by --into DIRECTORY --confirm CLUSTER_ID --reason
    /// TEXT
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGUMENTS"
    )]
    arguments: Vec<OsString>,
}

// === impl Force ===

impl Force {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        offline::run(session, ["recover", "force"], self.arguments)
    }
}
