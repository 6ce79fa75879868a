//! Runs code inside another network namespace. All code in this crate enters namespaces through
//! this module.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{io, thread};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::Kernel;
use crate::model::error::{During, Error};

#[derive(Debug)]
pub struct Namespace {
    pub(super) file: File,
    /// The inode number that identifies the namespace. The kernel may reuse it for a later
    /// namespace.
    pub inode: u64,
}

impl Namespace {
    pub fn at(path: impl AsRef<Path>) -> io::Result<Self> {
        let file = File::open(path)?;
        let inode = file.metadata()?.ino();
        Ok(Self { file, inode })
    }

    pub fn current() -> io::Result<Self> {
        Self::at("/proc/thread-self/ns/net")
    }

    /// Runs `work` inside this network namespace, on a new thread that exits afterwards. That way,
    /// no other code can run in a pod's namespace by mistake.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let enter = || {
            // Ignore an error if the thread is already in this namespace. An unprivileged user is
            // not allowed to enter any namespace, not even the one that it is already in.
            let is_current = || Self::current().is_ok_and(|own| own.inode == self.inode);
            match move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network)) {
                Err(error) if !is_current() => Err(error.into()),
                _ => Ok(work()),
            }
        };
        let outcome = thread::scope(|scope| scope.spawn(enter).join());
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Runs `work` inside this network namespace like `run`, and passes it an rtnetlink socket for
    /// that namespace.
    pub(crate) fn run_with_kernel<T: Send>(
        &self,
        work: impl FnOnce(&mut Kernel) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        self.run(|| work(&mut Kernel::open()?))
            .during("enter the pod's network namespace")?
    }
}
