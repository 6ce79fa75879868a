//! The greeting, which is the first frame on a stream between replicas. It names the cluster, the
//! sender, the intended receiver and the sender's data directory.

use super::LocalMember;
use berth_domain::id::MemberId;
use berth_domain::version::{VersionRange, supported_versions};
use berth_proto::peer::v1::Frame;
use berthd_replica::versions::{CannotApply, range};

/// The sender's details from the first frame of a stream between replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The sender's member ID.
    pub from: MemberId,
    /// The UUID of the sender's data directory.
    pub store: [u8; 16],
    /// The range of cluster versions that the sender supports.
    pub applies: VersionRange,
}

/// The reason why a stream from another replica is rejected. The message appears in the sender's
/// log, so it explains what to do on that server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The first frame lacks a valid member ID or data directory UUID.
    #[error(
        "the connecting server did not send a valid member id and data directory id; check that only berthd connects to the peer port"
    )]
    Unnamed,
    /// The sender belongs to a different cluster.
    #[error(
        "a server of cluster {theirs} connected to a server of cluster {ours}; check the peer endpoints in the member list"
    )]
    OtherCluster {
        /// The sender's cluster ID.
        theirs: String,
        /// The receiver's cluster ID.
        ours: String,
    },
    /// The stream was meant for a different member.
    #[error(
        "a connection meant for member {to} reached member {me}; check the peer endpoints in the member list"
    )]
    Misdirected {
        /// The member that the sender wanted to reach.
        to: MemberId,
        /// The member that received the stream.
        me: MemberId,
    },
    /// The sender is not a member of the cluster, or has been removed.
    #[error(
        "server {0} is not a member of this cluster; start it with --rejoin to join as a new member"
    )]
    NoMember(MemberId),
    /// The sender uses a member's ID, but its data directory has a different UUID than the
    /// registered one, because it was wiped or replaced.
    #[error(
        "member {0} has a different data directory than it was registered with (wiped or replaced), so it cannot keep its id; start it \
         with --rejoin to join as a new member"
    )]
    OtherStore(MemberId),
    /// The sender does not support the current cluster version, because its release is too old or
    /// much too new.
    #[error("member {member}: {reason}")]
    CannotApply {
        member: MemberId,
        reason: CannotApply,
    },
    /// The sender's certificate was issued for a different name than the member's.
    #[error(
        "member {member} is named {name}, but its peer certificate is for {certificate}; give it a certificate for member/{name}"
    )]
    OtherCertificate {
        member: MemberId,
        /// The name under which the member is registered.
        name: String,
        /// The name in the sender's certificate.
        certificate: String,
    },
}

// === impl Greeting ===

impl Greeting {
    /// Builds the first frame of a stream from the local member `me` to the member `to`.
    pub(crate) fn frame(me: &LocalMember, to: MemberId) -> Frame {
        Frame {
            cluster_id: me.cluster_id.clone(),
            from: me.member.0,
            to: to.0,
            store: me.store.to_vec().into(),
            messages: Vec::new(),
            vitals: None,
            lowest_version: supported_versions().lowest.0,
            highest_version: supported_versions().highest.0,
        }
    }

    /// Parses the first frame of an incoming stream, and checks that it is meant for this cluster
    /// and for the local member `me`.
    pub fn read(me: &LocalMember, frame: &Frame) -> Result<Self, Rejection> {
        let store: Result<[u8; 16], _> = frame.store.as_ref().try_into();
        let (Ok(store), 1..) = (store, frame.from) else {
            return Err(Rejection::Unnamed);
        };
        if frame.cluster_id != me.cluster_id {
            return Err(Rejection::OtherCluster {
                theirs: frame.cluster_id.clone(),
                ours: me.cluster_id.clone(),
            });
        }
        if frame.to != me.member.0 {
            let to = MemberId(frame.to);
            return Err(Rejection::Misdirected { to, me: me.member });
        }
        let from = MemberId(frame.from);
        let applies = range(frame.lowest_version, frame.highest_version);
        Ok(Self {
            from,
            store,
            applies,
        })
    }
}

/// Checks that the name in the sender's certificate is the member's name. Always succeeds without
/// TLS, where `certificate` is empty.
pub(crate) fn check_certificate(
    member: MemberId,
    name: &str,
    certificate: &str,
) -> Result<(), Rejection> {
    if certificate.is_empty() || certificate == name {
        return Ok(());
    }
    Err(Rejection::OtherCertificate {
        member,
        name: name.into(),
        certificate: certificate.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn me(member: u64, store: u8) -> LocalMember {
        LocalMember {
            cluster_id: "c".into(),
            member: MemberId(member),
            store: [store; 16],
        }
    }

    /// Promise: a greeting is read as it was meant, by whom it was meant for, and by nobody else.
    #[test]
    fn a_greeting_is_for_one_receiver() {
        let frame = Greeting::frame(&me(1, 7), MemberId(2));
        let read = Greeting::read(&me(2, 8), &frame).expect("meant for it");
        assert_eq!((read.from, read.store), (MemberId(1), [7; 16]));
        assert_eq!(read.applies, supported_versions());
        let other = Greeting::read(&me(3, 8), &frame).expect_err("not meant for it");
        assert!(
            other
                .to_string()
                .contains("meant for member 2 reached member 3")
        );
        let elsewhere = LocalMember {
            cluster_id: "d".into(),
            ..me(2, 8)
        };
        let stranger = Greeting::read(&elsewhere, &frame).expect_err("another cluster");
        assert!(
            stranger
                .to_string()
                .contains("cluster c connected to a server of cluster d")
        );
    }

    /// Promise: a frame without a greeting names nobody.
    #[test]
    fn a_frame_without_a_greeting_is_nobodys() {
        assert_eq!(
            Greeting::read(&me(2, 8), &Frame::default()),
            Err(Rejection::Unnamed)
        );
        let mut frame = Greeting::frame(&me(1, 7), MemberId(2));
        frame.store = vec![7; 15].into();
        assert_eq!(Greeting::read(&me(2, 8), &frame), Err(Rejection::Unnamed));
    }

    /// Promise: a replica's certificate speaks for that replica only.
    #[test]
    fn a_certificate_speaks_for_its_own_member() {
        check_certificate(MemberId(1), "berth-1", "berth-1").expect("its own");
        check_certificate(MemberId(1), "berth-1", "").expect("clear text");
        let refused = check_certificate(MemberId(1), "berth-1", "berth-2").expect_err("another's");
        assert!(refused.to_string().contains("certificate is for berth-2"));
    }
}
