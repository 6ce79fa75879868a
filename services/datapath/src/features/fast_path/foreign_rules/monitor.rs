//! Waits for changes of the chains and sets on which the last proof rests. kube-proxy's NAT chains are not among them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use rustix::net::{RecvFlags, recv};

use super::{Bypass, Unproven};
use crate::kernel::netlink::{find_text, messages, netfilter_body};
use crate::kernel::nftables::{Family, ForeignChain, Nftables, TableId, foreign_table};
use crate::kernel::subscribe;
use crate::model::error::{During, Error};

/// NFNLGRP_NFTABLES
const GROUP: u32 = 7;
/// After an overflow all chains are listed again.
const QUEUE_BYTES: usize = 2 << 20;
/// More than the queue holds, so only a flood is cut short.
const READS_MAX: usize = 8_192;
const FAILURES_MAX: u32 = 3;

/// For the network namespace of the thread that opened it. The default hears nothing.
#[derive(Debug, Default)]
pub struct RuleMonitor {
    socket: Option<Socket>,
    /// None = they may have changed. With many Services it takes a second to list them.
    bases: Option<Vec<ForeignChain>>,
    watched: BTreeMap<TableId, BTreeSet<String>>,
    /// Of the rules that were read, by family.
    digests: BTreeMap<Family, u64>,
    has_changed: bool,
    pub(super) filter: LastProof,
    pub(super) nat: LastProof,
    pub(super) nat_due: Option<Instant>,
}

/// It stands in while the rules cannot be read, as when another program holds the lock of iptables-legacy.
#[derive(Debug, Default)]
pub struct LastProof {
    proof: Option<(Bypass, Unproven)>,
    failures: u32,
}

impl LastProof {
    pub fn get(&self, bypass: &Bypass) -> Option<Unproven> {
        let (known, unproven) = self.proof.as_ref()?;
        (known == bypass && self.failures <= FAILURES_MAX).then(|| unproven.clone())
    }

    pub fn update(&mut self, bypass: &Bypass, read: io::Result<Unproven>) -> io::Result<Unproven> {
        self.failures += 1;
        if let Ok(unproven) = &read {
            self.proof = Some((bypass.clone(), unproven.clone()));
            self.failures = 0;
        }
        read.or_else(|error| self.get(bypass).ok_or(error))
    }
}

impl RuleMonitor {
    pub fn open() -> Result<Self, Error> {
        let socket =
            subscribe(NETLINK_NETFILTER, &[GROUP]).during("subscribe to changes of nftables")?;
        // A node in a user namespace may not, and makes do with the default.
        set_socket_recv_buffer_size_force(&socket, QUEUE_BYTES).ok();
        Ok(Self {
            socket: Some(socket),
            ..Self::default()
        })
    }

    /// Begins a new proof.
    pub(super) fn begin(&mut self) {
        self.drain();
        self.watched.clear();
    }

    pub(super) fn note_digest(&mut self, family: Family, digest: u64) {
        self.has_changed |= self
            .digests
            .insert(family, digest)
            .is_some_and(|known| known != digest);
    }

    pub(super) fn base_chains(&mut self, nftables: &mut Nftables) -> io::Result<Vec<ForeignChain>> {
        // A table that ends with its owner's process is not announced.
        let tables = nftables.active_foreign_tables()?;
        let known = self.bases.take().filter(|_| self.socket.is_some());
        let bases = self
            .bases
            .insert(known.map_or_else(|| nftables.foreign_base_chains(), Ok)?);
        Ok(bases
            .iter()
            .filter(|chain| tables.contains(&chain.table))
            .cloned()
            .collect())
    }

    /// `name`: of a chain or a set.
    pub(super) fn watch(&mut self, table: &TableId, name: &str) {
        self.watched
            .entry(table.clone())
            .or_default()
            .insert(name.to_owned());
    }

    /// Blocks until something has changed since the last proof began, or for `limit`.
    pub fn wait(&mut self, limit: Duration) {
        let begun = Instant::now();
        while let Some(left) = limit.checked_sub(begun.elapsed()) {
            let mut sockets = Vec::from_iter(
                self.socket
                    .iter()
                    .map(|one| PollFd::new(one, PollFlags::IN)),
            );
            if poll(&mut sockets, Timespec::try_from(left).ok().as_ref()).is_err() || self.drain() {
                return;
            }
        }
    }

    /// Whether the rules that were read have changed since the last call. To write the same ones again is no change.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Whether there was a change that matters. A lost or cut message may have been one.
    fn drain(&mut self) -> bool {
        let mut buffer = [0u8; 16_384];
        let mut has_changed = false;
        for _ in 0..READS_MAX {
            match self
                .socket
                .as_ref()
                .map(|socket| recv(socket, &mut buffer[..], RecvFlags::DONTWAIT))
            {
                None | Some(Err(Errno::AGAIN)) => break,
                Some(Ok((length, _))) if length < buffer.len() => {
                    for message in messages(&buffer[..length]) {
                        has_changed |= self.matters(message) == Some(true);
                    }
                }
                Some(_) => {
                    self.bases = None;
                    has_changed = true;
                }
            }
        }
        has_changed
    }

    fn matters(&mut self, message: &[u8]) -> Option<bool> {
        let (family, body) = netfilter_body(message)?;
        let table = foreign_table(family, body)?;
        let mut bases = self.bases.iter().flatten();
        let changes_bases = match u16::from_ne_bytes([message[4], message[5]]) & 0xff {
            // NFT_MSG_NEWTABLE, DELTABLE and DESTROYTABLE
            0 | 2 | 26 => true,
            // NFT_MSG_NEWCHAIN, which may repeat what is there
            3 => {
                ForeignChain::of(family, body).is_some_and(|new| !bases.any(|known| *known == new))
            }
            // NFT_MSG_DELCHAIN and DESTROYCHAIN
            5 | 27 => bases
                .any(|known| known.table == table && find_text(body, &[3]) == Some(&known.name)),
            // A rule names its chain there, and an element its set.
            _ => return Some(self.watched.get(&table)?.contains(find_text(body, &[2])?)),
        };
        if changes_bases {
            self.bases = None;
        }
        Some(changes_bases)
    }
}
