//! `cargo xtask dist`: a whole release, made without a container engine. Only `--push` needs skopeo and helm.
//!
//! The same programs, and the same system packages for the image, give the same bytes.

mod container;
mod contents;
mod crates;
mod deb;
mod files;
mod foreign;
mod image;
mod licences;
mod push;
mod sbom;
mod system;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use crate::architecture::Architecture;
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;
use crate::{bench, build};
use contents::Programs;
use push::ImageName;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The start of the name of the one package that is a program.
const CONTROL_PREFIX: &str = "berthctl-linux-";

#[derive(Debug, Args)]
pub struct Arguments {
    /// Where the packages go; target/dist by default
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Only this package; may be given more than once
    #[arg(long, value_name = "PACKAGE")]
    only: Vec<Package>,
    /// Builds for these processors, such as amd64,arm64; this machine's by default. One image serves them all
    #[arg(
        long,
        value_name = "ARCHITECTURE",
        value_delimiter = ',',
        conflicts_with = "programs"
    )]
    arch: Vec<Architecture>,
    /// Packs the programs of this folder, for instance target/debug, instead of building them; once for each architecture
    #[arg(long, value_name = "FOLDER")]
    programs: Vec<PathBuf>,
    /// Builds the server twice more, to optimise it by a profile of itself under load; only for this machine's processor
    #[arg(long, conflicts_with = "programs")]
    profile_guided: bool,
    /// Only an image for a first try: it is unoptimised, builds much faster, and is marked as not for production
    #[arg(long, conflicts_with = "profile_guided")]
    quick: bool,
    /// The image's name, which the packaged chart gets too. The default tag is the version, or VERSION-quick
    #[arg(long, value_name = "NAME[:TAG]", default_value = contents::CHART_IMAGE)]
    image: String,
    /// Pushes the image, and the chart to NAME/charts. Log in first with `skopeo login` and `helm registry login`
    #[arg(long, conflicts_with_all = ["only", "quick"])]
    push: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Package {
    /// Programs, systemd units and examples
    Tarball,
    /// The same for Debian and Ubuntu, with the user and the folders that they need
    Deb,
    /// An archive for `docker load`, `podman load` and `ctr images import`, and berthctl as a single file
    Image,
    /// The Helm chart, packaged; it needs no build
    Chart,
    /// The crates in the programs, as CycloneDX
    Sbom,
}

/// Writes the packages, and `SHA256SUMS` beside them.
pub fn run(mut arguments: Arguments) -> Result<bool> {
    let root = workspace::root()?;
    let mut settings = container::Settings::read(&root)?;
    let mut tag = VERSION.to_owned();
    if arguments.quick {
        if arguments
            .only
            .iter()
            .any(|package| *package != Package::Image)
        {
            return Err(Error::new(
                "--quick makes only the image; leave out --quick or --only",
            ));
        }
        arguments.only = vec![Package::Image];
        settings.mark_as_quick();
        tag += "-quick";
    }
    let out = match arguments.out.take() {
        Some(folder) => folder,
        None => workspace::target()?.join("dist"),
    };
    let wanted = |package: Package| arguments.only.is_empty() || arguments.only.contains(&package);
    let name = ImageName::new(&arguments.image, &tag);
    if wanted(Package::Image) {
        system::check_machine(Path::new("/"))?;
    }
    if arguments.push {
        name.check_push()?;
    }
    let builds = match arguments.programs.is_empty() {
        _ if arguments.only == [Package::Chart] => Vec::new(),
        true => built(&arguments)?,
        false => arguments
            .programs
            .iter()
            .map(|folder| build::in_folder(folder))
            .collect(),
    };
    let mut packages = Vec::new();
    let mut layers = BTreeMap::new();
    for (architecture, (paths, programs)) in by_architecture(&root, builds)? {
        if wanted(Package::Tarball) {
            let name = format!("berth-{VERSION}-linux-{architecture}");
            let files = contents::tarball(&root, &programs, &name)?;
            packages.push((format!("{name}.tar.gz"), files::gzip(&files.tar()?)?));
        }
        if wanted(Package::Sbom) {
            let name = format!("berth-{VERSION}-linux-{architecture}.cdx.json");
            packages.push((name, format!("{:#}\n", sbom::document(&programs)).into()));
        }
        if wanted(Package::Deb) {
            let files = contents::debian(&root, &programs)?;
            let glibc = system::glibc(&paths)?;
            let package = deb::package(&root, &files, architecture, glibc.as_deref())?;
            packages.push((format!("berth_{VERSION}_{architecture}.deb"), package));
        }
        if wanted(Package::Image) {
            packages.push((
                format!("{CONTROL_PREFIX}{architecture}"),
                programs.control()?,
            ));
            let upper = contents::image(&root, &programs, &settings)?;
            layers.insert(
                architecture,
                vec![system::files(architecture, &paths)?, upper],
            );
        }
    }
    let architectures = Vec::from_iter(layers.keys().map(Architecture::to_string)).join("-");
    let image_file = format!("berth-{tag}-image-{architectures}.tar");
    let chart_file = format!("berth-{VERSION}.tgz");
    if wanted(Package::Image) {
        let archive = image::archive(&name.to_string(), &settings, &layers)?;
        packages.push((image_file.clone(), archive));
    }
    if wanted(Package::Chart) {
        let chart = files::gzip(&contents::chart(&root, &name)?.tar()?)?;
        packages.push((chart_file.clone(), chart));
    }
    write(&out, &packages)?;
    // The standard output has only the files' paths, for scripts.
    if arguments.push {
        name.push(&out.join(image_file), &out.join(chart_file))?;
        eprintln!("\nTo install it:\n  {}", name.install_command());
    } else if wanted(Package::Image) {
        eprintln!(
            "\n{}",
            name.instructions(&out.join(image_file), layers.len())
        );
    }
    if arguments.quick {
        eprintln!("\nThis image is not for production. For that, build one without --quick.");
    }
    Ok(true)
}

/// The server is optimised by a profile only where this machine can run it.
fn built(arguments: &Arguments) -> Result<Vec<build::Paths>> {
    let profile = if arguments.quick { "quick" } else { "release" };
    let profile_guided = arguments.profile_guided;
    let interrupt = Interrupt::listen()?;
    let mut architectures = BTreeSet::from_iter(arguments.arch.iter().copied());
    if architectures.is_empty() {
        architectures.insert(Architecture::native()?);
    }
    // A missing cross compiler shows before the long native build.
    let (native, foreign): (Vec<_>, Vec<_>) = architectures
        .into_iter()
        .partition(|architecture| architecture.is_native());
    if profile_guided && native.is_empty() {
        return Err(Error::new(
            "--profile-guided must run the server; add this machine's processor to --arch, or leave the option out",
        ));
    }
    let mut builds = Vec::new();
    for architecture in foreign {
        builds.push(build::released(architecture, profile, &interrupt)?);
    }
    for architecture in native {
        let server = profile_guided.then(|| bench::trained_server(&interrupt));
        let server = server.transpose()?;
        let mut paths = build::released(architecture, profile, &interrupt)?;
        paths.extend(server.map(|server| ("berthd", server)));
        builds.push(paths);
    }
    Ok(builds)
}

fn by_architecture(
    root: &Path,
    builds: Vec<build::Paths>,
) -> Result<BTreeMap<Architecture, (build::Paths, Programs)>> {
    let mut all = BTreeMap::new();
    for paths in builds {
        let programs = Programs::read(root, &paths)?;
        let architecture = programs.architecture()?;
        if all.insert(architecture, (paths, programs)).is_some() {
            return Err(Error::new(format!(
                "two folders of --programs are for {architecture}; leave one out"
            )));
        }
    }
    Ok(all)
}

fn write(folder: &Path, packages: &[(String, Vec<u8>)]) -> Result<()> {
    let put = |name: &str, bytes: &[u8]| {
        let path = folder.join(name);
        let cannot = |error| Error::system(format!("cannot write {}", path.display()), &error);
        fs::write(&path, bytes).map_err(cannot)?;
        if name.starts_with(CONTROL_PREFIX) {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).map_err(cannot)?;
        }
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
