//! A quiet leader of a large cluster. The rows come from `quiet-leader`, which has the operator tests' API server.

use berth_testkit_core::measurement::Section;

use super::Bench;
use crate::build;
use crate::error::Result;

const PROGRAM: &str = "quiet-leader";

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Section>> {
    let mut command = build::tool(PROGRAM)?;
    // The folder is removed even if the program is killed.
    let scratch = super::servers::Servers::new("quiet", bench.data)?;
    command
        .env("BERTH_BIN_DIR", &bench.programs.folder)
        .env("TMPDIR", scratch.root().canonicalize()?);
    let running = bench.load.spawn(PROGRAM, command, "quiet")?;
    running.finish(String::new)
}
