//! Implements shell completion. The shell runs berthctl each time Tab is pressed, and berthctl
//! fetches the names of objects from the cluster.

use std::ffi::OsStr;

use berth_proto::v1;
use clap::{Args, Command, FromArgMatches};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate};
use serde::Serialize;

use crate::commands::context::{self, Contexts};
use crate::commands::{self, Arguments};
use berthctl_common::error::Error;
use berthctl_common::output::{Document, Format, render};
use berthctl_common::session::Session;

const VARIABLE: &str = "BERTH_COMPLETE";
const NOUNS: [&str; 12] = [
    "bgp",
    "vswitch",
    "node",
    "pool",
    "policy",
    "claim",
    "template",
    "eni",
    "member",
    "context",
    "pod",
    "namespace",
];
const CONNECTION: [&str; 6] = [
    "--context",
    "--endpoint",
    "--endpoints",
    "--tls-ca",
    "--tls-cert",
    "--tls-key",
];

/// Print a shell completion script for commands and names
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl completion bash\n\nPut `source <(berthctl completion bash)` into ~/.bashrc."
)]
pub struct Completion {
    /// bash, zsh, fish, elvish or powershell
    shell: String,
}

#[derive(Serialize)]
struct Script(String);

impl Document for Script {
    fn text(&self) -> String {
        self.0.clone()
    }

    fn has_sentences(&self) -> bool {
        false
    }
}

impl Completion {
    /// Generates the completion script for the chosen shell. This does not contact a server.
    pub fn run(self) -> Result<Box<dyn Document>, Error> {
        let shells = Shells::builtins();
        let mut script = Vec::new();
        let unknown = || {
            Error::with_remedy(
                format!("unsupported shell {:?}", self.shell),
                "use bash, zsh, fish, elvish or powershell",
            )
        };
        let shell = shells
            .completer(&self.shell.to_lowercase())
            .ok_or_else(unknown)?;
        shell
            .write_registration(VARIABLE, "berthctl", "berthctl", "berthctl", &mut script)
            .map_err(Error::Output)?;
        Ok(Box::new(Script(
            String::from_utf8_lossy(&script).into_owned(),
        )))
    }
}

/// If the shell started this process to get completions, prints them and exits. Otherwise does
/// nothing.
pub fn complete_if_requested() {
    CompleteEnv::with_factory(|| with_name_completers(commands::command(), ""))
        .var(VARIABLE)
        .complete();
}

/// Recursively adds a completer to each argument that names an object. For example, both the
/// `--node` option and the NAME argument of the `node` subcommands complete to node names.
fn with_name_completers(command: Command, parent: &str) -> Command {
    let own = command.get_name().to_owned();
    let command = command.mut_args(|argument| {
        let word = argument.get_long().unwrap_or(argument.get_id().as_str());
        let word = if own == "trace" && matches!(word, "from" | "to") {
            "pod"
        } else {
            word
        };
        match NOUNS
            .into_iter()
            .find(|noun| *noun == if word == "name" { parent } else { word })
        {
            Some(noun) => argument.add(ArgValueCompleter::new(move |typed: &OsStr| {
                candidates(noun, &typed.to_string_lossy())
            })),
            None => argument,
        }
    });
    command.mut_subcommands(|verb| with_name_completers(verb, &own))
}

/// Returns the names that start with `typed`, among the objects of the kind `noun`. If the cluster
/// cannot be reached, returns an empty list and prints no error, because an error would garble the
/// prompt.
fn candidates(noun: &str, typed: &str) -> Vec<CompletionCandidate> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let names = runtime
        .ok()
        .and_then(|runtime| runtime.block_on(names(noun, typed)))
        .unwrap_or_default();
    // Also offer claim names without the `default/` cluster prefix, since users usually omit it.
    let short = names
        .iter()
        .filter_map(|name| name.strip_prefix("default/"))
        .filter(|rest| rest.contains('/'));
    let all = short.chain(names.iter().map(String::as_str));
    all.filter(|name| name.starts_with(typed))
        .map(CompletionCandidate::new)
        .collect()
}

async fn names(noun: &str, typed: &str) -> Option<Vec<String>> {
    let list: &[&str] = match noun {
        "context" => return Some(Contexts::read().ok()?.contexts.into_keys().collect()),
        "pod" | "namespace" => &["top"],
        "template" => &["claim", "template", "list"],
        _ => &[noun, "list"],
    };
    let words = ["berthctl", "--timeout=2s"]
        .iter()
        .chain(list)
        .map(ToString::to_string);
    let matches = commands::command()
        .try_get_matches_from(words.chain(typed_connection()))
        .ok()?;
    let mut arguments = Arguments::from_arg_matches(&matches).ok()?;
    context::apply(&matches, &mut arguments.connection).ok()?;
    let session = Session::open(&arguments.connection, Format::Name).ok()?;
    let names = match typed.split_once('/').filter(|_| noun == "pod") {
        Some((namespace, _)) => {
            let request = v1::ListAllocationsRequest {
                namespace: namespace.into(),
                page_size: berthctl_common::session::PAGE_SIZE,
                ..Default::default()
            };
            render(
                &crate::commands::allocation::list::all_pages(&session, request)
                    .await
                    .ok()?,
                Format::Name,
            )
        }
        None => render(&*arguments.noun.run(&session).await.ok()?, Format::Name),
    };
    let slash = if noun == "pod" && !typed.contains('/') {
        "/"
    } else {
        ""
    };
    Some(
        names
            .ok()?
            .lines()
            .map(|name| format!("{name}{slash}"))
            .collect(),
    )
}

/// Returns the options that select a cluster (context, endpoints and TLS files) from the command
/// line that is being completed.
fn typed_connection() -> Vec<String> {
    let words: Vec<String> = std::env::args_os()
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    // Rejoin the arguments that bash has split at `=` and `:`.
    let line = words.join("\n").replace("\n:\n", ":").replace("\n=\n", "=");
    let line = CONNECTION.iter().fold(line, |line, option| {
        line.replace(&format!("{option}\n"), &format!("{option}="))
    });
    line.lines()
        .filter(|word| CONNECTION.iter().any(|option| word.starts_with(option)))
        .map(str::to_owned)
        .collect()
}
