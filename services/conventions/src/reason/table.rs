//! The table of all problems that Berth can report. After changing it, run `cargo xtask regenerate`
//! to update the manual and the alerts.

use super::{Definition, Severity};
use crate::kind::Kind;

/// Generates the `Reason` enum from a table of problems. Each row gives the problem's name, its
/// severity for each kind of affected object, its alert, its meaning and its remedy.
macro_rules! reasons {
    ($($topic:literal {
        $($name:ident($($kind:ident: $severity:ident),+) alert $alert:literal, $meaning:literal, $remedy:literal;)+
    })+) => {
        /// The type of a problem that `berthctl check` reports. Values sort in the order of the
        /// table below.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $($(#[doc = $meaning] $name,)+)+
            /// A reason that this version does not recognize, reported by a newer agent. It counts
            /// as an error, because we cannot be sure that it is harmless.
            Unknown(String),
        }

        /// The title of each section of the manual's list of problems, with the reasons in that
        /// section.
        #[cfg(test)]
        pub(super) const TOPICS: &[(&str, &[Reason])] = &[$(($topic, &[$(Reason::$name),+])),+];

        impl Reason {
            /// Parses a reason name received from another program. An unrecognized name becomes
            /// `Unknown`.
            pub fn named(name: &str) -> Self {
                match name {
                    $($(stringify!($name) => Self::$name,)+)+
                    _ => Self::Unknown(name.to_owned()),
                }
            }

            /// Returns the reason's name as it appears in the API, in events and in metrics.
            pub fn name(&self) -> &str {
                match self {
                    $($(Self::$name => stringify!($name),)+)+
                    Self::Unknown(name) => name,
                }
            }

            /// Returns the severity, alert, meaning and remedy for this reason.
            pub fn definition(&self) -> Definition {
                match self {
                    $($(Self::$name => Definition {
                        subjects: const { &[$((Kind::$kind, Severity::$severity)),+] },
                        alert: $alert,
                        meaning: $meaning,
                        remedy: $remedy,
                    },)+)+
                    Self::Unknown(_) => Self::NetworkProblem.definition(),
                }
            }
        }
    };
}

reasons! {
    "Addresses in use" {
        DuplicateAddress(Pod: Error, Node: Error, VSwitch: Error) alert "BerthAddressConflict",
            "an address has two users",
            "readdress the other user, or delete the pod if nobody relies on its address";
        AddressConflict(Pod: Error, Node: Error, VSwitch: Error) alert "BerthAddressConflict",
            "a host on the link or a Service has taken an announced address",
            "give that host or Service another address; the pod keeps its own";
        AddressNotRecorded(Pod: Error, Node: Error) alert "BerthAddressConflict",
            "a pod still uses an address that the ledger has released",
            "re-create the pod";
        AddressMissing(Pod: Error) alert "BerthAddressConflict",
            "a pod has lost its address",
            "re-create the pod";
        ExtraAddress(Pod: Error) alert "BerthCheckFails",
            "a pod also has an address of a vSwitch that Berth did not assign to it",
            "re-create the pod, or exclude the address from the vSwitch";
        ClaimInUse(Pod: Warning, Node: Warning, VSwitch: Warning) alert "BerthAddressConflict",
            "something else uses the address that a claim keeps for its next pod",
            "remove that user before the pod starts";
        ServiceInRange(VSwitch: Warning) alert "",
            "a Service has a LoadBalancer address or an external IP in an announced range",
            "take the range out of the load balancer's pool";
        GatewayTaken(Pod: Error) alert "BerthCheckFails",
            "a pod has the address that its node's bridge takes",
            "delete the pod, and give the vSwitch that gateway";
        GatewayUnknown(Pod: Note) alert "",
            "a pod has the address that a bridge would take",
            "if the network has a bridge, delete the pod, and give the vSwitch that gateway";
        ChangedInCloud(Pod: Error) alert "BerthCheckFails",
            "a pod's address, ENI or vSwitch differs in the cloud",
            "see `berthctl check --cloud`";
        AddressHasEip(Pod: Note, Claim: Note, Cluster: Warning) alert "",
            "an EIP is bound to an address, which therefore goes to no other pod",
            "unbind the EIP, unless it is meant for the address's pod";
        DetachStuck(Node: Error, Cluster: Error) alert "BerthCheckFails",
            "an ENI does not leave its instance, although Berth repeats the call",
            "drain the node, and restart its instance";
        CloudChangesHeld(Cluster: Warning) alert "",
            "a recovered cluster leaves ENIs alone, because the original cluster may still use them",
            "start the agents, or stop their instances; if the original is gone, run `berthctl recover take-over --original-is-gone`";
        CloudJobSlow(Node: Warning, Cluster: Warning) alert "",
            "a change of an ENI has taken minutes",
            "see `berthctl job list` and `berthctl cloud status`";
        CloudListFails(Cluster: Warning) alert "",
            "a periodic list of the cloud's resources is forbidden or keeps failing, so Berth may miss changes",
            "allow a forbidden action in the RAM policy; otherwise run `berthctl cloud preflight`, and inspect any resource that the error names";
        NetworkStatusIgnored(Pod: Warning) alert "",
            "an annotation names another pod's address, or one that its namespace may not withhold",
            "correct the annotation, or re-create the pod";
        AddressesWithheld(VSwitch: Warning) alert "",
            "addresses are in use outside the ledger, so no pod gets them",
            "import their pods, or exclude the addresses";
        AddressLeaked(Pod: Warning) alert "BerthAddressesLeaked",
            "a pod that Kubernetes no longer has still holds an address",
            "if its containers are gone, run `berthctl allocation release`";
        NotCompared(Node: Warning, Cluster: Warning) alert "BerthAuditIncomplete",
            "the operator, or the agent of a node with pods, does not report",
            "check that it runs and reaches the servers";
    }
    "The pod network" {
        NoPodCanStart(Cluster: Error) alert "BerthCheckFails",
            "no node is Ready and has both an agent and a usable subnet with room",
            "correct the subnet or its zone, or start the agents";
        PodSetupFailed(Node: Error) alert "BerthCheckFails",
            "the kubelet has failed for 20 s to give a pod its network, although the servers refuse nothing",
            "remove the cause that the plugin names";
        SubnetOverlaps(Node: Note, VSwitch: Warning) alert "",
            "a stored subnet overlaps the Services, the nodes' network, another pod network or the API server. On a node: a wider route, such as 10.0.0.0/8, covers it",
            "give the vSwitch another CIDR; for a wider route, only if hosts behind that route use the subnet's addresses";
        OtherPoliciesNotEnforced(Cluster: Warning) alert "",
            "the other pod network has policies of its own kinds, which do not cover Berth's pods",
            "write NetworkPolicies for those pods, and acknowledge the finding";
        TrafficNotEncrypted(Cluster: Warning) alert "",
            "the other pod network encrypts, and Berth's does not",
            "use TLS for Berth's pods, and acknowledge the finding";
        CalicoFiltersTunnel(Cluster: Warning) alert "",
            "Berth's tunnel uses the port that Calico with VXLAN filters, even after its removal",
            "set `network.vxlanPort` to another port";
        CalicoDetectsTunnel(Cluster: Warning) alert "",
            "Calico has detected its node's address on Berth's tunnel device",
            "set its autodetection method to `skip-interface=berth`";
        PodOnOtherNetwork(Pod: Warning) alert "",
            "the pod has its address from another network plugin, whose range is not in `network.beside.cidrs`",
            "re-create the pod, or name that range";
        PodNotChosen(Pod: Warning) alert "",
            "an annotation, claim or rule concerns the pod, but `network.beside` leaves it to the other network",
            "choose the pod and re-create it, or remove the request";
        PodNotMoved(Pod: Warning) alert "",
            "the pod is chosen for Berth's network, but still runs on the other one",
            "mend its node if that has a finding; otherwise re-create the pod";
    }
    "Pods that wait for an address" {
        NoNodeCanServe(Pod: Warning) alert "",
            "the pod has no node, and none can give it its vSwitch, security groups and ENI type",
            "add a node that can, or change the pod's rule or claim";
        SubnetFull(Pod: Warning, VSwitch: Warning) alert "BerthSubnetNearlyFull",
            "no address is free",
            "widen the subnet, or add a vSwitch to its zone";
        AddressesCooling(Pod: Warning) alert "",
            "the only unused addresses are still cooling",
            "wait, or shorten the vSwitch's `cooling`";
        NodeFull(Pod: Warning) alert "",
            "the node has no room for another address or ENI",
            "move the pod to another node";
        QuotaExceeded(Pod: Warning) alert "",
            "the namespace has used up its quota",
            "see `berthctl quota list`";
        NamespaceNotAllowed(Pod: Warning) alert "",
            "the vSwitch is limited to other namespaces",
            "choose another vSwitch, or admit the namespace";
        WaitingForProof(Pod: Warning) alert "BerthStaticPodWithoutAddress",
            "another pod may still use the static address",
            "see `berthctl explain NAMESPACE/POD`";
        WaitingForObject(Pod: Warning) alert "BerthStaticPodWithoutAddress",
            "an object that concerns the pod is not applied, or is being deleted",
            "see `kubectl get berth --all-namespaces --output wide`";
        SlotsTaken(Pod: Warning) alert "BerthStaticPodWithoutAddress",
            "all slots of the claim template are in use",
            "add slots, or run fewer pods";
        AddressInUse(Pod: Warning) alert "",
            "the requested address is taken",
            "see `berthctl whohas ADDRESS`";
        AddressOutOfRange(Pod: Warning) alert "",
            "the requested address is outside the subnet or the network's range",
            "request another address";
        FactsMissing(Pod: Warning) alert "",
            "Berth cannot tell yet whether the pod is static",
            "start berth-operator, or run `berthctl operator dismiss`";
        DiskLow(Member: Error, Pod: Warning, Node: Warning) alert "BerthCheckFails",
            "the leader assigns no addresses, because its disk is nearly full",
            "free disk space on the servers";
        Denied(Pod: Warning, Node: Warning) alert "",
            "the caller's certificate may not make the request",
            "give the node its own certificate";
        Refused(Pod: Warning, Node: Warning) alert "",
            "the request was refused for another cause",
            "see `berthctl refusals`";
    }
    "Static addresses and annotations" {
        NoStaticAddress(Pod: Error) alert "BerthStaticPodWithoutAddress",
            "a pod should have a static address, and has a dynamic one",
            "claim its address with `berthctl claim create`, or re-create the pod";
        AddressDiffers(Pod: Warning) alert "",
            "a running pod has something else than its claim, template or rule declares",
            "run the command in the message; usually it re-creates the pod";
        UnknownAnnotation(Pod: Error) alert "BerthCheckFails",
            "an annotation of Berth's, or its value, is misspelt",
            "correct it";
        AnnotationIgnored(Pod: Warning) alert "",
            "an annotation had no effect",
            "correct or remove it, and re-create the pod";
        BandwidthNotLimited(Pod: Warning) alert "",
            "a bandwidth annotation has no effect",
            "chain the plugin `bandwidth` and re-create the pod; on an ENI of its own or with ipvlan, remove the annotation";
        NetworkKeysIgnored(Pod: Warning) alert "",
            "the pod's network disagrees with the keys of its definition",
            "make the definition and the vSwitch agree";
        ClaimUnusable(Pod: Warning, Claim: Warning) alert "",
            "no later pod can use the claim, because its workload gives each pod a new name",
            "use a claim template or a key, and run `berthctl claim delete`";
        ObjectRefused(IPClaim: Warning, IPClaimTemplate: Warning, PodNetworking: Warning, VSwitch: Warning, NodePool: Warning, IPQuota: Warning, BGPPeer: Warning) alert "",
            "Berth keeps refusing a Kubernetes object, or its deletion",
            "remove the cause that the message names, or edit the object";
        ObjectDeleted(Pod: Warning) alert "",
            "the pod was installed while its object was being deleted, and the object is gone",
            "apply the object again, for instance with `helm upgrade`";
        AddressNotHeld(Workload: Warning) alert "",
            "a pod template names an address that Berth cannot hold for it",
            "remove the cause that the message names, or name another address";
        ClaimOrphaned(Claim: Warning) alert "",
            "the claim keeps its address, but its workload or namespace is gone",
            "unless that will be restored, run `berthctl claim prune`";
        TemplateUnmatched(IPClaimTemplate: Warning) alert "",
            "the claim template's workload or labels select no pods",
            "correct them with `berthctl claim template set` or in its object, and re-create the pods; or delete the template";
        AnnotationMisplaced(Workload: Warning) alert "",
            "a workload has an annotation that counts only on its pods",
            "move it into the pod template";
        RolloutStuck(Workload: Warning) alert "",
            "a Deployment with static addresses has no pod, because its strategy `Recreate` waits for one on a dead node",
            "set `maxSurge: 0` and `maxUnavailable: 1` with the patch in the message";
        ClaimInDoubt(Claim: Warning) alert "",
            "Berth cannot tell whether the claim should have ended",
            "run `berthctl claim delete`, or `berthctl claim extend --policy keep`";
        ClaimExposed(Claim: Warning) alert "",
            "the claim's address is on no ENI, so the cloud may give it to something else",
            "see `berthctl cloud status`";
        ClaimLost(Claim: Warning) alert "BerthStaticPodWithoutAddress",
            "something else in the cloud has the claim's address",
            "see `berthctl claim show`";
    }
    "Nodes" {
        UnknownNode(Node: Error, Pod: Warning) alert "BerthCheckFails",
            "the node is not registered, and cannot register itself",
            "correct its labels, or run `berthctl node register`";
        DuplicateNodeName(Node: Error) alert "BerthCheckFails",
            "two machines use one node's name",
            "rename one, or remove the old node";
        OldBootKeepsAddresses(Node: Warning) alert "",
            "the node has booted at another IP address, so the pods of its old boot may still run on another machine",
            "if that machine is off, or has only got a new IP address, run `berthctl allocation release --node NODE --boot-id ID`";
        AnotherMachine(Node: Warning, Pod: Warning) alert "",
            "a request was refused, because the node's name belongs to another machine",
            "rename the machine, or remove the old node";
        Relabelled(Node: Error) alert "BerthCheckFails",
            "the node's zone or pool label has changed",
            "drain the node, or restore the label";
        EniMissing(Node: Error) alert "BerthCheckFails",
            "the node does not see one of its ENIs",
            "see `berthctl eni list` and the node's kernel log";
        TerwayRemains(Node: Error) alert "BerthCheckFails",
            "Terway runs there, or pods still have its interfaces",
            "run `berthctl import terway`";
        AgentSilent(Node: Error) alert "BerthCheckFails",
            "the agent of a node whose pods' packets Berth carries has missed two renewals, so its routes and rules may be outdated",
            "start the agent, or delete the node if it is gone";
        FormerHolderAnswers(Node: Error) alert "BerthCheckFails",
            "the node has lost a static address that no fence covers, and its machine still answers probes",
            "switch the machine off, or start its agent";
        FailoverBlocked(Node: Warning) alert "",
            "the node can confirm no fence, so static addresses would not leave another node that dies",
            "start its agent, or do what the message says";
        AgentTaskFailing(Node: Warning) alert "",
            "a task of the node's agent has failed for a minute",
            "remove the cause that the message names, or see the agent's log";
        NodeLeaving(Node: Note) alert "",
            "the agent is silent, and its Node is drained, deleted or out of service",
            "delete the Node if its machine does not come back";
        NodeSilent(Node: Warning) alert "BerthAddressesLeaked",
            "the node's session has ended, and its pods still hold addresses",
            "if the machine is gone, run `berthctl node remove --confirmed-dead`";
    }
    "Network problems" {
        InstallBlocked(Node: Error) alert "BerthNetworkBroken",
            "another plugin still serves the node, because Berth's pods would not work there",
            "set the values that the message names";
        NetworkNotInUse(Node: Error) alert "BerthNetworkBroken",
            "the node's new pods do not reach Berth",
            "remove the cause that the message names";
        PeerUnreachable(Node: Error) alert "BerthNetworkBroken",
            "the UDP port is blocked, or nodes without a tunnel are not on one link",
            "open the overlay's port between the nodes, or use the tunnel";
        MtuTooLarge(Node: Error) alert "BerthNetworkBroken",
            "the nodes' network carries less than their links say",
            "lower the Helm value `network.mtu`, and re-create the pods";
        Firewall(Node: Error) alert "BerthNetworkBroken",
            "a chain has dropped a pod's call to the node, or forwarded packets from or to pods",
            "admit the pods' subnets in that firewall";
        KernelSupport(Node: Error) alert "BerthNetworkBroken",
            "the node's kernel lacks a feature, which the message names",
            "load its module, or use a kernel with [these options](../operate/kernel.md)";
        WrongUplink(Node: Error) alert "BerthNetworkBroken",
            "two nodes have the same address, as on VirtualBox's NAT link",
            "name the right address with the agent's `--node-ip`";
        NoUplink(Node: Error) alert "BerthNetworkBroken",
            "the node has no default route",
            "add one, or set the agent's `--node-ip`";
        OverlayMismatch(Node: Error) alert "BerthNetworkBroken",
            "the agents differ in `--overlay`, port or address family",
            "give all agents the same settings";
        OverlayFailed(Node: Error) alert "BerthNetworkBroken",
            "the kernel refused a step",
            "see the agent's log";
        NoRoute(Node: Error) alert "BerthNetworkBroken",
            "the kernel does not send packets to one of the node's pods, or into the overlay for another node's",
            "look for another program's routes and rules";
        SubnetClash(Node: Error) alert "BerthNetworkBroken",
            "the node has a route to other hosts, or a name server, inside one of Berth's subnets",
            "remove the route if it is outdated, or [move the pods to another range](../network/change-range.md)";
        NoClusterState(Node: Error) alert "BerthNetworkBroken",
            "the node's routes, policies or Services are too old",
            "check that berth-operator runs, and that the node reaches the servers";
        DataPathFallback(Node: Error) alert "BerthNetworkBroken",
            "the node cannot use DataPath V2",
            "supply what the message names, or set the Helm value `network.dataPath=auto`";
        DataPathPaused(Node: Warning) alert "",
            "some or all packets take the ordinary path, to obey a rule, route or other setting of the node",
            "acknowledge it if that setting is wanted";
        ServicesNotTranslated(Node: Error) alert "BerthNetworkBroken",
            "some calls to Services fail on the node, because neither kube-proxy nor Berth translates them",
            "run kube-proxy, or set the Helm value `network.replaceKubeProxy=on`; if it is on, do what the message says";
        HealthPortUnavailable(Node: Warning) alert "",
            "the agent replaces kube-proxy, but cannot listen on a port that load balancers check",
            "stop the program that has the port; `ss -ltnp` on the node names it";
        FlowsNotRecorded(Node: Warning) alert "",
            "the agent cannot count connections in the kernel, or cannot write them to its disk",
            "free space on the node's disk, or do what the message says";
        DataPathLimited(Node: Note) alert "",
            "with the data path `auto`, the node uses only a part of DataPath V2, or none",
            "nothing is broken; for more speed, change what the message names";
        NetworkProblem(Node: Error) alert "BerthNetworkBroken",
            "an agent reports a problem without a reason. A newer agent's unknown reason counts the same",
            "see the agent's log";
    }
    "NetworkPolicies" {
        NotEnforced(NetworkPolicy: Error) alert "BerthPolicyNotEnforced",
            "no mode is chosen, or a selected pod's node only audits or fetches no rules",
            "set the Helm value `network.policy`, and finish the agents' rollout";
        PodNotEnforced(NetworkPolicy: Error) alert "BerthPolicyNotEnforced",
            "a selected pod is not filtered, or can bypass its filter",
            "change the pod as the message says";
        RulesNotInstalled(NetworkPolicy: Error) alert "BerthPolicyNotEnforced",
            "a selected pod's node cannot install its rules",
            "see the agent's log";
        StalePolicyPeer(Node: Error) alert "BerthPolicyNotEnforced",
            "the node's rules still admit an address that has gone to another pod",
            "check that its agent runs and reaches the servers";
        PodUnfiltered(Node: Error) alert "BerthNetworkBroken",
            "a pod's filter was lost, or cannot be installed",
            "see the agent's log";
        PodClosed(Node: Error) alert "BerthNetworkBroken",
            "the agent blocks a pod's traffic, because it lacks the pod's rules",
            "check that berth-operator runs, and see the agent's log";
        InvalidRule(NetworkPolicy: Warning) alert "",
            "a part of the policy cannot be read",
            "correct the policy";
        TooManyRules(NetworkPolicy: Warning) alert "",
            "a pod's policies exceed the limit, so this one allows nothing",
            "merge or remove rules";
    }
    "Addresses outside the cluster" {
        BgpSessionDown(Node: Error) alert "BerthBgpSessionDown",
            "a session with a peer has failed, or does not come up",
            "see `berthctl bgp sessions`";
        BgpPeerMissing(Node: Error) alert "BerthAddressNotAnnounced",
            "the node has pods of a BGP subnet but neither a peer nor a route table, and no other node announces the subnet",
            "create a BGPPeer that selects the node";
        AddressNotAnnounced(Node: Error) alert "BerthAddressNotAnnounced",
            "the node does not announce a pod's address",
            "see its other findings and its agent's log";
        AddressNotReached(Node: Error) alert "BerthAddressNotAnnounced",
            "a router answers pings from the node, but not from a pod's announced address",
            "follow the message: usually the router lacks an import policy, or the range is mistyped";
        AddressPartlyReached(Node: Warning) alert "",
            "one router answers an announced address, but a further BGP peer does not",
            "let that peer accept the routes, or limit it to other vSwitches";
        AddressNotVerified(Node: Note) alert "",
            "the node cannot tell whether routers reach an announced address, for example because they answer no ping",
            "allow pings, or call the pod from an outside host";
        AddressesReached(Cluster: Note) alert "",
            "routers answer pings from this many announced addresses",
            "nothing";
        BgpRangeOnLink(VSwitch: Warning) alert "",
            "a range of the nodes' network is announced by BGP, so that network's other hosts do not find its pods",
            "set `announce: link`";
        LinkRangeOffLink(VSwitch: Warning) alert "",
            "a range outside every node's network is announced on the link, so hosts need a route to it",
            "correct the range, route it to that link, or set `announce: bgp`";
        LinkRangeOnSomeNodes(VSwitch: Warning) alert "",
            "only some nodes of the zone are on the link on which the range is announced",
            "give its pods a `nodeSelector`";
        OutsideIgnored(Node: Error) alert "BerthAddressNotAnnounced",
            "a vSwitch's settings have no effect there: the agent is missing or behind, or Berth is only the IPAM plugin",
            "run the agent with berth-cni as the main plugin, or remove the settings";
        SourceTranslated(Node: Error) alert "BerthNetworkBroken",
            "a netfilter rule that Berth cannot overrule changes the source of announced pods, or towards an exempt destination",
            "exclude the pods from the rule that the message names";
        SourceTranslatedAsAllowed(Node: Note) alert "",
            "another program's rule changes the source of pods that only have `masquerade: false`, or the rule has the comment `berth-allow`",
            "nothing if that is wanted; else remove the rule";
        EgressFailed(IPClaim: Error) alert "BerthAddressNotAnnounced",
            "selected pods cannot call from an egress claim's address: no ports are left, another host has the address, no node can announce it, a node cannot translate, or a recovery has lost the claim",
            "follow the message";
        EgressBlocksLow(IPClaim: Warning) alert "",
            "an egress claim has few ports left for new nodes, and Berth cannot take enough back; the message names dead nodes that hold some",
            "remove the dead nodes, or move some pods to another egress claim";
        EgressPortsLow(Node: Warning) alert "",
            "a node's connections to one destination use four fifths of its ports of an egress claim, and it gets no more",
            "let the pods reuse their connections, or move some pods to another egress claim";
        EgressNotAccepted(Node: Error) alert "BerthAddressNotAnnounced",
            "a router answers pings from the node, but not those that the node sends from an egress claim's address",
            "let the network accept that source from every node, and route it to the announcers";
        EgressClaimsOverlap(Pod: Warning) alert "",
            "two egress claims select the pod for the same destinations, so only the older one counts",
            "narrow the selector or the destinations of one, or add the shared destinations to its `except`";
        EgressPodNotServed(Pod: Error, Node: Error) alert "BerthAddressNotAnnounced",
            "an egress claim selects a pod whose packets Berth does not carry, so outside hosts see another address",
            "move the pod to Berth's network, or narrow the selector";
        AnnouncementFailed(Node: Error) alert "BerthNetworkBroken",
            "the interface of a vSwitch that is announced on the link is missing, down or without an address, or the kernel refused an entry",
            "bring the interface up, or correct the vSwitch";
        AsymmetricRoute(Node: Warning) alert "",
            "answers from an announced subnet leave by another link than its packets arrive on, or bypass the router towards the LAN",
            "name the vSwitch's router";
        RouterSilent(Node: Warning) alert "",
            "the router that a vSwitch names answers no ARP or ND, or is on none of the node's networks",
            "check the router and the link, or name another";
        PodTrafficDiverted(Node: Error) alert "BerthNetworkBroken",
            "a routing rule by source cuts announced pods off from other pods",
            "delete the rule and name the vSwitch's router, or add the `throw` route that the message names";
        BgpRouteTable(Node: Error) alert "BerthNetworkBroken",
            "the agent cannot write the table for a routing daemon",
            "see the agent's log";
        BgpPeer(Node: Error) alert "BerthNetworkBroken",
            "the agent is too old for a peer's settings",
            "upgrade the agent";
        BgpThroughOtherNodes(Node: Warning) alert "",
            "as `BgpPeerMissing`, but other nodes announce the subnet",
            "create a BGPPeer that selects the node";
        BgpNoGracefulRestart(BGPPeer: Warning) alert "",
            "graceful restart is off, so an agent's restart withdraws its routes",
            "turn it on for the peer and on the router";
        BgpSeveralAses(Cluster: Warning) alert "",
            "the nodes are not in one AS, so routers may keep a dead node's route",
            "give all peers the same `myASN`";
        BgpLocalPrefsDiffer(Cluster: Warning) alert "",
            "the nodes differ in `localPref`, so routers may keep a dead node's route",
            "give all peers the same `localPref`";
        BgpSlowHandover(Cluster: Error) alert "BerthCheckFails",
            "the nodes peer with different ASes, which keep a dead node's route for a hold time of over 9 s",
            "lower `holdTime`, or let all nodes peer with the same ASes";
        BgpStaleRoutes(Cluster: Warning) alert "",
            "as `BgpSlowHandover` with a short hold time: only graceful restart can delay a move",
            "drain nodes before they shut down, or turn graceful restart off";
        BgpWrongVSwitch(BGPPeer: Warning) alert "",
            "the peer names a vSwitch that does not exist, or is not announced by BGP",
            "correct its `vSwitches`";
        BgpRoutesMissing(BGPPeer: Warning) alert "",
            "a session is up but cannot carry all routes, for example those of IPv6",
            "see `berthctl bgp sessions`";
        BgpPeerUnused(BGPPeer: Warning) alert "",
            "the peer selects no node, or only nodes on which Berth forwards no packets",
            "correct or delete the peer";
        BgpNotConfigured(VSwitch: Warning) alert "",
            "it says `announce: bgp`, and the cluster has no peer for it and no route table",
            "create a BGPPeer, or add it to the `vSwitches` of one";
    }
    "Capacity" {
        SubnetNearlyFull(VSwitch: Warning) alert "BerthSubnetNearlyFull",
            "a subnet or a network's range has reached its threshold",
            "widen it, or add a vSwitch to its zone";
        SubnetRunningOut(VSwitch: Warning) alert "BerthSubnetRunningOut",
            "a subnet or a network's range will be full within seven days",
            "see `berthctl forecast`";
        QuotaNearlyFull(Quota: Warning) alert "BerthQuotaNearlyFull",
            "a namespace uses 80 % of its quota",
            "raise the limit, or delete pods or claims";
        QuotaFull(Quota: Warning) alert "BerthQuotaNearlyFull",
            "a namespace uses all of its quota",
            "raise the limit, or delete pods or claims";
        ReservationEnding(VSwitch: Warning) alert "",
            "a reservation ends within seven days",
            "extend it with `berthctl reservation set`, or let it end";
    }
    "Servers" {
        Recovering(Cluster: Error, Pod: Warning, Node: Warning) alert "BerthCheckFails",
            "a recovery is open, so no pod gets an address",
            "see `berthctl recover status`";
        LedgerReplaced(Cluster: Error) alert "BerthCheckFails",
            "an agent says that a recovery has replaced this cluster",
            "stop these servers, unless that recovery was a mistake";
        LedgerRebuilt(Cluster: Warning) alert "",
            "the operator rebuilt the cluster in the last week, because its servers' nodes were deleted",
            "read what was lost, and acknowledge the finding";
        LedgerRolledBack(Cluster: Warning) alert "",
            "the ledger was older than its nodes or Kubernetes' copy, and has recovered from them",
            "find out why the servers lost data, and repeat the lost changes";
        NodeNotReported(Node: Error) alert "BerthCheckFails",
            "the node has not reported its pods since the ledger was rolled back",
            "start its agent, or remove the node if it is gone";
        CopyAwaited(Cluster: Error) alert "BerthCheckFails",
            "the ledger was rolled back, and new pods wait for the operator's copy of the claims and settings",
            "start the operator";
        ReportsPending(Cluster: Note) alert "",
            "a new leader has not heard all agents and the operator yet",
            "ask again in a minute";
        MemberSilent(Member: Warning) alert "BerthMemberSilent",
            "a server does not answer the leader",
            "start or replace it";
        MemberBehind(Member: Warning) alert "BerthMemberBehind",
            "a server is 10,000 log entries behind the leader",
            "check its disk and network";
        DiskStuck(Member: Error) alert "BerthCheckFails",
            "a server's disk has not completed a write for 15 s",
            "check the disk, or replace the server";
        DiskShort(Member: Warning) alert "BerthDiskShort",
            "less than 2 GiB are free on a server's disk",
            "free disk space, or keep less history";
        CertificateExpiring(Member: Warning) alert "BerthCertificateExpiring",
            "a server's certificate has less than a week left",
            "renew it, or see berth-operator's log";
        AuthorityExpiring(Member: Warning) alert "BerthAuthorityExpiring",
            "a CA in the chain of a server's certificate has less than 30 days left",
            "replace the CA and the certificates that it has signed";
        BackupStale(Member: Error) alert "BerthCheckFails",
            "a server's scheduled backups fail, and it has none from the last two intervals",
            "remove the cause that its log names";
        ClockJumped(Cluster: Warning) alert "",
            "the leader's clock has jumped by a minute or more within the last day",
            "make the servers' machines set their clocks before berthd starts";
    }
    "The operator" {
        OperatorAway(Operator: Error) alert "BerthCheckFails",
            "the operator has not reported for 30 s, so pods that may be static wait",
            "start berth-operator, or run `berthctl operator dismiss`";
        InstallUndecided(Operator: Error) alert "BerthCheckFails",
            "a first install without `subnets` could not decide by itself, and has changed no node",
            "set the Helm values that the message names";
        ValuesRefused(Operator: Error) alert "BerthCheckFails",
            "Berth cannot apply a Helm value, and keeps the earlier setting",
            "correct the value that the message names, and run `helm upgrade`";
        WebhookBlocksStart(Operator: Error) alert "BerthCheckFails",
            "an admission webhook fails closed for what Berth writes, and needs Berth's network itself",
            "add [the exemption](../operate/troubleshooting.md#admission-webhooks) that the message has";
        WebhookMayBlockStart(Operator: Warning) alert "",
            "the same, unless one of the webhook's `matchConditions` spares Berth, which Berth cannot tell",
            "add the exemption, or acknowledge the finding";
        OperatorTaskFailing(Operator: Warning) alert "",
            "a task of the leading operator has failed for a minute",
            "remove the cause that the message names, or see berth-operator's log";
        ServersWaiting(Operator: Warning) alert "",
            "a server does not run or cannot get new settings, or a rebuild waits for a node",
            "run [the command that the message names](../operate/recovery.md#find-out-what-the-servers-wait-for)";
        OtherLedgerFound(Operator: Error) alert "BerthCheckFails",
            "a node has the ledger of an earlier installation, or a node that may not run servers has a newer cluster",
            "[continue with it, or dismiss it](../operate/recovery.md#an-earlier-ledger-is-found)";
        LedgerCopyStale(Operator: Warning) alert "",
            "Kubernetes' copy of the claims and settings is out of date",
            "see [the copy in Kubernetes](../operate/recovery.md#the-copy-in-kubernetes)";
        LedgerCopyTooLarge(Operator: Warning) alert "",
            "the claims and settings do not fit into Kubernetes' copy",
            "see [the copy in Kubernetes](../operate/recovery.md#the-copy-in-kubernetes)";
    }
    "Scheduling (only as events)" {
        NoNewPods(Node: Warning) alert "",
            "the node takes no new pods",
            "see the node's other findings";
        CloudUnavailable(Node: Warning) alert "",
            "the node takes new pods only for its warm addresses",
            "see `berthctl cloud status`";
        AddressesExhausted(Node: Warning) alert "",
            "the node's pool has no usable address in its zone",
            "add a vSwitch to the pool";
        EniSlotsExhausted(Node: Warning) alert "",
            "all ENI slots are taken, and the ENIs with room cannot serve ordinary pods",
            "add a node, or move all pods off one ENI";
        StuckOnNode(Pod: Warning) alert "",
            "the pod was placed on a node that cannot serve it",
            "delete the pod, so that it is scheduled again";
    }
}
