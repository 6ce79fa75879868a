//! The files of the repository, as paths and texts.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Built or kept by tools, or left by the manual's examples; never ours.
const SKIPPED: [&str; 5] = [
    "target",
    ".git",
    "node_modules",
    "berth-data",
    "report.html",
];

/// Files by their path from the repository's root, with `/` between; bytes that are not UTF-8 are an empty text.
#[derive(Debug, Default)]
pub struct Tree {
    files: BTreeMap<String, String>,
}

// === impl Tree ===

impl Tree {
    pub fn of_this_repository() -> io::Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../..")
            .canonicalize()?;
        let mut tree = Self::default();
        tree.read(&root, &root)?;
        Ok(tree)
    }

    /// A tree that was never on a disk.
    pub fn made_up<const N: usize>(files: [(&str, &str); N]) -> Self {
        let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        Self {
            files: files.into_iter().collect(),
        }
    }

    /// All files, sorted by path.
    pub fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files
            .iter()
            .map(|(path, text)| (path.as_str(), text.as_str()))
    }

    /// Rust that people wrote: generated files are left out.
    pub fn rust(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files()
            .filter(|(path, _)| path.ends_with(".rs") && !path.contains("/gen/"))
    }

    /// One file's text.
    pub fn text(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    fn read(&mut self, root: &Path, folder: &Path) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let path = entry.path();
            let kind = entry.file_type()?;
            let name = entry.file_name();
            // In a linked checkout .git is a file.
            if SKIPPED.iter().any(|skipped| name == *skipped) {
                continue;
            }
            if kind.is_dir() {
                self.read(root, &path)?;
            } else if kind.is_file() {
                let text = String::from_utf8(fs::read(&path)?).unwrap_or_default();
                self.files.insert(from_root(root, &path), text);
            }
        }
        Ok(())
    }
}

fn from_root(root: &Path, path: &Path) -> String {
    let inner: PathBuf = path.strip_prefix(root).unwrap_or(path).to_path_buf();
    let parts: Vec<String> = inner
        .iter()
        .map(|part| part.to_string_lossy().into_owned())
        .collect();
    parts.join("/")
}
