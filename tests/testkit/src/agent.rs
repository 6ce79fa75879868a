//! `berth-agent` as a process, in the calling thread's network namespace.

use std::ffi::OsString;
use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::polling::{PATIENCE, wait_for, wait_within};
use crate::process::{Process, Signal, program};
use crate::{http, is_emulated};

/// What the kernel counts a process' time in, on all that Berth runs on.
const TICK_MS: u64 = 10;

/// One agent with its folder; gone when its value goes.
#[derive(Debug)]
pub struct Agent {
    process: Process,
    program: PathBuf,
    endpoint: String,
    options: Vec<String>,
    /// The command that runs it; empty = it is run as it is.
    through: Vec<String>,
    folder: TempDir,
}

// === impl Agent ===

impl Agent {
    /// For this node and these servers, with more options; it answers when this returns.
    pub fn start(node: &str, endpoint: &str, options: &[&str]) -> Self {
        Self::identified(node, &format!("machine-{node}"), endpoint, options)
    }

    /// The same for a node that was registered with this identity.
    pub fn identified(node: &str, identity: &str, endpoint: &str, options: &[&str]) -> Self {
        Self::with_program(program("berth-agent"), node, identity, endpoint, options)
    }

    /// An agent that runs the `berth-agent` of any build.
    pub fn with_program(
        program: PathBuf,
        node: &str,
        identity: &str,
        endpoint: &str,
        options: &[&str],
    ) -> Self {
        let folder = TempDir::with_prefix("berth-agent-").expect("a folder");
        let mut all = vec![
            "--node".to_owned(),
            node.to_owned(),
            "--identity".to_owned(),
            identity.to_owned(),
        ];
        all.extend(options.iter().map(|option| (*option).to_owned()));
        let process = run(&program, folder.path(), endpoint, &all, &[]);
        let mut agent = Self {
            process,
            program,
            endpoint: endpoint.to_owned(),
            options: all,
            through: Vec::new(),
            folder,
        };
        agent.wait();
        agent
    }

    /// As a network's configuration names it: "unix:///tmp/…/agent.sock".
    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The file that it runs.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Its `--state-dir`.
    pub fn state(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    /// Where it listens.
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("agent.sock")
    }

    /// Where the plugin leaves a DEL of this container's eth0 while nobody answers.
    pub fn left(&self, container: &str) -> PathBuf {
        let file = format!("agent.sock.dels/{container}:eth0.del");
        self.folder.path().join(file)
    }

    /// `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) {
        self.process.kill().expect("it ends");
    }

    /// SIGTERM, and waits until it is gone, as an upgrade does.
    pub fn stop(&mut self) {
        self.process.stop().expect("it ends");
    }

    /// `berth-agent clean-up` for what it has left. Start it in the node's namespace.
    pub fn clean_up(&self, bpf_dir: &Path) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["clean-up", "--state-dir"]).arg(self.state());
        command.arg("--bpf-dir").arg(bpf_dir).stdout(Stdio::null());
        command
    }

    /// See [`Process::signal`].
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("it is ours");
    }

    /// Starts it again on what it left.
    pub fn restart(&mut self) {
        self.process = run(
            &self.program,
            self.folder.path(),
            &self.endpoint,
            &self.options,
            &self.through,
        );
        self.wait();
    }

    /// From its next start on, this command runs it: `env NAME=VALUE`.
    pub fn run_through(&mut self, command: &[&str]) {
        self.through = command.iter().map(|word| (*word).to_owned()).collect();
    }

    /// From its next start on, this word of its options is another.
    pub fn replace_option(&mut self, old: &str, new: &str) {
        let words = self.options.iter_mut();
        words
            .filter(|word| *word == old)
            .for_each(|word| *word = new.to_owned());
    }

    /// From its next start on, it has this option, in place of an earlier value.
    pub fn set_option(&mut self, name: &str, value: &str) {
        let prefix = format!("{name}=");
        self.options.retain(|word| !word.starts_with(&prefix));
        self.options.push(prefix + value);
    }

    /// From its next start on, it lacks this option and the value that follows it.
    pub fn remove_option(&mut self, name: &str) {
        let at = self.options.iter().position(|word| word == name);
        let at = at.expect("it has the option");
        self.options.drain(at..at + 2);
    }

    /// From its next start on, it may not change the kernel's network, so it cannot fence.
    pub fn run_without_net_admin(&mut self) {
        self.run_through(&["setpriv", "--bounding-set=-net_admin"]);
    }

    /// As after a reboot of its machine, whose pods the test has taken away: the kernel has another boot id.
    pub fn reboot(&mut self) {
        self.kill();
        let boot = self.folder.path().join("boot-id");
        fs::copy("/proc/sys/kernel/random/uuid", &boot).expect("a new id");
        // It goes on seeing the namespaces that are made later.
        let script = "mount --bind \"$0\" /proc/sys/kernel/random/boot_id && exec \"$@\"";
        let boot = boot.to_string_lossy().into_owned();
        let unshare = ["unshare", "--mount", "--propagation", "slave"];
        self.run_through(&[&unshare[..], &["sh", "-c", script, &boot]].concat());
        self.restart();
    }

    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// All that it said, over all starts.
    pub fn log(&self) -> String {
        self.process.log().text()
    }

    /// The address that it has bound for `--listen`.
    pub fn metrics_address(&self) -> String {
        wait_for("the agent answers /metrics", || {
            let log = self.process.log().since_start();
            let line = log.lines().find(|line| line.contains("answers /metrics"))?;
            let (_, rest) = line.split_once("address=")?;
            rest.split_whitespace().next().map(str::to_owned)
        })
    }

    /// What it answers at /metrics, if `--listen` says where.
    pub fn metrics(&self) -> String {
        http::get(&self.metrics_address(), "/metrics")
    }

    /// How many addresses of this vSwitch it could give to pods after a crash now.
    pub fn lent(&self, vswitch: &str) -> usize {
        let file = self.folder.path().join("state").join("lent");
        let bytes = fs::read(file).unwrap_or_default();
        // Each address stands there with its vSwitch's name.
        String::from_utf8_lossy(&bytes).matches(vswitch).count()
    }

    /// Returns the agent's resident anonymous memory.
    pub fn own_kb(&self) -> u64 {
        self.process.anonymous_kib()
    }

    /// Returns the part of [`Self::own_kb`] that consists of changed pages of the program's file.
    /// The loader changes most of them when it relocates the program, so they grow with its size.
    pub fn relocated_kb(&self) -> u64 {
        let maps = fs::read_to_string(format!("/proc/{}/smaps", self.process.id()));
        let mut is_program = false;
        let mut total_kb = 0;
        for line in maps.expect("it runs").lines() {
            let words = Vec::from_iter(line.split_whitespace());
            if !words[0].ends_with(':') {
                // This line begins a mapping, and names its file.
                is_program = line.contains("/berth-agent");
            } else if is_program && words[0] == "Anonymous:" {
                total_kb += words[1].parse::<u64>().expect("a number");
            }
        }
        total_kb
    }

    /// How long processors have worked for it since it was started, by the kernel's account.
    pub fn worked_for(&self) -> Duration {
        let account = fs::read_to_string(format!("/proc/{}/stat", self.process.id()));
        let account = account.expect("it runs");
        // The name stands in brackets, and may hold anything. Behind it user's and system's time are the 12th and the 13th; see proc_pid_stat(5).
        let (_, rest) = account.rsplit_once(')').expect("a name");
        let fields = rest.split_whitespace().skip(11).take(2);
        let ticks: u64 = fields
            .map(|field| field.parse::<u64>().expect("a number"))
            .sum();
        Duration::from_millis(ticks * TICK_MS)
    }

    fn wait(&mut self) {
        // Loading the eBPF programs takes minutes on an emulated processor.
        let limit = PATIENCE * if is_emulated() { 8 } else { 1 };
        let answers = wait_within(limit, || {
            assert_eq!(self.process.ended(), None, "the agent ended");
            UnixStream::connect(self.socket())
        });
        answers.expect("the agent answers");
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the agent said:\n{}", self.log());
        }
    }
}

fn run(
    program: &Path,
    folder: &Path,
    endpoint: &str,
    options: &[String],
    through: &[String],
) -> Process {
    let mut words = through.iter().map(OsString::from).chain([program.into()]);
    let mut command = Command::new(words.next().expect("the program at least"));
    command
        .args(words)
        .args(["--endpoint", endpoint, "--state-dir"])
        .arg(folder.join("state"))
        .arg("--socket")
        .arg(folder.join("agent.sock"))
        .args(options)
        // The default is the machine's root. A test of DataPath V2 names a group of its own.
        .env("BERTH_AGENT_CGROUP", folder.join("no-cgroup"));
    Process::start(&mut command, &folder.join("log")).expect("it starts")
}
