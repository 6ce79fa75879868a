//! What the image needs beside our programs, taken from this machine's Debian packages: iptables-legacy for hosts whose firewall uses
//! it, the C library and others that `ldd` names, the authorities that clouds and collectors are trusted by, and the licences of all of these.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::Files;
use crate::build::Paths;
use crate::error::{Error, Result};

const TOOLS: [&str; 2] = ["/usr/sbin/iptables-legacy", "/usr/sbin/ip6tables-legacy"];
/// What the package ships. The bundle in /etc/ssl also has what this machine's administrator trusts.
const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";
const BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";
/// Without it the C library asks name servers first, also for localhost.
const NAMES: (&str, &str) = ("etc/nsswitch.conf", "hosts: files dns\n");

/// This machine's, as Debian and OCI call it.
pub fn architecture() -> Result<&'static str> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => Err(Error::new(format!("there are no packages for {other}"))),
    }
}

/// The image's lower layer, for these programs.
pub fn files(programs: &Paths) -> Result<Files> {
    let mut files = Files::default();
    files.folder("tmp", 0o1777, 0);
    files.file(BUNDLE, 0o644, authorities()?);
    files.file(NAMES.0, 0o644, NAMES.1);
    let mut tools = iptables_extensions()?;
    tools.extend(TOOLS.map(str::to_owned));
    let mut taken = BTreeSet::from_iter(tools.clone());
    let ours = programs.values().map(PathBuf::as_path);
    for program in ours.chain(tools.iter().map(Path::new)) {
        taken.extend(libraries(program)?);
    }
    for path in &taken {
        files.file(&path[1..], 0o755, read(path)?);
    }
    taken.insert(AUTHORITIES.to_owned());
    for package in packages(&taken)? {
        let licence = format!("/usr/share/doc/{package}/copyright");
        files.file(&licence[1..], 0o644, read(&licence)?);
    }
    Ok(files)
}

/// iptables loads one for each kind of match and target, also to list rules that others wrote.
fn iptables_extensions() -> Result<Vec<String>> {
    let folder = format!("/usr/lib/{}-linux-gnu/xtables", std::env::consts::ARCH);
    let entries = fs::read_dir(&folder).map_err(|error| missing(&folder, &error))?;
    let paths = entries.filter_map(|entry| entry.ok()?.path().into_os_string().into_string().ok());
    Ok(paths.collect())
}

/// The oldest release of the GNU C library that has all that these programs use: "2.34"; none for static ones.
pub fn glibc(programs: &Paths) -> Result<Option<String>> {
    let output = Command::new("grep")
        .args([
            "--text",
            "--only-matching",
            "--no-filename",
            "GLIBC_2[.][0-9]*",
        ])
        .args(programs.values())
        .output()
        .map_err(|error| Error::system("cannot run grep", &error))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let minors = said
        .lines()
        .filter_map(|line| line.rsplit('.').next()?.parse::<u32>().ok());
    Ok(minors.max().map(|minor| format!("2.{minor}")))
}

/// Where those are that it is linked to; none for a static one.
fn libraries(program: &Path) -> Result<Vec<String>> {
    let output = Command::new("ldd")
        .arg(program)
        .env("LC_ALL", "C")
        .output()
        .map_err(|error| Error::system("cannot run ldd", &error))?;
    let said = String::from_utf8_lossy(&output.stdout);
    if said.contains("not found") {
        let program = program.display();
        return Err(Error::new(format!("{program} misses a library:\n{said}")));
    }
    Ok(paths(&said))
}

/// Of lines such as `libm.so.6 => /lib/x86_64-linux-gnu/libm.so.6 (0x00007f285b737000)`.
fn paths(said: &str) -> Vec<String> {
    let words = said
        .lines()
        .filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    words.map(str::to_owned).collect()
}

fn authorities() -> Result<Vec<u8>> {
    let folder = fs::read_dir(AUTHORITIES).map_err(|error| missing(AUTHORITIES, &error))?;
    let paths: BTreeSet<_> = folder
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    let mut bundle = Vec::new();
    for path in paths {
        bundle.extend(read(&path.to_string_lossy())?);
    }
    Ok(bundle)
}

/// Debian packages that these files are of. Those of /lib may be listed under /usr/lib.
fn packages(files: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let under_usr = files.iter().map(|path| format!("/usr{path}"));
    let output = Command::new("dpkg-query")
        .arg("--search")
        .args(files)
        .args(under_usr)
        .output()
        .map_err(|error| missing("dpkg-query", &error))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let names = said.lines().filter_map(|line| line.split(':').next());
    Ok(names.map(str::to_owned).collect())
}

fn read(path: &str) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| missing(path, &error))
}

fn missing(path: &str, error: &std::io::Error) -> Error {
    Error::system(
        format!(
            "the image takes {path} from a Debian or Ubuntu with the packages iptables and ca-certificates; \
             elsewhere leave it out with `--only tarball --only deb`"
        ),
        error,
    )
}
