//! One of Kubernetes' programs, which cannot outlive the test program.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, Sender};
use std::thread;

use berth_testkit::process::Process;

/// Killed and waited for when dropped. A test that fails shows the end of its log.
pub struct Program {
    process: Process,
    /// Keeps the thread that started the child alive.
    _parent: Sender<()>,
}

impl Program {
    /// Passes each flag as `--NAME=VALUE`.
    pub fn start(program: &Path, log: &Path, flags: &[(&str, OsString)]) -> Self {
        let mut command = Command::new("setpriv");
        command.arg("--pdeathsig=KILL").arg(program);
        for (name, value) in flags {
            let mut flag = OsString::from(format!("--{name}="));
            flag.push(value);
            command.arg(flag);
        }
        let log = log.to_owned();
        // Linux sends that signal when the parent *thread* ends, and a shared server outlives the thread of its first test.
        let (send_child, child) = mpsc::channel();
        let (parent, dropped) = mpsc::channel();
        thread::spawn(move || {
            send_child
                .send(Process::start(&mut command, &log))
                .expect("the caller waits");
            dropped.recv()
        });
        Self {
            process: child.recv().expect("an answer").expect("setpriv starts"),
            _parent: parent,
        }
    }

    /// Panics if it has ended, for example because it is not installed.
    pub fn assert_running(&mut self) {
        assert_eq!(self.process.ended(), None, "it has ended");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.process.log().tail());
        }
    }
}
