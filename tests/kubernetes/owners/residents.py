"""The static pods that live through the platform team's moves, and how they are judged."""

import json
from dataclasses import dataclass

from apps import berth_object, manifest, witnesses
from cluster import PATIENCE_SECONDS, Namespace, await_none
from judge import Json, Pod

SERVE = "echo $POD_UID >/tmp/index.html; trap exit TERM; httpd -f -h /tmp & wait"
# This app's claim has no object, so only Berth knows its address.
ANNOTATED = "annotated"
KINDS = {ANNOTATED: "StatefulSet", "claimed": "StatefulSet", "slotted": "Deployment"}


def workload(app: str, image: str) -> list[Json]:
    labels = {"app": app}
    env = [{"name": "POD_UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}}]
    container = {"name": "main", "image": image, "command": ["sh", "-c", SERVE], "env": env}
    annotations = {"berth.io/static-address": "keep"} if app == ANNOTATED else {}
    template = {"metadata": {"labels": labels, "annotations": annotations}, "spec": {"containers": [container]}}
    return [
        manifest("apps/v1", KINDS[app], app, {"selector": {"matchLabels": labels}, "template": template}),
        manifest("v1", "Service", app, {"selector": labels, "ports": [{"port": 80}]}),
    ]


def create(namespace: Namespace, manifests: list[Json]) -> None:
    listed = {"apiVersion": "v1", "kind": "List", "items": manifests}
    namespace.kubectl("create", "--validate=false", "--filename=-", stdin=json.dumps(listed))


def running(namespace: Namespace, nodes: list[str]) -> list[Pod]:
    """Kubernetes lists a deleted node's pods as ready for a while, so only those on these nodes count."""
    return [pod for pod in namespace.pods() if pod.is_ready and not pod.is_terminating and pod.node in nodes]


def by_app(pods: list[Pod]) -> dict[str, Pod]:
    return {pod.labels["app"]: pod for pod in pods if pod.labels["app"] in KINDS}


def absent(pods: list[Pod]) -> list[str]:
    return [f"{app} has no ready pod" for app in KINDS if app not in by_app(pods)]


@dataclass
class Residents:
    """Each app's first address, and that of its Service."""

    namespace: Namespace
    addresses: dict[str, str]
    services: dict[str, str]

    def unanswered(self, nodes: list[str]) -> list[str]:
        """Calls each pod from each node, at its first address and through its Service."""
        pods = running(self.namespace, nodes)
        callers = {pod.node: pod for pod in pods if pod.labels["app"] == "witness"}
        if missing := absent(pods) + [f"{node} has no ready witness" for node in nodes if node not in callers]:
            return missing
        targets = {known[app]: pod for app, pod in by_app(pods).items() for known in (self.addresses, self.services)}
        problems = []
        for node, caller in callers.items():
            answers = self.namespace.answers(caller, [f"tcp:{address}:80" for address in targets])
            for (address, pod), answer in zip(targets.items(), answers, strict=True):
                if answer != pod.uid:
                    problems.append(f"{pod.name}, which has {pod.address}, does not answer {node} at {address}")
        return problems


def leave_idle_claim(namespace: Namespace, name: str, image: str) -> None:
    """A pod may get its lost address again by chance. Nothing brings back a claim that has neither pod nor object."""
    namespace.kubectl("run", name, f"--image={image}", "--annotations=berth.io/static-address=never")
    namespace.kubectl("wait", "--for=condition=Ready", f"pod/{name}", f"--timeout={PATIENCE_SECONDS}s")
    namespace.kubectl("delete", f"pod/{name}")


def move_in(namespace: Namespace, nodes: list[str], vswitch: str, image: str) -> Residents:
    claim = berth_object("IPClaim", "claimed-0", {"vSwitchOptions": [vswitch]})
    slots = {"vSwitch": vswitch, "slots": 1, "workload": {"kind": "Deployment", "name": "slotted"}}
    namespace.kubectl("create", "namespace", namespace.name)
    create(namespace, [claim, berth_object("IPClaimTemplate", "slotted", slots), witnesses(image)])
    objects = "ipclaims,ipclaimtemplates"
    namespace.kubectl("wait", "--for=condition=Ready", objects, "--all", f"--timeout={PATIENCE_SECONDS}s")
    create(namespace, [one for app in KINDS for one in workload(app, image)])
    await_none(lambda: absent(running(namespace, nodes)))
    leave_idle_claim(namespace, "idle", image)
    addresses = {app: pod.address for app, pod in by_app(running(namespace, nodes)).items()}
    services = {item["metadata"]["name"]: item["spec"]["clusterIP"] for item in namespace.get("services")}
    return Residents(namespace, addresses, services)
