"""The judge: pure functions of manifests, pods, packets and findings. It shares no code with Berth."""

import re
from collections import defaultdict
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from itertools import groupby
from typing import Any

Json = dict[str, Any]


@dataclass(frozen=True)
class Pod:
    """A pod that has not completed."""

    namespace: str
    name: str
    uid: str
    node: str
    address: str
    labels: dict[str, str]
    annotations: dict[str, str]
    is_ready: bool = True
    is_terminating: bool = False
    node_address: str = ""


@dataclass(frozen=True)
class Declaration:
    """The addresses and subnets that a manifest permits a pod, and whether its successors keep its address."""

    source: str
    permitted: list[str]
    is_kept: bool = False

    def permits(self, address: str) -> bool:
        return bool(address) and any(ip_address(address) in ip_network(one) for one in self.permitted)


def selects(selector: Json, pod: Pod) -> bool:
    return all(pod.labels.get(key) == value for key, value in selector["matchLabels"].items())


def template_selects(spec: Json, pod: Pod) -> bool:
    if "podSelector" in spec:
        return selects(spec["podSelector"], pod)
    # The play labels each pod with its workload's name.
    return bool(spec["workload"]["name"] == pod.labels["app"])


@dataclass
class Judge:
    """Compares pods with manifests. It remembers the addresses that pods must keep."""

    subnets: dict[str, str]
    kept: dict[str, str] = field(default_factory=dict)

    def declaration(self, pod: Pod, manifests: list[Json]) -> Declaration:
        if address := pod.annotations.get("berth.io/address"):
            return Declaration("its annotation", [address])
        for manifest in manifests:
            kind = manifest["kind"]
            name = manifest["metadata"]["name"]
            spec = manifest["spec"]
            if (kind == "IPClaim" and name == pod.name) or (kind == "IPClaimTemplate" and template_selects(spec, pod)):
                return Declaration(f"{kind} {name}", spec["addresses"])
            if kind == "PodNetworking" and selects(spec["selector"]["podSelector"], pod):
                subnets = [self.subnets[vswitch] for vswitch in spec["vSwitchOptions"]]
                return Declaration(f"{kind} {name}", subnets, spec["allocationType"]["type"] == "Fixed")
        return Declaration("the cluster", list(self.subnets.values()))

    def difference(self, pod: Pod, manifests: list[Json]) -> str | None:
        declared = self.declaration(pod, manifests)
        if not declared.permits(pod.address):
            return f"{pod.name} has {pod.address or 'no address'}, but {declared.source} says {declared.permitted}"
        kept = self.kept.get(pod.name, "")
        if declared.is_kept and declared.permits(kept) and kept != pod.address:
            return f"{pod.name} has {pod.address}, but {declared.source} says that it keeps {kept}"
        return None

    def remember(self, pods: list[Pod]) -> None:
        self.kept.update({pod.name: pod.address for pod in pods})


def doubled_in_status(pods: list[Pod]) -> list[str]:
    """Finds addresses of two ready pods. A terminating pod's status lags, so only its packets count."""
    holders = defaultdict(list)
    for pod in pods:
        if pod.is_ready and not pod.is_terminating:
            holders[pod.address].append(pod.name)
    return [f"{address} is with {names}" for address, names in holders.items() if len(names) > 1]


def senders(log: str) -> dict[str, list[str]]:
    """Reads a witness' log, and lists for each address the containers that have called from it, in turn."""
    calls = defaultdict(list)
    for address, container in re.findall(r"(\d+\.\d+\.\d+\.\d+)\]?:\d+: url:/(\S+)", log):
        calls[address].append(container)
    return {address: [one for one, _ in groupby(containers)] for address, containers in calls.items()}


def doubled_in_packets(log: str) -> list[str]:
    """Finds addresses from which a container has called again after its successor."""
    turns = senders(log).items()
    return [f"{address} was used in turn by {users}" for address, users in turns if len(set(users)) < len(users)]


def cluster_ip_targets(services: list[Json]) -> dict[str, str]:
    """Returns each port's target, with the application that must answer there."""
    return {
        f"{port['protocol'].lower()}:{service['spec']['clusterIP']}:{port['port']}": service["metadata"]["name"]
        for service in services
        for port in service["spec"]["ports"]
    }


def node_port_targets(services: list[Json], node_addresses: list[str]) -> dict[str, str]:
    return {
        f"{port['protocol'].lower()}:{address}:{port['nodePort']}": service["metadata"]["name"]
        for address in node_addresses
        for service in services
        for port in service["spec"]["ports"]
    }


def unserved(caller: str, targets: dict[str, str], answers: list[str], pods: list[Pod]) -> list[str]:
    """Finds the calls to Services that no current pod of their application has answered."""
    apps = {pod.uid: pod.labels["app"] for pod in pods if pod.is_ready and not pod.is_terminating}
    return [
        f"{caller} reaches {f'the wrong pod {answer}' if answer else 'nobody'} at {target} of the Service {app}"
        for (target, app), answer in zip(targets.items(), answers, strict=True)
        if apps.get(answer) != app
    ]


def names(finding: Json, pod: Pod) -> bool:
    if (finding["kind"], finding["namespace"], finding["name"]) == ("Pod", pod.namespace, pod.name):
        return True
    return f"{pod.namespace}/{pod.name}" in re.findall(r"[\w-]+/[\w-]+", finding["message"])


def remedy(finding: Json) -> list[str]:
    """Returns the commands of the first way out that a finding prints. To edit the declaration is none."""
    commands: list[str] = []
    for before, command in re.findall(r"(.*?)`((?:kubectl|berthctl) [^`]+)`", finding["message"]):
        if commands and re.search(r"[,;.] or\b", before, re.IGNORECASE):
            break
        if not command.startswith(("kubectl edit", "kubectl describe")):
            commands.append(command)
    return commands
