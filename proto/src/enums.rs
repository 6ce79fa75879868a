//! Enums for the API's string fields that hold a state, a kind, a role or a cause.
//!
//! The fields stay strings on the wire. Read one through the method of the same name, as with
//! prost's own enums: `member.role() == MemberRole::Voter`. Write one with `.into()`.

/// Defines an enum with the wire's spelling of each variant, and a getter for each listed field.
macro_rules! text_enum {
    (
        $(#[$doc:meta])* $name:ident in $($message:ident.$field:ident),+ {
            $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)+
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
            /// The field is empty or has any other text, such as a value of a later release.
            Unknown,
        }

        impl $name {
            /// Returns the spelling on the wire.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown => "unknown",
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    _ => Self::Unknown,
                }
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        $(impl crate::v1::$message {
            #[doc = concat!("Returns the field `", stringify!($field), "` as an enum.")]
            pub fn $field(&self) -> $name {
                self.$field.as_str().into()
            }
        })+
    };
}

text_enum! {
    /// A server's place in the cluster's membership.
    MemberRole in Member.role {
        Voter = "voter",
        Learner = "learner",
        Registered = "registered",
    }
}

text_enum! {
    /// The raft state of the server that answers.
    RaftRole in ClusterStatusResponse.role {
        Leader = "leader",
        LeaderNotReady = "leader, not ready",
        Follower = "follower",
        Candidate = "candidate",
        Learner = "learner",
    }
}

text_enum! {
    /// The kind of network that a vSwitch belongs to.
    NetworkKind in CreateVSwitchRequest.network_kind, VSwitch.network_kind {
        Routed = "routed",
        Vpc = "vpc",
    }
}

text_enum! {
    /// The way in which a static address is kept from having two live holders.
    Fencing in CreateVSwitchRequest.fencing, VSwitch.fencing, SetVSwitchRequest.fencing,
    AllocateResponse.fencing, NodeAllocation.fencing, ExplainPodResponse.fencing_mode {
        Cloud = "cloud",
        Manual = "manual",
        Lease = "lease",
        Overlay = "overlay",
    }
}

text_enum! {
    /// The way in which a vSwitch's addresses are announced to outside hosts.
    Announce in Outside.announce {
        None = "none",
        Link = "link",
        Bgp = "bgp",
    }
}

text_enum! {
    /// The way in which the pods of a node pool use ENIs.
    EniMode in SetNodePoolRequest.mode, NodePool.mode, CapacityRequest.mode, PlannedNodePool.mode,
    ModeCapacity.mode, ImportedNode.planned_mode {
        Shared = "shared",
        SharedTrunk = "shared+trunk",
        Exclusive = "exclusive",
    }
}

text_enum! {
    /// The way in which a pod's link carries its packets.
    LinkMode in LinkOptions.mode, Carrier.mode {
        Overlay = "overlay",
        Routed = "routed",
        Shared = "shared",
        Ipvlan = "ipvlan",
        Exclusive = "exclusive",
        Trunk = "trunk",
    }
}

text_enum! {
    /// The address families that a pod gets.
    IpStack in LinkOptions.ip_stack {
        Ipv4 = "ipv4",
        Ipv6 = "ipv6",
        Dual = "dual",
    }
}

text_enum! {
    /// The protocol of a host port.
    PortProtocol in PortMapping.protocol {
        Tcp = "tcp",
        Udp = "udp",
        Sctp = "sctp",
    }
}

text_enum! {
    /// How freely the leader calls the cloud.
    CloudLevel in CloudStatusResponse.level {
        Normal = "normal",
        Careful = "careful",
        CachedOnly = "cached only",
        None = "none",
    }
}

text_enum! {
    /// The state of a node's session.
    SessionState in Session.state {
        Open = "open",
        Expired = "expired",
    }
}

text_enum! {
    /// The state of a claim.
    ClaimState in Claim.state {
        Held = "held",
        Bound = "bound",
        Handover = "handover",
        Lost = "lost",
    }
}

text_enum! {
    /// The NetworkPolicies' decision on a flow.
    FlowVerdict in Flow.verdict {
        Allowed = "allowed",
        Denied = "denied",
        Audited = "audited",
    }
}

text_enum! {
    /// The kind of host at one end of a flow.
    FlowEndKind in FlowEnd.kind {
        Pod = "pod",
        Node = "node",
        Outside = "outside",
    }
}

text_enum! {
    /// The reason why flow records are missing or imprecise.
    FlowGapCause in FlowGap.cause {
        /// The node's agent did not answer.
        NoAnswer = "no_answer",
        /// The node has left the cluster with its records.
        Removed = "removed",
        /// The node was not recording, or has deleted these records.
        NotRecorded = "not_recorded",
        /// The kernel's set of allowed calls was full.
        Full = "full",
        /// The kernel's set of denied calls was full, or was read too late.
        DenialsFull = "denials_full",
        /// The node's clock differed from the leader's.
        Clock = "clock",
        /// The answer had no room for all records.
        Cut = "cut",
        /// The agent did not finish its search in time.
        Timeout = "timeout",
        /// The records lack open connections.
        OpenUnknown = "open_unknown",
        /// The records were merged over several holders of an address.
        Coarse = "coarse",
        /// The node masqueraded a caller that is none of its known pods.
        Unnamed = "unnamed",
        /// The export fell more than a day behind.
        NotExported = "not_exported",
    }
}

text_enum! {
    /// The kind of row that an event changed. The API has further kinds, which are only shown.
    RowKind in RowChange.kind {
        Address = "address",
        Allocation = "allocation",
        Claim = "claim",
        Node = "node",
        VSwitch = "vswitch",
    }
}

text_enum! {
    /// The kind of holder that had an address.
    HoldingKind in Holding.kind {
        Pod = "pod",
        Claim = "claim",
        Reservation = "reservation",
        Node = "node",
    }
}

text_enum! {
    /// The reason why the history is missing or imprecise for a period.
    HistoryGapCause in HistoryGap.cause {
        Retention = "retention",
        Recovery = "recovery",
        Creation = "creation",
        Clock = "clock",
    }
}

text_enum! {
    /// The state of a BGP session, as RFC 4271 names it.
    BgpState in BgpSession.state {
        Idle = "Idle",
        Connect = "Connect",
        OpenSent = "OpenSent",
        OpenConfirm = "OpenConfirm",
        Established = "Established",
    }
}

text_enum! {
    /// The result of a test whether outside hosts reach an address.
    ProbeResult in AddressProbe.result {
        Reached = "reached",
        NotReached = "not reached",
        NotVerified = "not verified",
    }
}

text_enum! {
    /// The kind of thing that a search found.
    MatchKind in Match.kind {
        Address = "address",
        Cidr = "cidr",
        VSwitch = "vswitch",
        Node = "node",
        Eni = "eni",
        Claim = "claim",
        Pod = "pod",
    }
}

text_enum! {
    /// The action that an import takes for a row.
    RowAction in RowResult.action {
        Create = "create",
        Change = "change",
        Keep = "keep",
        Skip = "skip",
        Refuse = "refuse",
        Unchecked = "unchecked",
    }
}

text_enum! {
    /// The operator of a label selector's requirement.
    SelectorOperator in PolicyRequirement.operator {
        In = "In",
        NotIn = "NotIn",
        Exists = "Exists",
        DoesNotExist = "DoesNotExist",
    }
}
