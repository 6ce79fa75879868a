# Prometheus alert rules. The label `job` identifies the Berth cluster.
# `unless ... berth_open_findings == 0` keeps a rule quiet while all its findings are acknowledged.
groups:
  - name: berth
    rules:
      - alert: BerthSubnetNearlyFull
        expr: |
          max by (job, vswitch, family) (berth_vswitch_used_ratio >= berth_vswitch_warning_ratio)
            unless on (job) sum by (job) (berth_open_findings{alert="BerthSubnetNearlyFull"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "vSwitch {{ $labels.vswitch }} is {{ $value | humanizePercentage }} full."
          description: "See `berthctl forecast`. If it shows a network's range, widen that in the CNI configuration. Otherwise enlarge the vSwitch's CIDR where it is set (the Helm value `subnets`, its VSwitch object, or else `berthctl vswitch set`), or add a vSwitch to its zone."

      - alert: BerthSubnetRunningOut
        # A full subnet has BerthSubnetNearlyFull.
        expr: |
          min by (job, vswitch, family) (berth_vswitch_full_in_seconds < 7 * 86400 and berth_vswitch_used_ratio < 1)
            unless on (job) sum by (job) (berth_open_findings{alert="BerthSubnetRunningOut"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "vSwitch {{ $labels.vswitch }} will be full in {{ $value | humanizeDuration }}."
          description: "See `berthctl forecast`. If it shows a network's range, widen that in the CNI configuration. Otherwise enlarge the vSwitch's CIDR where it is set (the Helm value `subnets`, its VSwitch object, or else `berthctl vswitch set`), or add a vSwitch to its zone."

      - alert: BerthQuotaNearlyFull
        expr: |
          max by (job, kubernetes_cluster, quota, limit) (berth_quota_used_ratio >= 0.8)
            unless on (job) sum by (job) (berth_open_findings{alert="BerthQuotaNearlyFull"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Namespace {{ $labels.quota }} uses {{ $value | humanizePercentage }} of its quota of {{ $labels.limit }}."
          description: "See `berthctl quota list`. Delete pods or claims, or raise the limit in the IPQuota object, or else with `berthctl quota set`."

      - alert: BerthPodsRefused
        expr: |
          sum by (job, reason) (increase(berth_refusals_total{reason=~"exhausted|cooling|node_full|facts_missing|disk_low|recovering"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Requests for addresses were refused ({{ $labels.reason }})."
          description: "Run `berthctl refusals` to see which pods were refused and why, and `berthctl check` for those that are still waiting."

      - alert: BerthStaticPodWithoutAddress
        expr: |
          max by (job) (berth_pods_in_trouble{reason=~"WaitingForProof|WaitingForObject|SlotsTaken|NoStaticAddress|ClaimLost"} > 0 or berth_claims_lost > 0)
            unless on (job) sum by (job) (berth_open_findings{alert="BerthStaticPodWithoutAddress"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A pod does not have its static address."
          description: "Run `berthctl check` to find the pod, and `berthctl explain NAMESPACE/POD` to see what it is waiting for."

      - alert: BerthAddressesLeaked
        expr: |
          max by (job) (berth_allocations_leaked + berth_allocations_on_silent_nodes) > 0
            unless on (job) sum by (job) (berth_open_findings{alert="BerthAddressesLeaked"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Addresses are still allocated to deleted pods, or to pods on unresponsive nodes."
          description: "Run `berthctl check` to list the addresses and see how to free them."

      - alert: BerthNetworkBroken
        expr: |
          max by (job) (berth_nodes_with_network_problems) > 0
            unless on (job) sum by (job) (berth_open_findings{alert="BerthNetworkBroken"}) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes report problems with the pod network."
          description: "Run `berthctl check` to see each node's problem and how to fix it."

      - alert: BerthAddressConflict
        expr: |
          max by (job, reason) (berth_findings{reason=~"DuplicateAddress|AddressConflict|AddressNotRecorded|AddressMissing|ClaimInUse"}) > 0
            unless on (job, reason) berth_open_findings{alert="BerthAddressConflict"} == 0
        labels: {severity: critical}
        annotations:
          summary: "Pods' addresses differ from Berth's ledger ({{ $labels.reason }})."
          description: "Run `berthctl check` to see the addresses, their users, and what to do."

      - alert: BerthPolicyNotEnforced
        expr: |
          max by (job, reason) (berth_findings{reason=~"NotEnforced|PodNotEnforced|RulesNotInstalled|StalePolicyPeer"}) > 0
            unless on (job, reason) berth_open_findings{alert="BerthPolicyNotEnforced"} == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "A NetworkPolicy may not be enforced ({{ $labels.reason }})."
          description: "Run `berthctl check` to see the policy or node, and how to fix it."

      - alert: BerthCheckFails
        # Every error that has no rule of its own, also one of a later release.
        expr: max by (job, reason) (berth_open_findings{alert="BerthCheckFails",severity="error"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "`berthctl check` fails ({{ $labels.reason }})."
          description: "Run `berthctl finding list` to see what is wrong and how to fix it."

      - alert: BerthAuditIncomplete
        expr: |
          max by (job) (berth_findings{reason="NotCompared"}) > 0
            unless on (job) sum by (job) (berth_open_findings{alert="BerthAuditIncomplete"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Berth cannot compare its ledger with all pods."
          description: "Run `berthctl check` to see which agent or operator does not report, and since when."

      - alert: BerthNodeStateStale
        expr: berth_agent_resource_age_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The agent at {{ $labels.instance }} has outdated {{ $labels.resource }}."
          description: "Run `berthctl check`, and make sure that berth-operator runs and that the node reaches the servers."

      - alert: BerthPolicyRulesFailing
        expr: berth_agent_policy_errors > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The agent at {{ $labels.instance }} cannot install its NetworkPolicy rules."
          description: "Run `berthctl check` or read the agent's log for the cause. Until it is fixed, that node's rules do not follow changes to policies and pods."

      - alert: BerthBpfMapFull
        # A series that begins above zero has no increase.
        expr: |
          increase(berth_agent_bpf_map_errors_total[15m]) > 0
            or (berth_agent_bpf_map_errors_total > 0 unless berth_agent_bpf_map_errors_total offset 15m)
        labels: {severity: critical}
        annotations:
          summary: "The eBPF map {{ $labels.map }} of the agent at {{ $labels.instance }} is full."
          description: "Run `berth-agent inspect` on the node to see its eBPF state. Remove pods, policies or Services, or set the Helm value network.dataPath=v1."

      - alert: BerthDataPathFallback
        expr: berth_agent_datapath_v2 == 0 and on (job) max by (job) (berth_agent_datapath_v2) == 1 unless berth_agent_datapath_v2_paused == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The agent at {{ $labels.instance }} does not use DataPath V2."
          description: "See the node's DataPathFallback event or run `berthctl check` for the cause."

      - alert: BerthBgpSessionDown
        # The leader's finding stands in where the agents are not scraped.
        expr: |
          berth_agent_bgp_session_up == 0
            or (max by (job) (berth_findings{reason="BgpSessionDown"}) > 0 unless on () berth_agent_bgp_session_up == 0
              unless on (job) berth_open_findings{alert="BerthBgpSessionDown"} == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A BGP session is down{{ if $labels.peer }} between the agent at {{ $labels.instance }} and {{ $labels.peer }}{{ end }}."
          description: "Run `berthctl bgp sessions` to see the cause and how to fix it. Until then, the router gets no routes from that node, and may not reach its pods."

      - alert: BerthAddressNotAnnounced
        expr: |
          max by (job, reason) (berth_findings{reason=~"BgpPeerMissing|AddressNotAnnounced|AddressNotReached|OutsideIgnored|EgressFailed|EgressNotAccepted|EgressPodNotServed"}) > 0
            unless on (job, reason) berth_open_findings{alert="BerthAddressNotAnnounced"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A pod's address is not reached, or not announced or masqueraded as its vSwitch says ({{ $labels.reason }})."
          description: "Run `berthctl check` to see the node and the addresses, and how to fix it."

      - alert: BerthAgentDisconnected
        expr: berth_agent_session_is_open == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The agent at {{ $labels.instance }} does not reach the servers, or they refuse it."
          description: "Read the log of its container `agent`. Ordinary pods start on that node while berth_agent_warm_addresses lasts."

      - alert: BerthAllAgentsDisconnected
        expr: max by (job) (berth_agent_session_is_open) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No agent has a session with Berth's servers, so new pods wait."
          description: "Run `kubectl berth status`. The servers are down, unreachable, or in a recovery."

      - alert: BerthTaskFailing
        # The gauges rise only after a minute of failures.
        expr: berth_operator_task_failing == 1 or berth_agent_task_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The task {{ $labels.task }} of {{ $labels.job }} at {{ $labels.instance }} keeps failing."
          description: "Run `berthctl check`, or read the log of that operator or agent for the cause."

      - alert: BerthNodeCertificateExpiring
        # An agent without TLS always reports 0.
        expr: berth_agent_certificate_left_seconds < 5 * 86400 and max_over_time(berth_agent_certificate_left_seconds[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the agent at {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          description: "With the Helm chart, the agent's container `node` renews it: look for the cause in its log. Otherwise replace the certificate file."

      - alert: BerthNoOperatorLeads
        # Operators that are down export nothing; BerthAuditIncomplete fires then.
        expr: max by (job) (berth_operator_leads) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No operator reports to Berth, so some static pods wait."
          description: "Run `kubectl --namespace berth logs deployment/berth-operator` for the cause."

      - alert: BerthInvariantViolated
        expr: max by (job, id) (berth_invariant_violations) > 0
        labels: {severity: critical}
        annotations:
          summary: "Berth's ledger fails the consistency check {{ $labels.id }}."
          description: "Run `berthctl check` for the details. This is a bug in Berth."

      - alert: BerthNoServer
        # A Pending pod is no target, so it does not even have `up`.
        expr: absent(berth_build)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches none of Berth's servers."
          description: "Run `kubectl berth status`, which names servers that wait for a node. If the servers run, check Prometheus's targets."

      - alert: BerthServerMissing
        # The leader lists the members, so this suits one, three or five servers.
        expr: count by (job) (berth_build) < count by (job) (max by (job, member) (berth_raft_member_active))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus reaches only {{ $value }} of Berth's servers."
          description: "Compare `kubectl --namespace berth get pods` with Prometheus's targets. If one of three servers is down, the next failure stops new pods."

      - alert: BerthMemberSilent
        expr: |
          max by (job, member, server) (berth_raft_member_name * ignoring (server) group_left berth_raft_member_active) == 0
            unless on (job) sum by (job) (berth_open_findings{alert="BerthMemberSilent"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Berth server {{ $labels.server }} is not responding to the leader."
          description: "Find it in `berthctl member list`, then start or replace it."

      - alert: BerthMemberBehind
        expr: |
          max by (job, member) (berth_raft_member_matched_index)
            < on (job) group_left max by (job) (berth_raft{number="commit_index"} offset 5m)
            unless on (job) sum by (job) (berth_open_findings{alert="BerthMemberBehind"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Berth server {{ $labels.member }} is more than five minutes behind the leader."
          description: "Find it in `berthctl member list`, then check its disk and network."

      - alert: BerthNoLeader
        expr: max by (job) (berth_raft_is_ready) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Berth has no leader."
          description: "Start a majority of the servers. See `berthctl raft status`; `kubectl berth status` names servers that wait for a node."

      - alert: BerthDiskShort
        expr: |
          berth_disk_free_bytes < 2 * 1024 ^ 3
            unless on (job, instance) berth_open_findings{alert="BerthDiskShort"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left."
          description: "Free disk space, or lower berthd's history_mib (Helm value server.config.history_mib). With less than disk_low_mib free, the server assigns no new addresses."

      - alert: BerthBackupOld
        expr: berth_backup_age_seconds > 2 * berth_backup_interval_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has made no backup for {{ $value | humanizeDuration }}."
          description: "Look for `the scheduled backup failed` in its log. Backups are also skipped while there is no leader, and during a recovery."

      - alert: BerthCertificateExpiring
        expr: |
          berth_certificate_left_seconds < 7 * 86400
            unless on (job, instance) berth_open_findings{alert="BerthCertificateExpiring"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: "With the Helm chart, berth-operator renews it: look for the cause in the logs of its pods. Otherwise replace the certificate file; the server loads it without a restart."

      - alert: BerthAuthorityExpiring
        expr: berth_open_findings{alert="BerthAuthorityExpiring"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A CA of {{ $labels.instance }} expires within 30 days."
          description: "Run `berthctl finding list` for its name and date. Replace it, and the certificates that it has signed."

      - alert: BerthClockWrong
        expr: abs(berth_time_seconds - timestamp(berth_time_seconds)) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and Prometheus differ by {{ $value | humanizeDuration }}."
          description: "Check NTP on both. The history, reservations and certificates depend on the server's clock."
