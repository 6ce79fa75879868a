//! What is in each package, and where.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::container::Settings;
use super::crates::{self, Crate};
use super::files::Files;
use super::licences::{self, Licences};
use super::push::ImageName;
use crate::architecture::Architecture;
use crate::build::{PLUGIN, Paths};
use crate::error::{Error, Result};

/// The image that the chart's source names.
pub const CHART_IMAGE: &str = "localhost/berth";
const SERVER_CONFIG: &str = "services/server/config.example.toml";
/// The API for clients.
const PROTO: &str = "proto/berth/v1";
/// Where the units find programs that were installed by hand.
const BY_HAND: &str = "/usr/local/bin/";
const CONTROL: &str = "berthctl";
/// kubectl finds it as `kubectl berth`.
const KUBECTL_PLUGIN: &str = "kubectl-berth";
const UNITS: [&str; 2] = ["berth-agent.service", "berthd.service"];

/// In `deploy`; of a folder, all files.
const EXAMPLES: [&str; 8] = [
    "conflist.schema.json",
    "conflists",
    "monitoring",
    "observer.example.yaml",
    "operator.yaml",
    "plan.example.toml",
    "ram-policy.json",
    "shim",
];

#[derive(Debug, Default)]
pub struct Programs {
    /// Names and bytes.
    pub programs: Vec<(&'static str, Vec<u8>)>,
    /// Of everything that is linked into them.
    pub licences: Licences,
    pub crates: Vec<Crate>,
    pub rust_version: String,
}

/// For any Linux: all below one folder of this name.
pub fn tarball(root: &Path, programs: &Programs, name: &str) -> Result<Files> {
    let mut files = Files::default();
    for (program, bytes) in &programs.programs {
        files.file(format!("{name}/bin/{program}"), 0o755, bytes.clone());
    }
    files.link(format!("{name}/bin/{KUBECTL_PLUGIN}"), CONTROL);
    for unit in UNITS {
        let text = unit_text(root, unit, "../berthd.toml", BY_HAND)?;
        files.file(format!("{name}/systemd/{unit}"), 0o644, text);
    }
    let config = read(&root.join(SERVER_CONFIG))?;
    files.file(format!("{name}/berthd.toml"), 0o644, config);
    legal(
        root,
        programs,
        &mut files,
        &format!("{name}/LICENSE"),
        &format!("{name}/licences"),
    )?;
    copy(&root.join(PROTO), &mut files, &format!("{name}/{PROTO}"))?;
    examples(root, &mut files, name)?;
    Ok(files)
}

/// For Debian: each where Debian has its like. The plugin is also where Kubernetes' own packages have theirs.
pub fn debian(root: &Path, programs: &Programs) -> Result<Files> {
    let mut files = Files::default();
    for (program, bytes) in &programs.programs {
        let folder = match *program {
            PLUGIN => "usr/lib/cni",
            _ => "usr/bin",
        };
        files.file(format!("{folder}/{program}"), 0o755, bytes.clone());
    }
    files.link(format!("usr/bin/{KUBECTL_PLUGIN}"), CONTROL);
    files.link(
        format!("opt/cni/bin/{PLUGIN}"),
        format!("/usr/lib/cni/{PLUGIN}"),
    );
    for unit in UNITS {
        let text = unit_text(root, unit, "/etc/berth/berthd.toml", "/usr/bin/")?;
        files.file(format!("usr/lib/systemd/system/{unit}"), 0o644, text);
    }
    let config = read(&root.join(SERVER_CONFIG))?;
    files.file("etc/berth/berthd.toml", 0o644, config);
    legal(
        root,
        programs,
        &mut files,
        "usr/share/doc/berth/copyright",
        "usr/share/doc/berth/licences",
    )?;
    copy(
        &root.join(PROTO),
        &mut files,
        &format!("usr/share/berth/{PROTO}"),
    )?;
    examples(root, &mut files, "usr/share/doc/berth/examples")?;
    Ok(files)
}

pub fn image(root: &Path, programs: &Programs, settings: &Settings) -> Result<Files> {
    let mut files = Files::default();
    for (program, bytes) in &programs.programs {
        files.file(format!("usr/local/bin/{program}"), 0o755, bytes.clone());
    }
    files.folder(&*settings.volume, 0o700, settings.user);
    legal(
        root,
        programs,
        &mut files,
        "usr/share/doc/berth/copyright",
        "usr/share/doc/berth/licences",
    )?;
    Ok(files)
}

/// A unit that names the server's sample configuration and the programs where this package has them.
fn unit_text(root: &Path, unit: &str, config: &str, programs: &str) -> Result<String> {
    let path = root.join("deploy/systemd").join(unit);
    let text = String::from_utf8_lossy(&read(&path)?).into_owned();
    let sample = format!("../../{SERVER_CONFIG}");
    Ok(text.replace(&sample, config).replace(BY_HAND, programs))
}

/// Our licence, and the folder of the others'.
fn legal(
    root: &Path,
    programs: &Programs,
    files: &mut Files,
    ours: &str,
    others: &str,
) -> Result<()> {
    files.file(ours, 0o644, read(&root.join("LICENSE"))?);
    for (name, text) in &programs.licences {
        files.file(format!("{others}/{name}"), 0o644, text.clone());
    }
    Ok(())
}

fn examples(root: &Path, files: &mut Files, folder: &str) -> Result<()> {
    copy(
        &root.join("loadtest/scenarios"),
        files,
        &format!("{folder}/scenarios"),
    )?;
    for name in EXAMPLES {
        let path = root.join("deploy").join(name);
        copy(&path, files, &format!("{folder}/{name}"))?;
    }
    Ok(())
}

/// Helm expects all files below a folder with the chart's name.
/// The chart, with this image as its default.
pub fn chart(root: &Path, image: &ImageName) -> Result<Files> {
    let mut files = Files::default();
    copy(&root.join("deploy/chart"), &mut files, "berth")?;
    copy(&root.join("LICENSE"), &mut files, "berth/LICENSE")?;
    let values = read(&root.join("deploy/chart/values.yaml"))?;
    let values = String::from_utf8_lossy(&values);
    let default = format!("  repository: {CHART_IMAGE}\n  tag: \"\"");
    if !values.contains(&default) {
        return Err(Error::new(format!(
            "deploy/chart/values.yaml lacks these lines, so the packaged chart would name the wrong image; put them back:\n{default}"
        )));
    }
    // An empty tag follows the chart through `helm upgrade --reuse-values`.
    let tag = if image.tag == super::VERSION {
        ""
    } else {
        &image.tag
    };
    let named = format!("  repository: {}\n  tag: \"{tag}\"", image.repository);
    files.file(
        "berth/values.yaml",
        0o644,
        values.replacen(&default, &named, 1),
    );
    Ok(files)
}

/// Copies a file, or a folder with all that is in it.
fn copy(from: &Path, files: &mut Files, to: &str) -> Result<()> {
    if !from.is_dir() {
        files.file(to, 0o644, read(from)?);
        return Ok(());
    }
    for entry in fs::read_dir(from).map_err(|error| cannot_read(from, &error))? {
        let name = entry?.file_name();
        copy(
            &from.join(&name),
            files,
            &format!("{to}/{}", name.display()),
        )?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| cannot_read(path, &error))
}

fn cannot_read(path: &Path, error: &std::io::Error) -> Error {
    Error::system(format!("cannot read {}", path.display()), error)
}

// === impl Programs ===

impl Programs {
    pub fn read(root: &Path, paths: &Paths) -> Result<Self> {
        let programs = paths.iter().map(|(name, path)| Ok((*name, read(path)?)));
        let rustc = crates::output(Command::new("rustc").arg("--version"))?;
        let mut all = Self {
            programs: programs.collect::<Result<_>>()?,
            rust_version: rustc.split(' ').nth(1).unwrap_or_default().to_owned(),
            ..Self::default()
        };
        all.crates = crates::linked(root, all.architecture()?)?;
        all.licences = licences::all(&all.crates)?;
        Ok(all)
    }

    /// The bytes of berthctl.
    pub fn control(&self) -> Result<Vec<u8>> {
        let found = self.programs.iter().find(|(name, _)| *name == CONTROL);
        let (_, bytes) =
            found.ok_or_else(|| Error::new("berthctl is not among the programs; build it"))?;
        Ok(bytes.clone())
    }

    /// What all of them are built for.
    pub fn architecture(&self) -> Result<Architecture> {
        let mut found = None;
        for (name, bytes) in &self.programs {
            let this = Architecture::of_program(bytes).ok_or_else(|| {
                Error::new(format!("{name} is no Linux program for amd64 or arm64; name a folder that cargo has built into"))
            })?;
            let first = *found.get_or_insert(this);
            if first != this {
                return Err(Error::new(format!(
                    "{name} is for {this}, and other programs beside it are for {first}; give each architecture a folder of its own"
                )));
            }
        }
        found.ok_or_else(|| Error::new("there are no programs to pack"))
    }
}
