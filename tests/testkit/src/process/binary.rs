//! Finds the built programs, and refuses those that are older than their sources.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use berth_testkit_core::sources;
use parking_lot::Mutex;

use super::Error;

/// These programs start the `berthd` that lies beside them.
const STARTING_A_SERVER: [&str; 2] = ["berthctl", "berth-loadtest"];

/// The programs that this process has already compared with their sources.
static CURRENT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Returns the path of a program in `BERTH_BIN_DIR`, or else in the folder of the test's own build.
/// `name` may also be the absolute path of another build's program.
pub fn binary(name: &str) -> Result<PathBuf, Error> {
    let chosen_folder = env::var_os("BERTH_BIN_DIR").map(PathBuf::from);
    let is_chosen = chosen_folder.is_some() || Path::new(name).is_absolute();
    let path = chosen_folder.unwrap_or_else(beside_the_test).join(name);
    if !path.is_file() {
        return Err(Error::NotBuilt(path));
    }
    check_age(&path, is_chosen)?;
    let server = path.with_file_name("berthd");
    if STARTING_A_SERVER.contains(&name) && server.is_file() {
        check_age(&server, is_chosen)?;
    }
    Ok(path)
}

/// [`binary`] for a test, which fails if the program is missing or outdated.
pub fn program(name: &str) -> PathBuf {
    binary(name).unwrap_or_else(|error| panic!("{error}"))
}

/// Refuses an outdated program. One that the user has chosen may be another release's, so it passes
/// unless cargo has listed its sources beside it.
fn check_age(program: &Path, is_chosen: bool) -> Result<(), Error> {
    if CURRENT.lock().contains(program) {
        return Ok(());
    }
    let files = match sources::listed_for(program) {
        Some(listed) => listed,
        None if is_chosen => Vec::new(),
        None => sources::of_all_programs(),
    };
    sources::check(program, &files).map_err(Error::Outdated)?;
    CURRENT.lock().insert(program.to_owned());
    Ok(())
}

fn beside_the_test() -> PathBuf {
    let test = env::current_exe().unwrap_or_default();
    let folder = test.parent().unwrap_or(Path::new("."));
    let is_deps = folder.file_name().is_some_and(|name| name == "deps");
    let folder = if is_deps {
        folder.parent().unwrap_or(folder)
    } else {
        folder
    };
    folder.to_owned()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::{Duration, UNIX_EPOCH};

    use super::{Path, binary, check_age};

    fn create(path: &Path, modified_s: u64) {
        let modified = UNIX_EPOCH + Duration::from_secs(modified_s);
        File::create(path).unwrap().set_modified(modified).unwrap();
    }

    /// Promise: a program that is older than a listed source is refused, with that source and the
    /// build command. It passes once it is built again (control).
    #[test]
    fn an_outdated_program_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let [program, source] = ["tool", "my main.rs"].map(|name| folder.path().join(name));
        let escaped = source.to_str().unwrap().replace(' ', "\\ ");
        let name = program.to_str().unwrap();
        let rule = format!("{name}: /deleted.rs {escaped}\n");
        fs::write(program.with_extension("d"), rule).unwrap();
        create(&program, 1);
        create(&source, 2);
        let refusal = binary(name).unwrap_err().to_string();
        assert!(
            refusal.contains("my main.rs; run `cargo build"),
            "{refusal}"
        );

        create(&program, 3);
        assert_eq!(binary(name).unwrap(), program);
    }

    /// Promise: a program without a list of sources is compared with all shipped code, unless the
    /// user has chosen it.
    #[test]
    fn only_a_chosen_program_needs_no_list() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("tool");
        create(&program, 1);
        assert!(check_age(&program, false).is_err());
        assert!(check_age(&program, true).is_ok());
    }
}
