//! Displays the members of the Raft cluster, and changes to the membership.

use berth_proto::v1;
use serde::Serialize;

use crate::output::Document;
use crate::output::listing::Rows;
use crate::output::table;

/// The instructions for starting a new server so that it joins the cluster.
#[derive(Debug, Serialize)]
pub struct Joining {
    /// The new member's name.
    pub name: String,
    /// The peer endpoint that the new server should join, which is the leader's.
    pub join: String,
    /// The `berthd` command to run, as a list of arguments.
    pub command: Vec<String>,
    /// The current number of voting members.
    pub voters: usize,
}

/// The result of a completed change to the cluster's membership.
#[derive(Debug, Serialize)]
pub struct Changed {
    /// What happened to the member: "promoted", "removed" or "replaced".
    pub done: &'static str,
    /// The member's name or ID, as the user gave it.
    pub member: String,
    /// The cluster's members after the change.
    #[serde(flatten)]
    pub answer: v1::ChangeMemberResponse,
}

const HEADER: &[&str] = &[
    "NAME", "ID", "ROLE", "STATE", "LOG", "HISTORY", "SYNC MS", "CLIENTS", "PEERS",
];

impl Document for v1::ListMembersResponse {
    fn listed(&self) -> Option<Rows> {
        let items = self
            .members
            .iter()
            .map(|member| vec![row(member, member.id == self.leader_id)])
            .collect();
        Some(Rows {
            key: "members",
            header: HEADER,
            items,
        })
    }

    fn text(&self) -> String {
        let rows = self
            .members
            .iter()
            .map(|member| row(member, member.id == self.leader_id));
        let mut text = table::columns(HEADER, rows);
        if self.changing {
            text.push_str("\n\na membership change is in progress");
        }
        text
    }
}

fn row(member: &v1::Member, leads: bool) -> Vec<String> {
    let state = match (leads, member.recently_active) {
        (true, _) => "leads",
        (_, true) => "alive",
        _ => "silent",
    };
    let role = match member.role() {
        v1::MemberRole::Learner if member.stays_learner => "permanent learner",
        _ => member.role.as_str(),
    };
    let history = match member.history_revision {
        0 => "incomplete".to_owned(),
        revision => revision.to_string(),
    };
    let sync_ms = match member.sync_micros {
        0 => String::new(),
        micros => format!("{:.1}", micros as f64 / 1000.0),
    };
    vec![
        member.name.clone(),
        member.id.to_string(),
        role.to_owned(),
        state.to_owned(),
        member.matched_index.to_string(),
        history,
        sync_ms,
        member.client_endpoint.clone(),
        member.peer_endpoint.clone(),
    ]
}

fn voters(members: &[v1::Member]) -> Vec<&str> {
    let voters = members
        .iter()
        .filter(|member| member.role() == v1::MemberRole::Voter);
    voters.map(|member| member.name.as_str()).collect()
}

// === impl Joining ===

impl Joining {
    /// Builds the command with which a new server called `name` joins the existing `members`.
    pub fn new(name: String, learner: bool, members: &v1::ListMembersResponse) -> Self {
        let leader = |member: &&v1::Member| member.id == members.leader_id;
        let leader = members.members.iter().find(leader);
        let join = leader.map_or("PEER_ENDPOINT".to_owned(), |member| {
            member.peer_endpoint.clone()
        });
        let mut command: Vec<String> = ["berthd", "--name", &name, "--join", &join]
            .map(str::to_owned)
            .into();
        if learner {
            command.push("--learner".to_owned());
        }
        Self {
            name,
            join,
            command,
            voters: voters(&members.members).len(),
        }
    }
}

impl Document for Joining {
    fn text(&self) -> String {
        let odd = match (self.voters + 1) % 2 {
            0 => {
                "\nAn even number of voters tolerates no more failures than one voter fewer. Add another server, or use --learner."
            }
            _ => "",
        };
        format!(
            "To add {}, run this on its machine. Add that machine's --data-dir, --listen-client, --listen-peer,\n\
             --listen-metrics and certificate options:\n\n  {}\n\n\
             It first copies the cluster's data, and then becomes a voter unless it has --learner. See `berthctl member list`.{odd}",
            self.name,
            self.command.join(" "),
        )
    }
}

// === impl Changed ===

impl Document for Changed {
    fn text(&self) -> String {
        let voters = voters(&self.answer.members);
        format!(
            "member {} was {} (revision {}); voters ({}): {}",
            self.member,
            self.done,
            self.answer.revision,
            voters.len(),
            voters.join(", ")
        )
    }
}
