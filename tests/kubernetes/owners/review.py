"""The review after each step: it shows the cluster to the judge, and carries out the remedies that findings print."""

from dataclasses import dataclass, field

from apps import App
from calls import call_all
from cluster import Failure, Namespace, await_none, check, is_ready
from judge import (
    Json,
    Judge,
    Pod,
    cluster_ip_targets,
    doubled_in_packets,
    doubled_in_status,
    names,
    node_port_targets,
    senders,
    unserved,
)
from owner import Owner

# How long a difference may be silent, and a finding may outlast its cause.
FINDING_SECONDS = 75


@dataclass
class Review:
    space: Namespace
    owner: Owner
    judge: Judge
    witness: Pod
    apps: list[App] = field(default_factory=list)
    dead_nodes: set[str] = field(default_factory=set)
    pods: list[Pod] = field(default_factory=list)
    callers: list[Pod] = field(default_factory=list)

    def manifests(self) -> list[Json]:
        return [manifest for app in self.apps for manifest in app.manifests()]

    def look(self) -> None:
        pods = [pod for pod in self.space.pods() if pod.node not in self.dead_nodes]
        self.pods = [pod for pod in pods if pod.labels["app"] != "witness"]
        self.callers = [pod for pod in pods if pod.labels["app"] == "witness"]
        if doubled := doubled_in_status(pods):
            raise Failure("; ".join(doubled))

    def unsettled(self, apps: list[App]) -> list[str]:
        """Lists the applications that do not run as their manifests say."""
        self.look()
        left = [f"{pod.name} is not ready" for pod in self.callers if not pod.is_ready]
        return left + [text for app in apps for text in app.unsettled(self.pods)]

    def differences(self, pods: list[Pod]) -> list[str]:
        return [text for pod in pods if (text := self.judge.difference(pod, self.manifests()))]

    def findings(self, report: Json) -> list[Json]:
        return [one for one in report["errors"] + report["warnings"] if any(names(one, pod) for pod in self.pods)]

    def findings_of(self, app: App, findings: list[Json]) -> list[Json]:
        return [one for one in findings if any(names(one, pod) for pod in app.own(self.pods))]

    def await_findings(self, seconds: float = FINDING_SECONDS) -> list[Json]:
        """Waits until a finding names each pod that differs, and returns the findings that have a cause."""
        found: list[Json] = []

        def silent() -> list[str]:
            found[:] = self.findings(check())
            unnamed = [pod for pod in self.pods if not any(names(one, pod) for one in found)]
            refused = [f"{one['kind']} {one['name']} is not ready" for one in found]
            left = self.differences(unnamed) + [text for text in self.owner.unapplied() if text not in refused]
            return [f"{text}, and no finding names it" for text in left]

        await_none(silent, seconds)
        # Only a pod's successor shows whether an address is kept, so there the judge believes a finding.
        kept = [pod for pod in self.pods if self.judge.declaration(pod, self.manifests()).is_kept]
        suspects = [pod for pod in self.pods if pod in kept or self.differences([pod])]
        # A pod may have its address and still be in an object's way.
        refused = [one for one in found if f"{one['kind']} {one['name']} is not ready" in self.owner.unapplied()]
        return [one for one in found if one in refused or any(names(one, pod) for pod in suspects)]

    def judge_pods(self) -> None:
        """Each pod has what was declared. A remedy may lead to another finding, but not to the same again."""
        tried: set[tuple[str, str]] = set()

        def unmended() -> list[str]:
            found = self.await_findings()
            return [
                f"the remedy did not work: {one['message']}"
                for app in self.apps
                for one in self.findings_of(app, found)
                if (app.name, one["reason"]) in tried
            ]

        await_none(lambda: self.unsettled(self.apps))
        while findings := self.await_findings():
            for app in self.apps:
                own = self.findings_of(app, findings)
                attempts = {(app.name, one["reason"]) for one in own}
                if attempts & tried:
                    raise Failure(f"a finding has returned after its remedy: {attempts & tried}")
                tried |= attempts
                if own:
                    self.owner.mend(app, own)
            await_none(lambda: self.unsettled(self.apps))
            # A refused object keeps its finding until the operator's next try.
            await_none(unmended, FINDING_SECONDS)
        self.judge.remember(self.pods)

    def unreached(self, services: list[Json]) -> list[str]:
        log = self.space.kubectl("logs", self.witness.name)
        if doubled := doubled_in_packets(log):
            raise Failure("; ".join(doubled))
        heard = {address: users[-1].split("/")[0] for address, users in senders(log).items()}
        left = [
            f"{pod.name} is not heard from {pod.address}" for pod in self.pods if heard.get(pod.address) != pod.name
        ]
        direct = [f"tcp:{pod.address}:80" for pod in self.pods]
        cluster_ips = cluster_ip_targets(services)
        for caller in self.callers:
            answers = self.space.answers(caller, [*direct, *cluster_ips])
            left += unserved(f"a pod on {caller.node}", cluster_ips, answers[len(direct) :], self.pods)
            for pod, answer in zip(self.pods, answers[: len(direct)], strict=True):
                if not answer:
                    left.append(f"{pod.name} does not answer {caller.node} at {pod.address}")
                elif answer != pod.uid:
                    raise Failure(f"{caller.node} reaches the pod {answer} at {pod.address}, which {pod.name} has")
        node_ports = node_port_targets(services, [caller.node_address for caller in self.callers])
        return left + unserved("an outside host", node_ports, call_all(list(node_ports)), self.pods)

    def judge_packets(self, seconds: float = 30) -> None:
        by_name = {item["metadata"]["name"]: item for item in self.space.get("services")}
        services = [by_name[app.name] for app in self.apps if app.own(self.pods)]
        await_none(lambda: self.unreached(services), seconds)

    def judge_check(self, grace_seconds: float) -> None:
        """Nothing is wrong, so `check` passes, and its warnings about the pods end."""

        def false_alarms() -> list[str]:
            report = check()
            return [] if report["holds"] else [f"nothing is wrong, but check fails: {report['findings']}"]

        await_none(false_alarms, grace_seconds)
        await_none(lambda: [f"no cause for: {one['message']}" for one in self.findings(check())], FINDING_SECONDS)

    def judge_all(self, grace_seconds: float = 0) -> None:
        await_none(unready_parts)
        self.judge_pods()
        self.judge_packets()
        self.judge_check(grace_seconds)


def unready_parts() -> list[str]:
    """Lists the nodes, and Berth's pods on them, that are not ready."""
    items = Namespace("berth").get("nodes,pods")
    # The pods of a deleted node linger for a minute.
    nodes = [None, *(item["metadata"]["name"] for item in items if item["kind"] == "Node")]
    parts = [item for item in items if item["spec"].get("nodeName") in nodes]
    return [f"{item['metadata']['name']} is not ready" for item in parts if not is_ready(item)]
