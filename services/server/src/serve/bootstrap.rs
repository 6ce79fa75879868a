//! Opens the data directory at startup, and creates a cluster, joins one or restarts. The replica
//! cannot start before this is done.

use super::disk::LocalDisk;
use super::{Error, first_server, rebuild, standby};
use crate::config::{Config, Member, Start};
use berth_disks::State;
use berth_domain::id::{Endpoint, MemberId, NodeName};
use berth_domain::version::supported_versions;
use berth_proto::peer::v1::{JoinRequest, PeerMember};
use berth_raft::log_store::LogStore;
use berth_raft::start::Start as RaftStart;
use berth_store::directory::{Directory, Found, Options};
use berthd_api::peer::join::{self, Joined};
use berthd_api::peer::{Address, Dialer, LeaderList, LocalMember, SavedMembers};
use berthd_replica::planted::{self, Planted};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tracing::{info, warn};
use uuid::Uuid;

/// An opened data directory, with everything that is needed to start the replica on it.
pub struct OpenedDirectory {
    /// The data directory, locked by this process.
    pub directory: Directory,
    /// Whether raft creates a new cluster, joins one, or restarts from its log.
    pub start: RaftStart,
    /// The members' addresses as far as they are known at startup. They are used until the ledger
    /// provides the current ones.
    pub members: Vec<Address>,
    /// The list of members that a leader last sent to this replica, as saved in the data directory
    /// before the restart.
    pub leader_list: LeaderList,
    /// The members' endpoints for clients, as far as they are known at startup.
    pub client_endpoints: BTreeMap<MemberId, Endpoint>,
    /// This replica's cluster, member and store ids.
    pub local_member: LocalMember,
}

/// The endpoints that this server advertises to clients and to other replicas.
#[derive(Clone, Debug)]
pub struct Advertised {
    pub client: Endpoint,
    /// The endpoint advertised to other replicas.
    pub peer: Endpoint,
}

/// The member id of the single server that `--dev` runs.
const DEV_MEMBER: u64 = 1;
/// The ids of clusters that were created with `--dev` start with this prefix. `--dev` refuses a
/// data directory from any other cluster, because that replica would wait forever for the other
/// members.
const DEV_CLUSTER: &str = "dev-";
/// If the data directory cannot be used, a server that the operator manages waits this long before
/// it tries to open the directory again.
const REOPEN_EVERY: Duration = Duration::from_secs(10);
const MIB: u64 = 1024 * 1024;

/// Opens the data directory in the configured start mode. An order from the operator to rebuild the
/// cluster takes priority, and also interrupts a server that is waiting to join.
pub async fn begin(
    config: &Config,
    advertised: &Advertised,
    dialer: &Dialer,
    disk: &LocalDisk,
) -> Result<OpenedDirectory, Error> {
    loop {
        rebuild::follow_order(config).await;
        let attempt = async {
            let error = match open(config, advertised, dialer, disk).await {
                Ok(begun) => return Ok(Some(begun)),
                Err(error) => error,
            };
            let Some(state) = standby::state_after(&error).filter(|_| config.is_managed()) else {
                return Err(error);
            };
            disk.set_state(state, berth_client::chain(&error));
            tokio::time::sleep(REOPEN_EVERY).await;
            Ok(None)
        };
        tokio::select! {
            begun = attempt => if let Some(begun) = begun? {
                return Ok(begun);
            },
            () = rebuild::wait_for_order(config) => {}
        }
    }
}

async fn open(
    config: &Config,
    advertised: &Advertised,
    dialer: &Dialer,
    disk: &LocalDisk,
) -> Result<OpenedDirectory, Error> {
    let path = &config.data_directory;
    let options = options(config);
    if let Some(successor) = disk.successor() {
        return Err(Error::Superseded(successor));
    }
    let start = match &config.start_if_empty {
        Some(start) if !has_raft_log(path, options)? => {
            disk.set_state(State::Empty, String::new());
            &first_server::resolve(start, config, dialer).await
        }
        _ => &config.start,
    };
    match start {
        Start::Dev => dev(path, options),
        Start::Bootstrap {
            cluster_id,
            members,
            id,
        } => bootstrap(path, options, cluster_id, *id, members),
        Start::Recover {
            members,
            cluster_id,
        } => {
            let directory = Directory::open(path, options)?;
            // Do not check the member id if the operator manages this server. When the StatefulSet
            // must shrink, the operator may deliberately give one member's data to another server.
            let other = expected_id_if_mismatched(&directory, members, &config.name)
                .filter(|_| !config.is_managed());
            directory.check_owner(cluster_id.as_deref(), other)?;
            if !rebuild::is_just_rebuilt(config) {
                check_cluster(&directory, path, members, config, dialer).await?;
            }
            Ok(opened_directory(
                directory,
                RaftStart::Recover,
                from_member_list(members),
            ))
        }
        Start::Join {
            endpoints,
            set_aside,
            stays_learner,
        } => {
            let joining = Joining {
                config,
                advertised,
                dialer,
                endpoints,
                stays_learner: *stays_learner,
            };
            joining.join(options, *set_aside).await
        }
    }
}

/// Returns true if the data directory has a raft log with content. An empty log means that the
/// first start was interrupted, and must be repeated.
fn has_raft_log(path: &Path, options: Options) -> Result<bool, Error> {
    match Directory::inspect(path)? {
        Found::Store(_) => Ok(!Directory::open(path, options)?.log()?.load()?.is_empty()),
        Found::Absent | Found::Unfinished => Ok(false),
    }
}

fn options(config: &Config) -> Options {
    let database = planted::database();
    if planted::has(Planted::NoWatermark) {
        return Options {
            ballast_bytes: 0,
            watermark_bytes: 0,
            database,
        };
    }
    Options {
        ballast_bytes: config.ballast_mib.saturating_mul(MIB),
        watermark_bytes: config.disk_low_mib.saturating_mul(MIB),
        database,
    }
}

fn dev(path: &Path, options: Options) -> Result<OpenedDirectory, Error> {
    if let Found::Store(identity) = Directory::inspect(path)? {
        if !identity.cluster_id.starts_with(DEV_CLUSTER) {
            return Err(Error::Store(berth_store::Error::WrongOwner {
                path: path.into(),
                what: "cluster",
                found: identity.cluster_id,
                expected: "a cluster created with --dev".into(),
            }));
        }
        let directory = Directory::open(path, options)?;
        return Ok(opened_directory(
            directory,
            RaftStart::Recover,
            MemberEndpoints::default(),
        ));
    }
    let cluster_id = format!("{DEV_CLUSTER}{}", Uuid::new_v4());
    let directory = Directory::create(path, &cluster_id, DEV_MEMBER, options)?;
    let members = vec![DEV_MEMBER];
    Ok(opened_directory(
        directory,
        RaftStart::Bootstrap { members },
        MemberEndpoints::default(),
    ))
}

/// Detects a data directory that belongs to another server in the configured member list. If so,
/// returns the id that the list gives to this server. The caller then refuses the directory,
/// because the ids differ.
///
/// Returns `None` otherwise. A server that has rejoined the cluster also gets `None`, because its
/// new id is not in the list.
fn expected_id_if_mismatched(
    directory: &Directory,
    members: &[Member],
    name: &NodeName,
) -> Option<u64> {
    let id = MemberId(directory.identity().member_id);
    let owner = members.iter().find(|member| member.id == id)?;
    let own = members.iter().find(|member| member.name == *name)?;
    (owner.name != own.name).then_some(own.id.0)
}

/// Checks that the data directory belongs to the same cluster as the other listed members.
/// Otherwise this server would answer their clients with another cluster's data.
///
/// Members that do not answer are ignored. The check only fails if some members answer, and all of
/// them belong to a different cluster.
async fn check_cluster(
    directory: &Directory,
    path: &Path,
    members: &[Member],
    config: &Config,
    dialer: &Dialer,
) -> Result<(), Error> {
    let ours = &directory.identity().cluster_id;
    let others = members.iter().filter(|member| member.name != config.name);
    let endpoints = others.map(|member| member.peer.clone()).collect();
    let answers = join::clusters(endpoints, dialer, config.name.as_str()).await;
    let is_ours = answers
        .iter()
        .any(|(_, their_cluster)| their_cluster == ours);
    match answers.into_iter().next() {
        Some((endpoint, their_cluster)) if !is_ours => {
            Err(Error::Store(berth_store::Error::WrongOwner {
                path: path.into(),
                what: "cluster",
                found: ours.clone(),
                expected: format!(
                    "cluster {their_cluster}, which the listed member {endpoint} belongs to"
                ),
            }))
        }
        _ => Ok(()),
    }
}

/// Prepares the data directory for a new cluster. An existing directory is reused, in case an
/// earlier start was interrupted before it wrote the raft log. If the log has content, raft later
/// refuses to bootstrap again.
fn bootstrap(
    path: &Path,
    options: Options,
    cluster_id: &str,
    id: MemberId,
    members: &[Member],
) -> Result<OpenedDirectory, Error> {
    let directory = match Directory::inspect(path)? {
        Found::Store(_) => {
            let directory = Directory::open(path, options)?;
            directory.check_owner(Some(cluster_id), Some(id.0))?;
            directory
        }
        Found::Absent | Found::Unfinished => Directory::create(path, cluster_id, id.0, options)?,
    };
    let start = RaftStart::Bootstrap {
        members: members.iter().map(|member| member.id.0).collect(),
    };
    Ok(opened_directory(
        directory,
        start,
        from_member_list(members),
    ))
}

fn opened_directory(
    directory: Directory,
    start: RaftStart,
    others: MemberEndpoints,
) -> OpenedDirectory {
    let identity = directory.identity();
    let local_member = LocalMember {
        cluster_id: identity.cluster_id.clone(),
        member: MemberId(identity.member_id),
        store: identity.store.into_bytes(),
    };
    let note = directory.note().read().unwrap_or_default();
    let SavedMembers {
        listed,
        registered: leader_list,
    } = SavedMembers::read(&note, &local_member.cluster_id);
    let members = if others.members.is_empty() {
        listed
    } else {
        others.members
    };
    OpenedDirectory {
        directory,
        start,
        members,
        leader_list,
        client_endpoints: others.client_endpoints,
        local_member,
    }
}

/// The members' endpoints for replicas and for clients, from the configuration or from the
/// cluster's answer to a join.
#[derive(Default)]
struct MemberEndpoints {
    members: Vec<Address>,
    client_endpoints: BTreeMap<MemberId, Endpoint>,
}

fn from_member_list(members: &[Member]) -> MemberEndpoints {
    let to_address = |member: &Member| Address {
        member: member.id,
        name: member.name.to_string(),
        endpoint: member.peer.clone(),
    };
    let client = |member: &Member| (member.id, member.client.clone());
    MemberEndpoints {
        members: members.iter().map(to_address).collect(),
        client_endpoints: members.iter().map(client).collect(),
    }
}

/// The settings that are needed to join a running cluster.
struct Joining<'a> {
    config: &'a Config,
    advertised: &'a Advertised,
    dialer: &'a Dialer,
    endpoints: &'a [Endpoint],
    stays_learner: bool,
}

// === impl Joining ===

impl Joining<'_> {
    /// Joins the cluster as a learner. Creates the data directory first, and only then asks the
    /// cluster to add the member. If the server crashes in between, it can therefore repeat the
    /// request with the same member id and directory id.
    async fn join(&self, options: Options, set_aside: bool) -> Result<OpenedDirectory, Error> {
        let path = &self.config.data_directory;
        let replaces = if set_aside { self.set_aside(path)? } else { 0 };
        let cluster = self
            .ask(&JoinRequest {
                name: self.config.name.to_string(),
                ..JoinRequest::default()
            })
            .await?;
        let directory = match Directory::inspect(path)? {
            Found::Store(_) => Directory::open(path, options)?,
            Found::Absent | Found::Unfinished => Directory::create(
                path,
                &cluster.cluster_id,
                fresh_id(&cluster.members),
                options,
            )?,
        };
        directory.check_owner(Some(&cluster.cluster_id), None)?;
        // If an earlier attempt has already written a raft log, continue from that log.
        let has_begun = !directory.log()?.load()?.is_empty();
        let request = JoinRequest {
            has_begun,
            ..self.request(
                &directory,
                self.member_to_replace(replaces, &cluster.members),
            )
        };
        let joined = self.ask(&request).await?;
        info!(
            member = request.member_id,
            "joined the cluster as a learner, which must catch up before it can vote"
        );
        let others = from_join_response(&joined.members);
        let start = if has_begun {
            RaftStart::Recover
        } else {
            RaftStart::Join
        };
        Ok(opened_directory(directory, start, others))
    }

    async fn ask(&self, request: &JoinRequest) -> Result<Joined, join::Error> {
        loop {
            match join::ask(self.endpoints, self.dialer, request).await {
                Err(join::Error::Nobody { .. }) if self.config.is_managed() => {}
                answer => return answer,
            }
        }
    }

    /// Moves the old data directory aside, if there is one. Returns the id of the member that it
    /// belonged to, or 0 if that is unknown.
    fn set_aside(&self, path: &Path) -> Result<u64, Error> {
        let replaces = match Directory::inspect(path) {
            Ok(Found::Absent) => return Ok(0),
            Ok(Found::Store(identity)) => identity.member_id,
            Ok(Found::Unfinished) => 0,
            Err(error) => {
                warn!(%error, "cannot read the old data directory; moving it aside anyway");
                0
            }
        };
        let aside = Directory::set_aside(path)?;
        info!(path = %aside.display(), replaces, "moved the old data directory aside");
        Ok(replaces)
    }

    /// Returns the id of the member that this server replaces, or 0 if there is none. That is the
    /// member that the old data directory belonged to, if it is still in the cluster. Otherwise it
    /// is the member with this server's name.
    fn member_to_replace(&self, by_directory: u64, members: &[PeerMember]) -> u64 {
        if members.iter().any(|member| member.id == by_directory) {
            return by_directory;
        }
        let name = self.config.name.as_str();
        let known = members.iter().find(|member| member.name == name);
        known.map_or(0, |member| member.id)
    }

    fn request(&self, directory: &Directory, replaces: u64) -> JoinRequest {
        let identity = directory.identity();
        let replaces = if replaces == identity.member_id {
            0
        } else {
            replaces
        };
        JoinRequest {
            cluster_id: identity.cluster_id.clone(),
            member_id: identity.member_id,
            name: self.config.name.to_string(),
            client_endpoint: self.advertised.client.to_string(),
            peer_endpoint: self.advertised.peer.to_string(),
            store: identity.store.into_bytes().to_vec().into(),
            replaces,
            stays_learner: self.stays_learner,
            has_begun: false,
            lowest_version: supported_versions().lowest.0,
            highest_version: supported_versions().highest.0,
        }
    }
}

fn from_join_response(members: &[PeerMember]) -> MemberEndpoints {
    let to_address = |member: &PeerMember| {
        Some(Address {
            member: MemberId(member.id),
            name: member.name.clone(),
            endpoint: Endpoint::new(&member.peer_endpoint).ok()?,
        })
    };
    let client = |member: &PeerMember| {
        let endpoint = Endpoint::new(&member.client_endpoint).ok()?;
        Some((MemberId(member.id), endpoint))
    };
    MemberEndpoints {
        members: members.iter().filter_map(to_address).collect(),
        client_endpoints: members.iter().filter_map(client).collect(),
    }
}

/// Returns a new non-zero member id. It is random, so that it also differs from the ids of members
/// that were removed.
fn fresh_id(members: &[PeerMember]) -> u64 {
    loop {
        // Use the UUID's high half, and shift out its version bits, which are not random.
        let id = Uuid::new_v4().as_u64_pair().0 >> 16;
        if id != 0 && members.iter().all(|member| member.id != id) {
            return id;
        }
    }
}
