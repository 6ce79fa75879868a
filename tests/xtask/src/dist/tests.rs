//! The packages, opened and compared with what should be in them.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::container::Settings;
use super::contents::{self, Programs};
use super::files::{Files, sha256};
use super::push::ImageName;
use super::{VERSION, crates, deb, image, sbom, system};
use crate::architecture::Architecture::{self, Amd64, Arm64};
use crate::build::PROGRAMS;
use crate::workspace;

/// Path to (mode, owner, bytes or the link's target).
type Opened = BTreeMap<String, (u32, u64, Vec<u8>)>;

/// Each is a text with its name.
fn programs() -> Programs {
    let program = |name| (name, format!("the program {name}").into_bytes());
    Programs {
        programs: PROGRAMS.map(program).into(),
        licences: vec![("dependencies.txt", b"all of them".to_vec())],
        ..Programs::default()
    }
}

fn untar(bytes: &[u8]) -> Opened {
    let mut archive = tar::Archive::new(bytes);
    let entries = archive.entries().expect("an archive");
    let open = |entry: std::io::Result<tar::Entry<'_, &[u8]>>| {
        let mut entry = entry.expect("an entry");
        let path = entry.path().expect("a path").display().to_string();
        let mut bytes = Vec::new();
        match entry.link_name().expect("a link or not") {
            Some(target) => bytes.extend(target.display().to_string().into_bytes()),
            None => drop(entry.read_to_end(&mut bytes).expect("its bytes")),
        }
        let header = entry.header();
        let (mode, owner) = (
            header.mode().expect("a mode"),
            header.uid().expect("an owner"),
        );
        (path, (mode, owner, bytes))
    };
    entries.map(open).collect()
}

fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut child = Command::new("gzip")
        .arg("--decompress")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("gzip");
    let mut input = child.stdin.take().expect("its input");
    std::thread::scope(|scope| {
        scope.spawn(move || input.write_all(bytes).expect("it reads"));
        child.wait_with_output().expect("it ends").stdout
    })
}

/// The members of an `ar` archive.
fn unar(mut bytes: &[u8]) -> BTreeMap<String, Vec<u8>> {
    bytes = bytes.strip_prefix(b"!<arch>\n").expect("an ar archive");
    let mut members = BTreeMap::new();
    while !bytes.is_empty() {
        let (line, rest) = bytes.split_at(60);
        let line = std::str::from_utf8(line).expect("text");
        assert!(line.ends_with("`\n"), "{line:?}");
        let size: usize = line[48..58].trim().parse().expect("a size");
        members.insert(line[..16].trim().to_owned(), rest[..size].to_vec());
        bytes = &rest[(size + size % 2).min(rest.len())..];
    }
    members
}

/// A program of the right text that everybody may run.
fn has_program(opened: &Opened, path: &str) -> bool {
    let name = path.rsplit('/').next().expect("a name");
    let wanted = (0o755, 0, format!("the program {name}").into_bytes());
    opened.get(path) == Some(&wanted)
}

fn text(opened: &Opened, path: &str) -> String {
    let (mode, owner, bytes) = opened
        .get(path)
        .unwrap_or_else(|| panic!("{path} is missing"));
    assert_eq!((*mode, *owner), (0o644, 0), "{path}");
    String::from_utf8(bytes.clone()).expect("text")
}

/// Promise: the tarball has every program, and units that name its own sample of a configuration.
#[test]
fn the_tarball_is_whole() {
    let root = workspace::root().unwrap();
    let files = contents::tarball(&root, &programs(), "berth-1").unwrap();
    let opened = untar(&files.tar().unwrap());
    for name in PROGRAMS {
        assert!(
            has_program(&opened, &format!("berth-1/bin/{name}")),
            "{name}"
        );
    }
    assert_eq!(opened["berth-1/bin/kubectl-berth"].2, b"berthctl");
    assert!(text(&opened, "berth-1/LICENSE").contains("Apache License"));
    assert!(text(&opened, "berth-1/systemd/berthd.service").contains(" ../berthd.toml "));
    assert!(text(&opened, "berth-1/berthd.toml").contains("data_dir"));
    text(&opened, "berth-1/systemd/berth-agent.service");
    text(&opened, "berth-1/licences/dependencies.txt");
    text(&opened, "berth-1/scenarios/churn.toml");
    text(&opened, "berth-1/proto/berth/v1/allocator.proto");
    text(&opened, "berth-1/shim/shim.py");
    text(&opened, "berth-1/plan.example.toml");
    text(&opened, "berth-1/conflists/10-berth-bridge.conflist");
    assert_eq!(files.tar().unwrap(), files.tar().unwrap());
}

/// Promise: the Debian package has what systemd and container runtimes look for, and the scripts that dpkg runs.
#[test]
fn the_debian_package_is_whole() {
    let root = workspace::root().unwrap();
    let files = contents::debian(&root, &programs()).unwrap();
    let package = deb::package(&root, &files, Arm64, Some("2.34")).unwrap();
    let members = unar(&package);
    assert_eq!(members["debian-binary"], b"2.0\n");
    let control = untar(&gunzip(&members["control.tar.gz"]));
    assert!(text(&control, "control").contains("Architecture: arm64\n"));
    assert!(text(&control, "control").contains("libc6 (>= 2.34)"));
    assert!(
        ["postinst", "postrm", "prerm"]
            .iter()
            .all(|script| control[*script].0 == 0o755)
    );
    let data = untar(&gunzip(&members["data.tar.gz"]));
    for file in text(&control, "conffiles").lines() {
        text(&data, &file[1..]);
    }
    for name in [
        "berthd",
        "berthctl",
        "berth-agent",
        "berth-loadtest",
        "berth-operator",
    ] {
        assert!(has_program(&data, &format!("usr/bin/{name}")), "{name}");
    }
    assert!(has_program(&data, "usr/lib/cni/berth-cni"));
    assert_eq!(data["opt/cni/bin/berth-cni"].2, b"/usr/lib/cni/berth-cni");
    assert_eq!(data["usr/bin/kubectl-berth"].2, b"berthctl");
    text(&data, "usr/share/berth/proto/berth/v1/allocator.proto");
    let unit = text(&data, "usr/lib/systemd/system/berthd.service");
    assert!(unit.contains("ExecStart=/usr/bin/berthd --config /etc/berth/berthd.toml"));
}

/// Follows a descriptor; its digest and size must be right.
fn blob<'a>(archive: &'a Opened, descriptor: &Value) -> &'a [u8] {
    let digest = descriptor["digest"].as_str().expect("a digest");
    let digest = digest.strip_prefix("sha256:").expect("SHA-256");
    let bytes = &archive[&format!("blobs/sha256/{digest}")].2;
    assert_eq!(sha256(bytes), digest);
    assert_eq!(descriptor["size"], bytes.len());
    bytes
}

/// Promise: every digest in the image is right, its layers are what was put in, and it runs as deploy/Containerfile says.
#[test]
fn the_image_is_whole() {
    let root = workspace::root().unwrap();
    let settings = Settings::read(&root).unwrap();
    let mut system = Files::default();
    system.file(
        "usr/sbin/iptables-legacy",
        0o755,
        "the program iptables-legacy",
    );
    let upper = contents::image(&root, &programs(), &settings).unwrap();
    let layers = BTreeMap::from([(Amd64, vec![system, upper])]);
    let archive = || image::archive("localhost/berth:1", &settings, &layers).unwrap();
    let opened = untar(&archive());
    assert_eq!(archive(), archive(), "the same files give the same bytes");

    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
    let index = json(&opened["index.json"].2);
    let manifest = json(blob(&opened, &index["manifests"][0]));
    let config = json(blob(&opened, &manifest["config"]));
    let mut inside = Opened::new();
    for (at, layer) in manifest["layers"]
        .as_array()
        .expect("layers")
        .iter()
        .enumerate()
    {
        let tar = gunzip(blob(&opened, layer));
        assert_eq!(
            config["rootfs"]["diff_ids"][at],
            format!("sha256:{}", sha256(&tar))
        );
        inside.extend(untar(&tar));
    }
    assert!(has_program(&inside, "usr/sbin/iptables-legacy"));
    for name in PROGRAMS {
        assert!(
            has_program(&inside, &format!("usr/local/bin/{name}")),
            "{name}"
        );
    }
    let (mode, owner, _) = inside["var/lib/berth/"];
    assert_eq!((mode, owner), (0o700, 65532), "the volume is the user's");
    let config = &config["config"];
    assert_eq!(config["User"], "65532:65532");
    assert_eq!(config["Entrypoint"], serde_json::json!(["berthd"]));
    assert_eq!(config["Env"][1], "BERTH_DATA_DIR=/var/lib/berth");
    assert!(config["Volumes"]["/var/lib/berth"].is_object());
    assert!(config["ExposedPorts"]["7400/tcp"].is_object());
}

/// Promise: Docker's manifest leads to the image's layers, and to a label that only the quick image has.
#[test]
fn docker_finds_the_image_and_its_mark() {
    let mut settings = Settings::read(&workspace::root().unwrap()).unwrap();
    let layers = BTreeMap::from([(Amd64, vec![Files::default()])]);
    let labels = |settings: &Settings| {
        let opened = untar(&image::archive("localhost/berth:1", settings, &layers).unwrap());
        let file = |path: &Value| &opened[path.as_str().unwrap()].2;
        let images: Value = serde_json::from_slice(&opened["manifest.json"].2).unwrap();
        assert_eq!(images[0]["RepoTags"][0], "localhost/berth:1");
        let config: Value = serde_json::from_slice(file(&images[0]["Config"])).unwrap();
        let layer = sha256(&gunzip(file(&images[0]["Layers"][0])));
        assert_eq!(config["rootfs"]["diff_ids"][0], format!("sha256:{layer}"));
        config["config"]["Labels"].to_string()
    };
    assert_eq!(labels(&settings), "null");
    settings.mark_as_quick();
    assert!(labels(&settings).contains("not for production"));
}

/// Promise: the printed commands push every architecture, to the registry that the image's name has, or else to an example.
#[test]
fn the_instructions_follow_the_name() {
    let of = |name, count| ImageName::new(name, "1").instructions("my dist/a.tar".as_ref(), count);
    let local = of("localhost/berth", 1);
    assert!(local.contains("docker load --input 'my dist/a.tar'\n"));
    assert!(local.contains("docker tag localhost/berth:1 registry.example.org/berth:1\n"));
    let named = of("example.com:5000/berth", 1);
    assert!(named.contains(".tar'\n  docker push example.com:5000/berth:1\n"));
    let both = of("example.com/berth:2", 2);
    assert!(both.contains("--all oci-archive:'my dist/a.tar' docker://example.com/berth:2\n"));
}

/// Promise: one name leads to a manifest for each architecture, and each of them to that architecture's files.
#[test]
fn one_image_serves_both_architectures() {
    let settings = Settings::read(&workspace::root().unwrap()).unwrap();
    let layers = [Amd64, Arm64].map(|architecture| {
        let mut files = Files::default();
        files.file("built-for", 0o644, architecture.to_string());
        (architecture, vec![files])
    });
    let opened = untar(&image::archive("localhost/berth:1", &settings, &layers.into()).unwrap());
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
    let named = json(&opened["index.json"].2)["manifests"].take();
    assert_eq!(named.as_array().map(Vec::len), Some(1));
    assert_eq!(
        named[0]["annotations"]["io.containerd.image.name"],
        "localhost/berth:1"
    );
    let index = json(blob(&opened, &named[0]));
    for (at, architecture) in ["amd64", "arm64"].into_iter().enumerate() {
        let descriptor = &index["manifests"][at];
        assert_eq!(descriptor["platform"]["architecture"], architecture);
        let manifest = json(blob(&opened, descriptor));
        assert_eq!(
            json(blob(&opened, &manifest["config"]))["architecture"],
            architecture
        );
        let layer = untar(&gunzip(blob(&opened, &manifest["layers"][0])));
        assert_eq!(text(&layer, "built-for"), architecture);
    }
}

/// Promise: packages are named after their programs' architecture; a mixed folder, and a file that is no program, are refused.
#[test]
fn the_programs_tell_their_architecture() {
    let own = std::fs::read(std::env::current_exe().unwrap()).unwrap()[..64].to_vec();
    let built_for = |machine: u8| [&own[..18], &[machine, 0]].concat();
    let of = |server: &[u8], client: &[u8]| {
        let programs = vec![("berthd", server.to_vec()), ("berthctl", client.to_vec())];
        let found = Programs {
            programs,
            ..Programs::default()
        }
        .architecture();
        found.map_err(|error| error.to_string())
    };
    assert_eq!(of(&own, &own), Ok(Architecture::native().unwrap()));
    assert_eq!(of(&built_for(183), &built_for(183)), Ok(Arm64));
    let mixed = of(&built_for(62), &built_for(183)).unwrap_err();
    assert!(mixed.contains("berthctl is for arm64"), "{mixed}");
    assert!(
        of(&own, b"#!/bin/sh")
            .unwrap_err()
            .contains("berthctl is no Linux program")
    );
}

/// Promise: the packaged chart has this release's version and the files of its folders, and names the image.
#[test]
fn the_chart_is_whole() {
    let packed = |image| {
        let image = ImageName::new(image, VERSION);
        let files = contents::chart(&workspace::root().unwrap(), &image).unwrap();
        untar(&files.tar().unwrap())
    };
    let tagged = text(&packed("example.com/berth:2"), "berth/values.yaml");
    assert!(tagged.contains("  repository: example.com/berth\n  tag: \"2\""));
    let opened = packed("example.com:5000/berth");
    let values = text(&opened, "berth/values.yaml");
    assert!(values.contains("  repository: example.com:5000/berth\n  tag: \"\""));
    assert!(text(&opened, "berth/Chart.yaml").contains(&format!("\nversion: {VERSION}\n")));
    text(&opened, "berth/templates/server.yaml");
    text(&opened, "berth/definitions/vswitch.yaml");
}

/// Promise: a machine without Debian's files, and a push without a registry, are refused before the build, each with its remedy.
#[test]
fn what_is_missing_shows_before_the_build() {
    let refusal = system::check_machine("/nowhere".as_ref()).unwrap_err();
    assert!(refusal.to_string().contains("the packages iptables"));
    let refusal = ImageName::new("localhost/berth", "1")
        .check_push()
        .unwrap_err();
    assert!(refusal.to_string().contains("add --image"));
}

/// Promise: the SBOM has the programs and what they link, but no crate of tests, builds, macros or other systems.
#[test]
fn the_sbom_lists_what_is_linked() {
    let root = workspace::root().unwrap();
    let mut programs = programs();
    programs.crates = crates::linked(&root, Architecture::native().unwrap()).unwrap();
    let sbom = sbom::document(&programs);
    let all = |list: &str| sbom[list].as_array().unwrap().iter();
    let named = |name: &str| all("components").find(|one| one["name"] == name);
    let (server, sled) = (named("berthd").unwrap(), named("sled").unwrap());
    assert_eq!(
        server["hashes"][0]["content"],
        sha256(b"the program berthd")
    );
    assert_eq!(sled["purl"], "pkg:cargo/sled@0.34.7");
    assert_eq!(sled["licenses"][0]["expression"], "MIT OR Apache-2.0");
    for absent in ["proptest", "cc", "serde_derive", "winapi", "xtask"] {
        assert_eq!(named(absent), None);
    }
    let uses_sled = |one: &&Value| one["dependsOn"].to_string().contains("\"sled@");
    let users = Vec::from_iter(all("dependencies").filter(uses_sled).map(|one| &one["ref"]));
    assert_eq!(users, [&named("berth-store").unwrap()["bom-ref"]]);
}
