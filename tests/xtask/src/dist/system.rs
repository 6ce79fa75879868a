//! What the image needs beside our programs, taken from Debian packages: iptables-legacy for hosts whose firewall uses it, the
//! libraries that the programs link to, the authorities that clouds and collectors are trusted by, and the licences of all of these.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::Files;
use super::foreign;
use crate::architecture::Architecture;
use crate::build::{PLUGIN, Paths};
use crate::error::{Error, Result};

const TOOLS: [&str; 2] = ["/usr/sbin/iptables-legacy", "/usr/sbin/ip6tables-legacy"];
/// What the package ships. The bundle in /etc/ssl also has what this machine's administrator trusts.
const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";
const DOCUMENTS: &str = "usr/share/doc";
const BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";
/// Without it the C library asks name servers first, also for localhost.
const NAMES: (&str, &str) = ("etc/nsswitch.conf", "hosts: files dns\n");

/// Fails if the system below `root` lacks what an image takes from it, so that nobody compiles in vain.
pub fn check_machine(root: &Path) -> Result<()> {
    for path in TOOLS.iter().chain(&[AUTHORITIES, "/usr/bin/dpkg-query"]) {
        let path = root.join(&path[1..]);
        fs::metadata(&path).map_err(|error| missing(&path, &error))?;
    }
    libraries(&root.join(&TOOLS[0][1..])).map(drop)
}

/// The image's lower layer, for these programs. For this machine's architecture it has this machine's files.
pub fn files(architecture: Architecture, programs: &Paths) -> Result<Files> {
    if !libraries(&programs[PLUGIN])?.is_empty() {
        return Err(Error::new(format!(
            "{PLUGIN} is linked dynamically, so no pod would start on a node with another C library; build it from this checkout, \
             on a machine with a static glibc (Debian's libc6-dev, or glibc-static)"
        )));
    }
    let root = if architecture.is_native() {
        PathBuf::from("/")
    } else {
        foreign::unpacked(architecture)?
    };
    let taken = needed(&root, &architecture.triplet(), programs)?;
    let mut files = Files::default();
    files.folder("tmp", 0o1777, 0);
    files.file(BUNDLE, 0o644, authorities()?);
    files.file(NAMES.0, 0o644, NAMES.1);
    for (path, source) in &taken {
        files.file(&path[1..], 0o755, read(source)?);
    }
    let mut of_this_machine = BTreeSet::from([AUTHORITIES.to_owned()]);
    if architecture.is_native() {
        of_this_machine.extend(taken.into_keys())
    } else {
        add_licences(&mut files, &root, names_in(&root.join(DOCUMENTS))?)?
    }
    add_licences(&mut files, Path::new("/"), packages(&of_this_machine)?)?;
    Ok(files)
}

fn add_licences(files: &mut Files, root: &Path, packages: BTreeSet<String>) -> Result<()> {
    for package in packages {
        let licence = format!("{DOCUMENTS}/{package}/copyright");
        files.file(&licence, 0o644, read(&root.join(&licence))?);
    }
    Ok(())
}

/// The tools, and all libraries that they and our programs load: where each goes in the image, and where it is below `root`.
fn needed(root: &Path, triplet: &str, programs: &Paths) -> Result<BTreeMap<String, PathBuf>> {
    // iptables loads one for each kind of match and target, also to list rules that others wrote.
    let extensions = format!("usr/lib/{triplet}/xtables");
    let names = names_in(&root.join(&extensions))?.into_iter();
    let tools = names
        .map(|name| format!("/{extensions}/{name}"))
        .chain(TOOLS.map(str::to_owned));
    let mut taken: BTreeMap<_, _> = tools
        .map(|path| (path.clone(), root.join(&path[1..])))
        .collect();
    let mut unread: Vec<PathBuf> = taken.values().chain(programs.values()).cloned().collect();
    while let Some(file) = unread.pop() {
        for library in libraries(&file)? {
            // The loader is named by its path, which may be a link that leaves `root`.
            let name = library.rsplit('/').next().unwrap_or_default();
            let source =
                ["lib", "usr/lib"].map(|folder| root.join(folder).join(triplet).join(name));
            let source = source.into_iter().find(|path| path.exists()).ok_or_else(|| {
                let (file, root) = (file.display(), root.display());
                Error::new(format!("{file} needs {name}, which is not in {root}'s lib/{triplet}; build it without that library"))
            })?;
            let path = Path::new("/lib").join(triplet).join(&library);
            if taken
                .insert(path.display().to_string(), source.clone())
                .is_none()
            {
                unread.push(source);
            }
        }
    }
    Ok(taken)
}

fn names_in(folder: &Path) -> Result<BTreeSet<String>> {
    let entries = fs::read_dir(folder).map_err(|error| missing(folder, &error))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    Ok(names.collect())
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
        // The plugin contains its own.
        .args(programs.values().filter(|path| !path.ends_with(PLUGIN)))
        .output()
        .map_err(|error| Error::system("cannot run grep", &error))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let minors = said
        .lines()
        .filter_map(|line| line.rsplit('.').next()?.parse::<u32>().ok());
    Ok(minors.max().map(|minor| format!("2.{minor}")))
}

/// The names of the libraries that it links to, and its loader's path; none for a static one. Unlike ldd, readelf knows every architecture.
fn libraries(program: &Path) -> Result<Vec<String>> {
    let output = Command::new("readelf")
        .args(["--wide", "--dynamic", "--program-headers"])
        .arg(program)
        .env("LC_ALL", "C")
        .output()
        .map_err(|error| Error::system("cannot run readelf; install binutils", &error))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let names = said.lines().filter_map(|line| {
        let (_, name) = line
            .split_once("Shared library: [")
            .or_else(|| line.split_once("program interpreter: "))?;
        name.strip_suffix(']')
    });
    Ok(names.map(str::to_owned).collect())
}

fn authorities() -> Result<Vec<u8>> {
    let folder = Path::new(AUTHORITIES);
    let mut bundle = Vec::new();
    for name in names_in(folder)? {
        bundle.extend(read(&folder.join(name))?);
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
        .map_err(|error| missing(Path::new("dpkg-query"), &error))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let names = said.lines().filter_map(|line| line.split(':').next());
    Ok(names.map(str::to_owned).collect())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| missing(path, &error))
}

fn missing(path: &Path, error: &std::io::Error) -> Error {
    let path = path.display();
    Error::system(
        format!(
            "the image takes {path} from a Debian or Ubuntu with the packages iptables and ca-certificates; \
             elsewhere name the other packages with `--only`"
        ),
        error,
    )
}
