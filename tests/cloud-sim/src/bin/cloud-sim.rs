//! A simulated cloud on a socket.

use berth_cloud_sim::http::Server;
use berth_cloud_sim::links::{self, Links, OUTSIDE, OUTSIDE_IPV4};
use berth_cloud_sim::{Setup, Simulator};
use clap::Parser;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Simulates Alibaba Cloud's ECS and VPC APIs for ENIs and addresses, with their protocol, error codes, quotas and delays.
///
/// Needs no account. Prints its address and the environment variables that point a client at it. Ctrl-C stops it; nothing is saved.
#[derive(Debug, Parser)]
#[command(name = "cloud-sim", version)]
struct Options {
    /// The address to listen on; port 0 picks a free port.
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// A JSON file with the simulated resources; by default a small built-in set. `--print-setup` shows the format.
    #[arg(long)]
    setup: Option<PathBuf>,
    /// The random seed: the same seed and the same calls give the same responses.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How long it takes to attach an ENI, in milliseconds.
    #[arg(long)]
    attach_ms: Option<u64>,
    /// Makes a network namespace PREFIX-INSTANCE for each machine, with a link for each attached ENI and a VPC between them. Needs root.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "sim")]
    links: Option<String>,
    /// With --links, uses the namespaces of a cluster of tests/kubernetes: the instance i-X is the node X.
    #[arg(long, requires = "links")]
    existing: bool,
    /// With --existing, makes the namespace PREFIX-INSTANCE for an instance that is no node; may be repeated.
    #[arg(long, value_name = "INSTANCE", requires = "existing")]
    host: Vec<String>,
    /// Prints the simulated resources as JSON, and exits.
    #[arg(long)]
    print_setup: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(Options::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(said) => {
            let _ = writeln!(io::stderr(), "cloud-sim: {said}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: Options) -> Result<(), String> {
    let mut setup = match &options.setup {
        Some(file) => read(file)?,
        None => Setup::built_in(),
    };
    if let Some(attach_ms) = options.attach_ms {
        setup.times.attach_ms = attach_ms;
    }
    if let Some(rule) = setup.inbound_rules.iter().find(|rule| !setup.allows(rule)) {
        return Err(format!(
            "a rule of {} has a group as its source, which needs two basic groups; name a CIDR",
            rule.group
        ));
    }
    if options.print_setup {
        let text = serde_json::to_string_pretty(&setup).map_err(|error| error.to_string())?;
        print(&text);
        return Ok(());
    }
    let server = Server::new(Simulator::new(setup.clone(), options.seed));
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
    let links = options
        .links
        .as_ref().map(|prefix| plug(&server, prefix, &options))
        .transpose()
        .map_err(|error| format!("cannot set up --links, which needs root and an unused prefix, or with --existing a running cluster: {error}"))?;
    let listener = TcpListener::bind(options.listen).await;
    let listener =
        listener.map_err(|error| format!("cannot listen at {}: {error}", options.listen))?;
    let address = listener.local_addr().map_err(|error| error.to_string())?;
    print(&format!(
        "cloud-sim listens at {address}\n  \
         ECS_ENDPOINT=http://{address} VPC_ENDPOINT=http://{address}\n  \
         STS_ENDPOINT=http://{address} ECS_METADATA_ENDPOINT=http://{address}"
    ));
    if let Some(key) = setup.keys.first() {
        print(&format!(
            "  ALIBABA_CLOUD_ACCESS_KEY_ID={} ALIBABA_CLOUD_ACCESS_KEY_SECRET={}",
            key.id, key.secret
        ));
    }
    print(&format!(
        "GET http://{address}/faults shows the injected faults, and PUT changes them"
    ));
    if !options.existing {
        links.iter().for_each(|links| print_hosts(links, &setup));
    }
    tokio::select! {
        ended = server.serve(listener) => ended.map_err(|error| error.to_string()),
        _ = terminate.recv() => Ok(()),
        ended = tokio::signal::ctrl_c() => ended.map_err(|error| error.to_string()),
    }
}

/// This program then listens on the outside host, which the machines reach.
fn plug(server: &Server, prefix: &str, options: &Options) -> io::Result<Links> {
    let links = if options.existing {
        Links::join(server, prefix, options.host.clone())?
    } else {
        Links::plug(server, prefix)?
    };
    links::enter(&links.namespace(OUTSIDE))?;
    Ok(links)
}

fn print_hosts(links: &Links, setup: &Setup) {
    let enter = |host: &str| format!("nsenter --net=/run/netns/{}", links.namespace(host));
    print(&format!(
        "run berthd and berthctl on the outside host, {OUTSIDE_IPV4}:\n  {}\nrun an agent on each machine:",
        enter(OUTSIDE)
    ));
    setup
        .instances
        .iter()
        .for_each(|machine| print(&format!("  {}", enter(&machine.id))));
}

/// Whoever read may have gone away (`| head`); the server goes on.
fn print(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}

fn read(file: &Path) -> Result<Setup, String> {
    let said = |error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let text = std::fs::read_to_string(file).map_err(|error| said(&error))?;
    // Some editors begin a file with a byte order mark.
    serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| said(&error))
}
