//! Hands a command over to the `berthd` binary. This is needed for commands that read or write a
//! server's data directory, which berthctl cannot do itself.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use berthctl_common::error::Error;
use berthctl_common::output::{Document, Format};
use berthctl_common::session::Session;

/// Replaces this process with `berthd VERB ARGUMENTS`. Returns only on failure.
///
/// # Errors
/// Returns `NoServer` if `berthd` cannot be executed. Also fails if `berthd` does not support the
/// chosen output format.
pub fn run<const N: usize>(
    session: &Session,
    verb: [&str; N],
    arguments: Vec<OsString>,
) -> Result<Box<dyn Document>, Error> {
    let program = berth_context::berthd();
    let mut command = Command::new(&program);
    command.args(verb);
    command.args(match session.format() {
        Format::Json => &["-o", "json"][..],
        Format::Table | Format::Wide => &[],
        _ => {
            return Err(Error::with_remedy(
                "this command does not support the output format given with -o",
                "use -o table or -o json",
            ));
        }
    });
    let source = command.args(arguments).exec();
    Err(Error::NoServer { program, source })
}
