//! Determines the server's name and data directory, and whether it creates a cluster, joins one or
//! restarts.

use super::{Error, Flags, Options, listeners, refuse};
use berth_domain::id::{Endpoint, MemberId, NodeName};
use clap::ValueEnum;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

/// How the server starts: by creating a cluster, joining one, or restarting from its data
/// directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Runs a single server for testing. Creates a cluster if the data directory is empty, and
    /// otherwise restarts from it.
    Dev,
    /// Creates a new cluster in an empty data directory. Fails if the directory already has a raft
    /// log.
    Bootstrap {
        /// The new cluster's id, which must be the same on all members.
        cluster_id: String,
        /// All initial members, including this server.
        members: Vec<Member>,
        /// This server's member id.
        id: MemberId,
    },
    /// Restarts from the existing data directory. Fails if the directory is empty or damaged.
    Recover {
        /// The members listed in the configuration. Their endpoints are used until the ledger
        /// provides the current ones.
        members: Vec<Member>,
        /// The cluster that the data directory must belong to, if a cluster id is configured.
        cluster_id: Option<String>,
    },
    /// Joins a running cluster as a new member, which starts as a learner.
    Join {
        /// The peer endpoints of existing members, which are tried in this order.
        endpoints: Vec<Endpoint>,
        /// If true, first moves the old data directory aside, and replaces the member that it
        /// belonged to.
        set_aside: bool,
        /// If true, the new member stays a learner until an administrator promotes it.
        stays_learner: bool,
    },
}

/// Says why the data directory may be empty: the cluster is new, or this server has lost its disk.
/// The server cannot tell these cases apart, so it must be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClusterState {
    /// The cluster does not exist yet, and this server is one of its first members
    New,
    /// The cluster exists, and this server has lost its data or has never started
    Existing,
}

/// One member from the static list of members in the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's id in raft.
    pub id: MemberId,
    pub name: NodeName,
    /// The endpoint at which clients reach this member.
    pub client: Endpoint,
    /// The endpoint at which other replicas reach this member.
    pub peer: Endpoint,
}

/// The most members that the configuration may list. More voters would slow every write, without
/// making the cluster noticeably safer.
const MEMBERS_MAX: usize = 7;
/// The maximum length of a configured cluster id.
const CLUSTER_ID_BYTES_MAX: usize = 63;
const DEV_NAME: &str = "dev";
const DEV_DATA_DIRECTORY: &str = "berth-data";
const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

pub(super) fn name(options: &Options, flags: &Flags) -> Result<NodeName, Error> {
    let text = match &options.name {
        Some(name) => name.clone(),
        None if flags.dev => DEV_NAME.into(),
        None => fs::read_to_string(HOST_NAME_FILE).map_err(|error| {
            refuse(
                "name",
                format!("missing, and the host name cannot be read ({error}); pass --name NAME"),
            )
        })?,
    };
    NodeName::new(text.trim()).map_err(|error| refuse("name", error.to_string()))
}

pub(super) fn data_directory(options: &Options, flags: &Flags) -> Result<PathBuf, Error> {
    match &options.data_dir {
        Some(path) if path.as_os_str().is_empty() => Err(refuse("data_dir", "is empty")),
        Some(path) => Ok(path.clone()),
        None if flags.dev => Ok(DEV_DATA_DIRECTORY.into()),
        None => Err(refuse(
            "data_dir",
            "missing; pass --data-dir DIRECTORY, or --dev to use ./berth-data",
        )),
    }
}

pub(super) fn start(options: &Options, flags: &Flags) -> Result<Start, Error> {
    let members = members(options)?;
    if flags.dev && !members.is_empty() {
        return Err(refuse(
            "members",
            "not allowed with --dev, which runs a single server; remove the members, or use --bootstrap instead",
        ));
    }
    if flags.learner && flags.join.is_none() && !flags.rejoin {
        return Err(refuse(
            "learner",
            "requires --join or --rejoin; to make an existing learner a voter, run `berthctl member promote NAME`",
        ));
    }
    match (flags.dev, flags.bootstrap, &flags.join, flags.rejoin) {
        (true, ..) => Ok(Start::Dev),
        (_, true, ..) => bootstrap(options, flags, members),
        (_, _, Some(text), set_aside) => Ok(Start::Join {
            endpoints: vec![listeners::endpoint("join", text, scheme(text))?],
            set_aside,
            stays_learner: flags.learner,
        }),
        (_, _, None, true) => rejoin(&name(options, flags)?, members, flags.learner),
        _ => Ok(Start::Recover {
            cluster_id: match options.cluster_id {
                Some(_) => Some(cluster_id(options, &members)?),
                None => None,
            },
            members,
        }),
    }
}

/// Returns the start mode to use if the data directory is empty, as selected by
/// `--initial-cluster-state`. That flag is for servers that always restart with the same arguments.
/// Returns `None` if the normal start mode applies.
pub(super) fn if_empty(options: &Options, flags: &Flags) -> Result<Option<Start>, Error> {
    let has_explicit_mode = flags.dev || flags.bootstrap || flags.join.is_some() || flags.rejoin;
    let state = flags.initial_cluster_state.filter(|_| !has_explicit_mode);
    match (state, members(options)?) {
        (None, _) => Ok(None),
        (Some(ClusterState::New), members) => bootstrap(options, flags, members).map(Some),
        // The only member of a cluster has no other server to rejoin, and it must not create a new
        // cluster either. Fall back to the normal restart, which refuses an empty directory.
        (Some(ClusterState::Existing), members) if members.len() < 2 => Ok(None),
        (Some(ClusterState::Existing), members) => {
            rejoin(&name(options, flags)?, members, false).map(Some)
        }
    }
}

fn bootstrap(options: &Options, flags: &Flags, members: Vec<Member>) -> Result<Start, Error> {
    let name = name(options, flags)?;
    if members.is_empty() {
        return Err(refuse(
            "members",
            "missing; --bootstrap needs one --member for each server of the new cluster, including this one",
        ));
    }
    let Some(me) = members.iter().find(|member| member.name == name) else {
        return Err(refuse(
            "members",
            format!(
                "no member is named {name}, which is this server's name; set --name to one of the members' names"
            ),
        ));
    };
    Ok(Start::Bootstrap {
        cluster_id: cluster_id(options, &members)?,
        id: me.id,
        members,
    })
}

fn rejoin(name: &NodeName, members: Vec<Member>, stays_learner: bool) -> Result<Start, Error> {
    let others = members.into_iter().filter(|member| member.name != *name);
    let endpoints: Vec<Endpoint> = others.map(|member| member.peer).collect();
    if endpoints.is_empty() {
        return Err(refuse(
            "join",
            "missing; --rejoin needs another server to contact: pass --join PEER_ENDPOINT, or list the servers with --member",
        ));
    }
    let set_aside = true;
    Ok(Start::Join {
        endpoints,
        set_aside,
        stays_learner,
    })
}

fn members(options: &Options) -> Result<Vec<Member>, Error> {
    if options.members.len() > MEMBERS_MAX {
        let count = options.members.len();
        return Err(refuse(
            "members",
            format!("{count} members are listed, but at most {MEMBERS_MAX} are allowed"),
        ));
    }
    let mut ids = BTreeSet::new();
    let mut names = BTreeSet::new();
    let mut peers = BTreeSet::new();
    let mut members = Vec::new();
    for (place, listed) in (1..).zip(&options.members) {
        let member = Member {
            id: MemberId(listed.id.unwrap_or(place)),
            name: NodeName::new(&listed.name)
                .map_err(|error| refuse("members", error.to_string()))?,
            client: listeners::endpoint("members", &listed.client, scheme(&listed.client))?,
            peer: listeners::endpoint("members", &listed.peer, scheme(&listed.peer))?,
        };
        if member.id.0 == 0 {
            return Err(refuse("members", "a member's id must be at least 1"));
        }
        let fresh = ids.insert(member.id) && names.insert(member.name.clone());
        if !(fresh && peers.insert(member.peer.clone())) {
            let name = &member.name;
            return Err(refuse(
                "members",
                format!(
                    "member {name} has the id, name or peer endpoint of another member; each must be unique"
                ),
            ));
        }
        members.push(member);
    }
    Ok(members)
}

fn scheme(text: &str) -> &'static str {
    if text.starts_with("https") {
        "https"
    } else {
        "http"
    }
}

/// Returns the configured cluster id. If there is none, returns a hash of the member list. Members
/// that are started independently thus arrive at the same id.
fn cluster_id(options: &Options, members: &[Member]) -> Result<String, Error> {
    if let Some(given) = &options.cluster_id {
        let plain = given
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if given.is_empty() || given.len() > CLUSTER_ID_BYTES_MAX || !plain {
            let reason = format!(
                "{given:?} is invalid; use 1 to {CLUSTER_ID_BYTES_MAX} letters, digits, '-', '_' or '.'"
            );
            return Err(refuse("cluster_id", reason));
        }
        return Ok(given.clone());
    }
    let mut digest = blake3::Hasher::new();
    for member in members {
        digest.update(format!("{}\n{}\n{}\n", member.id, member.name, member.peer).as_bytes());
    }
    Ok(digest.finalize().to_hex()[..32].into())
}
