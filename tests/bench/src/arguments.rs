//! Defines the command line of `berth-bench`.

mod etcd;
mod history;
mod network;
mod plugins;
mod ready;
mod storm;

use clap::Parser;

use etcd::EtcdArguments;
use history::HistoryArguments;
use network::NetworkArguments;
use plugins::PluginsArguments;
use ready::ReadyArguments;
use storm::StormArguments;

const EXAMPLES: &str = "\
Examples:
  berth-bench etcd --endpoints http://127.0.0.1:2379
  berth-bench history --events 1000000
  berth-bench network --nodes 1000 --pods 30000
  berth-bench plugins --berth-cni target/release/berth-cni --levels 0,1000,full
  berth-bench ready --endpoint http://127.0.0.1:7400
  berth-bench storm --nodes 50 --dying 10 --pods 1000";

/// Berth's own benchmarks. `cargo xtask bench` starts the servers for them, and runs them.
#[derive(Debug, Parser)]
#[command(name = "berth-bench", after_help = EXAMPLES, max_term_width = 110)]
pub enum Command {
    /// Run an allocate scenario against etcd, with a transaction of the same size in place of each
    /// ADD. This has no safeguards and leaves its keys, so use a spare etcd
    Etcd(EtcdArguments),
    /// Measure queries against a long history, and their effect on concurrent ADDs
    History(HistoryArguments),
    /// Simulate many nodes that watch a new cluster for network changes. Measures how long a change
    /// takes to reach all nodes, or the rate of ADDs
    Network(NetworkArguments),
    /// Measure the run time of CNI plugin processes as the number of addresses in use grows
    Plugins(PluginsArguments),
    /// Wait until a server's health check returns SERVING, then report the time and the number of
    /// addresses in use
    Ready(ReadyArguments),
    /// Simulate many nodes failing at once, and measure how long their static addresses take to
    /// move to other nodes. Also checks that the clients, the ledger and its history agree
    Storm(StormArguments),
}

#[cfg(test)]
mod tests {
    use super::{Command, EXAMPLES};
    use clap::{CommandFactory, Parser};

    /// Promise: every example of --help is understood, and a wrong level is refused by name.
    #[test]
    fn the_examples_are_understood() {
        Command::command().debug_assert();
        for line in EXAMPLES.lines().skip(1) {
            let parsed = Command::try_parse_from(line.split_whitespace());
            assert!(parsed.is_ok(), "{line}: {:?}", parsed.err());
        }
        let bad = "berth-bench plugins --berth-cni x --levels 0,many";
        let bad = Command::try_parse_from(bad.split(' ')).unwrap_err();
        assert!(bad.to_string().contains("\"many\" is neither"), "{bad}");
    }
}
