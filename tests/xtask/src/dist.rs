//! `cargo xtask dist`: what people install, without a container engine: a tarball, a Debian package and an image.
//!
//! The same programs, and the same system packages for the image, give the same bytes.

mod container;
mod contents;
mod deb;
mod files;
mod image;
mod licences;
mod system;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;
use crate::{bench, build};
use contents::Programs;

/// The release that is packed.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The dist chore's command line.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Where the packages go; target/dist by default
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Only this package; may be given more than once
    #[arg(long, value_name = "PACKAGE")]
    only: Vec<Package>,
    /// Packs the programs of this folder, for instance target/debug, instead of building them
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// The image's name
    #[arg(long, value_name = "NAME:TAG", default_value_t = format!("localhost/berth:{VERSION}"))]
    image: String,
}

/// What is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Package {
    /// Programs, systemd units and examples
    Tarball,
    /// The same for Debian and Ubuntu, with the user and the folders that they need
    Deb,
    /// An OCI archive, for `podman load` and `ctr images import`
    Image,
}

/// Writes the packages, and `SHA256SUMS` beside them.
pub fn run(arguments: Arguments) -> Result<bool> {
    let root = workspace::root()?;
    let out = match arguments.out {
        Some(folder) => folder,
        None => workspace::target()?.join("dist"),
    };
    let paths = match arguments.programs {
        Some(folder) => build::in_folder(&folder),
        None => built()?,
    };
    let programs = Programs::read(&root, &paths)?;
    let wanted = |package: Package| arguments.only.is_empty() || arguments.only.contains(&package);
    let architecture = system::architecture()?;
    let mut packages = Vec::new();
    if wanted(Package::Tarball) {
        let name = format!("berth-{VERSION}-linux-{architecture}");
        let files = contents::tarball(&root, &programs, &name)?;
        packages.push((format!("{name}.tar.gz"), files::gzip(&files.tar()?)?));
    }
    if wanted(Package::Deb) {
        let files = contents::debian(&root, &programs)?;
        let glibc = system::glibc(&paths)?;
        let package = deb::package(&root, &files, architecture, glibc.as_deref())?;
        packages.push((format!("berth_{VERSION}_{architecture}.deb"), package));
    }
    if wanted(Package::Image) {
        let settings = container::Settings::read(&root)?;
        let layers = [
            system::files(&paths)?,
            contents::image(&root, &programs, &settings)?,
        ];
        let image = image::archive(&arguments.image, architecture, &settings, &layers)?;
        packages.push((format!("berth-{VERSION}-image-{architecture}.tar"), image));
    }
    write(&out, &packages)?;
    Ok(true)
}

fn built() -> Result<build::Paths> {
    let interrupt = Interrupt::listen()?;
    let server = bench::trained_server(&interrupt)?;
    let mut paths = build::released(&interrupt)?;
    paths.insert("berthd", server);
    Ok(paths)
}

fn write(folder: &Path, packages: &[(String, Vec<u8>)]) -> Result<()> {
    let put = |name: &str, bytes: &[u8]| {
        let path = folder.join(name);
        let cannot = |error| Error::system(format!("cannot write {}", path.display()), &error);
        fs::write(&path, bytes).map_err(cannot)?;
        println!("{}", path.display());
        Ok(())
    };
    fs::create_dir_all(folder)
        .map_err(|error| Error::system(format!("cannot make {}", folder.display()), &error))?;
    let mut sums = String::new();
    for (name, bytes) in packages {
        put(name, bytes)?;
        sums.push_str(&format!("{}  {name}\n", files::sha256(bytes)));
    }
    put("SHA256SUMS", sums.as_bytes())
}
