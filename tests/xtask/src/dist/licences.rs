//! The licences of everything that is linked into the programs: most want their text to go with them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::crates::{Crate, output};
use crate::error::Result;

/// How the files with these texts begin, in capitals.
const NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];
/// The plugin contains the C library. These are its notices and its licence, as Debian has them.
const GLIBC: &str = "/usr/share/doc/libc6/copyright";
const LGPL: &str = "/usr/share/common-licenses/LGPL-2.1";

/// Names and texts of files.
pub type Licences = Vec<(&'static str, Vec<u8>)>;

/// Those of our dependencies, of Rust's own library, and of the C library.
pub fn all(crates: &[Crate]) -> Result<Licences> {
    let mut licences = vec![("dependencies.txt", of_packages(crates))];
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]))?;
    let sysroot = PathBuf::from(sysroot.trim());
    let library = sysroot.join("share/doc/rust/COPYRIGHT-library.html");
    for (name, path) in [
        ("rust.html", &*library),
        ("glibc.txt", Path::new(GLIBC)),
        ("LGPL-2.1.txt", Path::new(LGPL)),
    ] {
        licences.extend(fs::read(path).ok().map(|text| (name, text)));
    }
    Ok(licences)
}

/// Each text once, under the names of all that have it.
fn of_packages(packages: &[Crate]) -> Vec<u8> {
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in packages.iter().filter(|item| item.source.is_some()) {
        let name = format!("{} {}", package.name, package.version);
        let mut found = package.manifest_path.parent().map_or(Vec::new(), texts_in);
        if found.is_empty() {
            let lines = package.license.iter().chain(&package.repository);
            found.push(lines.map(|line| format!("{line}\n")).collect());
        }
        for text in found {
            texts.entry(text).or_default().insert(name.clone());
        }
    }
    let line = "=".repeat(80);
    let section = |(text, names): (String, BTreeSet<String>)| {
        let names: Vec<String> = names.into_iter().collect();
        format!(
            "{line}\n{}\n{line}\n\n{}\n\n",
            names.join(", "),
            text.trim_end()
        )
    };
    texts
        .into_iter()
        .map(section)
        .collect::<String>()
        .into_bytes()
}

fn texts_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let is_licence = |path: &PathBuf| {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_uppercase();
        path.is_file() && NAMES.iter().any(|begin| name.starts_with(begin))
    };
    let files = entries.map(|entry| entry.path()).filter(is_licence);
    files
        .filter_map(|path| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned()))
        .collect()
}
