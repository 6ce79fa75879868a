//! Pastes the commands of the README and of the first guides into a shell, as they stand.
//!
//! The pages name fixed ports, so each shell has its own network. It also has its own processes, so none outlives it.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const XTASK: &str = env!("CARGO_BIN_EXE_xtask");

/// `cargo` does what the alias in .cargo/config.toml does, without waiting for the lock of the build folder.
const PRELUDE: &str = r#"
set -euo pipefail
ip link set lo up
cargo() { [ "$1" = xtask ] && shift && "$XTASK" "$@"; }
start_empty_server() {
    PATH=$BERTH_BIN_DIR:$PATH
    berthd --dev --ballast-mib 0 --disk-low-mib 16 2>berthd.log &
    until grep -qsw ready berthd.log; do kill -0 $!; sleep 0.1; done
    berthctl vswitch list --timeout 2min >/dev/null
}
"#;

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).expect(path)
}

/// The code blocks in this language below this heading.
fn blocks(page: &str, heading: &str, language: &str) -> Vec<String> {
    let text = read(page);
    let (_, rest) = text
        .split_once(&format!("\n## {heading}\n"))
        .expect(heading);
    let section = rest.split("\n## ").next().expect("its text");
    let fence = format!("```{language}\n");
    let blocks = section.split(&fence).skip(1);
    blocks
        .map(|rest| rest.split("```").next().expect("its code").to_owned())
        .collect()
}

fn start_command() -> String {
    blocks("README.md", "Without a cluster", "sh").concat()
}

struct Example {
    command: String,
    shown: Vec<String>,
}

fn examples() -> Vec<Example> {
    let parse = |block: &String| {
        let lines = block.strip_prefix("$ ").expect("a prompt").lines();
        let length = 1 + lines
            .clone()
            .skip(1)
            .take_while(|line| line.starts_with(' '))
            .count();
        let shown = lines.clone().skip(length).filter(|line| *line != "...");
        Example {
            command: Vec::from_iter(lines.take(length)).join("\n"),
            shown: shown.map(str::to_owned).collect(),
        }
    };
    let blocks = blocks("README.md", "Without a cluster", "console");
    blocks.iter().map(parse).collect()
}

/// Runs the lines in an empty folder that has the repository's `proto` and `deploy`.
fn paste(name: &str, lines: &[&str]) -> Output {
    let folder = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
    fs::create_dir_all(&folder).expect("a folder");
    for linked in ["proto", "deploy"] {
        let target = Path::new(ROOT).join(linked);
        std::os::unix::fs::symlink(target, folder.join(linked)).expect("a link");
    }
    let programs = std::env::var_os("BERTH_BIN_DIR");
    let programs = programs.unwrap_or_else(|| Path::new(XTASK).with_file_name("").into());
    for name in ["berthd", "berthctl", "berth-cni", "berth-loadtest"] {
        let checked = berth_testkit_core::sources::check_listed(&Path::new(&programs).join(name));
        checked.unwrap_or_else(|error| panic!("{error}"));
    }
    let output = Command::new("unshare")
        .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .args(["bash", "-c", &format!("{PRELUDE}{}", lines.join("\n"))])
        .current_dir(&folder)
        .env("XTASK", XTASK)
        .env("BERTH_BIN_DIR", programs)
        .env("CARGO_TARGET_DIR", &folder)
        .env("TMPDIR", &folder)
        .output();
    fs::remove_dir_all(&folder).expect("the folder is ours");
    output.expect("unshare starts")
}

#[track_caller]
fn printed(output: &Output) -> String {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    stdout.into_owned()
}

/// Times and counts differ from run to run, but a zero stays a zero.
fn without_numbers(text: &str) -> String {
    let words = text.split_whitespace().map(|word| {
        if word.trim_end_matches(',') == "0" {
            return word.to_owned();
        }
        word.replace(|letter: char| letter.is_ascii_digit(), "")
    });
    Vec::from_iter(words).join(" ")
}

/// Promise: after the README's start command, its examples without a cluster print what it shows, and `demo stop` leaves nothing.
#[test]
#[ignore = "needs root, grpcurl and jq"]
fn the_readmes_examples_work() {
    let examples = examples();
    assert_eq!(examples.len(), 3);
    let start = start_command();
    let mut lines = vec![start.as_str()];
    lines.extend(examples.iter().map(|example| example.command.as_str()));
    lines.push("cargo xtask demo stop");
    lines.push("if pgrep --runstates R,S,D berthd || ls -d berth-demo-*; then exit 1; fi");
    let output = printed(&paste("readme", &lines));
    for line in examples.iter().flat_map(|example| &example.shown) {
        let is_printed = without_numbers(&output).contains(&without_numbers(line));
        assert!(is_printed, "{line}\nis not in\n{output}");
    }
}

/// Promise: the shim's example also works after "Start a server". Control: before that section's commands it is refused.
#[test]
#[ignore = "needs root, grpcurl and jq"]
fn the_guides_server_is_ready_for_the_shims_example() {
    let example = examples().remove(0);
    let guide = blocks(
        "deploy/docs/start/getting-started.md",
        "Start a server",
        "sh",
    );
    let control = format!("if {}; then exit 1; fi", example.command);
    let lines = ["start_empty_server", &control, &guide[1], &example.command];
    let output = printed(&paste("guide", &lines));
    assert!(output.contains(&example.shown[0]), "{output}");
}

/// Promise: if another server has the port, the start command says so, and changes nothing in that server.
#[test]
#[ignore = "needs root and jq"]
fn another_server_is_left_alone() {
    let count = "berthctl vswitch list --output json | jq '.vswitches | length'";
    let output = paste("taken", &["start_empty_server", &start_command(), count]);
    assert_eq!(printed(&output), "0\n");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(complaint.contains("127.0.0.1:7400"), "{complaint}");
}

/// Promise: the guide's Go client gets an address and gives it back. Control: it shows the refusal of an unknown node.
#[test]
#[ignore = "needs root, Go and protoc with its Go plugins"]
fn the_go_client_works() {
    let downloaded = berth_testkit_core::download::command("go")
        .args(["mod", "download"])
        .current_dir(format!("{ROOT}/deploy/shim/go"))
        .output();
    printed(&downloaded.expect("go starts"));
    let commands = blocks("deploy/docs/use/shim.md", "Call it from Go", "sh").concat();
    let lines = [
        &start_command(),
        &commands,
        // A node that still has an address cannot be removed.
        "berthctl node remove worker-1",
        "if go run . 2>&1; then exit 1; fi",
    ];
    let output = printed(&paste("go", &lines));
    assert!(
        output.starts_with("10.144.0.2/16 via 10.144.0.1\n"),
        "{output}"
    );
    assert!(output.contains("NOT_FOUND"), "{output}");
}
