"""The applications. Each is one Helm release that holds a workload, its Service, and its addresses' objects."""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from cluster import PYTHON
from judge import Json, Pod

# A pod answers with its uid. Each second it calls the witness, with a path that is new at each start of its container.
SERVE = """echo $POD_UID >/tmp/index.html; httpd -h /tmp; trap 'exit 143' TERM
("$@" &)
path=$HOSTNAME/$(cat /proc/sys/kernel/random/uuid)
until [ -e /tmp/done ]; do timeout 1 wget -qO- http://$WITNESS/$path 2>/dev/null; sleep 1; done & wait"""
UDP_PORT = 7000
# SERVE gets this server's command as its arguments, and detaches it, so that a Job can complete.
SERVE_UDP = f"""import os, socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", {UDP_PORT}))
while True: server.sendto(os.environb[b"POD_UID"], server.recvfrom(1024)[1])"""
SURGE = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
NO_SURGE = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
MAX_REPLICAS = 2


@dataclass
class Site:
    """What the applications of one play share."""

    namespace: str
    image: str
    witness: str
    vswitches: list[str]
    unused_addresses: Iterator[str]


def manifest(api: str, kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, "spec": spec}


def berth_object(kind: str, name: str, spec: Json) -> Json:
    return manifest("berth.io/v1beta1", kind, name, spec)


def pod_spec(image: str, command: list[str], env: list[Json]) -> Json:
    """Debian's BusyBox cannot answer by UDP, so the pod also gets the machine's Python."""
    folders = [name for name in ("usr", "lib", "lib64") if Path("/", name).exists()]
    mounts = [{"name": name, "mountPath": f"/{name}", "readOnly": True} for name in folders]
    return {
        "containers": [{"name": "main", "image": image, "command": command, "env": env, "volumeMounts": mounts}],
        "volumes": [{"name": name, "hostPath": {"path": f"/{name}"}} for name in folders],
    }


def witnesses(image: str) -> Json:
    """A pod on each node, which logs its callers and makes the judge's calls."""
    command = ["sh", "-c", "trap exit TERM; httpd -f -vv -h /tmp & wait"]
    spec = {
        **pod_spec(image, command, env=[]),
        "tolerations": [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}],
    }
    labels = {"app": "witness"}
    template = {"metadata": {"labels": labels}, "spec": spec}
    return manifest("apps/v1", "DaemonSet", "witness", {"selector": {"matchLabels": labels}, "template": template})


class App(ABC):
    """An application. Owners write each in two ways, of which the seed draws one."""

    name: str
    kind: str
    address_count = MAX_REPLICAS + 1

    def __init__(self, site: Site, is_variant: bool) -> None:
        self.site = site
        self.is_variant = is_variant
        self.replicas = 1
        self.is_stopped = False
        self.version = 1
        self.labels = {"app": self.name, "site": site.namespace}
        self.addresses = self.new_addresses()

    @abstractmethod
    def manifests(self) -> list[Json]: ...

    def new_addresses(self) -> list[str]:
        return list(islice(self.site.unused_addresses, self.address_count))

    def edit(self) -> None:
        self.addresses = self.new_addresses()

    def own(self, pods: list[Pod]) -> list[Pod]:
        return [pod for pod in pods if pod.labels["app"] == self.name]

    def unsettled(self, pods: list[Pod]) -> list[str]:
        own = self.own(pods)
        versions = [pod.labels["version"] if pod.is_ready and not pod.is_terminating else None for pod in own]
        if versions == [str(self.version)] * self.replicas:
            return []
        return [f"{self.name} has not rolled out: {[(pod.name, pod.address) for pod in own]}"]

    def pod_template(self, annotations: Json) -> Json:
        env: list[Json] = [
            {"name": "POD_UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}},
            {"name": "WITNESS", "value": self.site.witness},
        ]
        spec = pod_spec(self.site.image, ["sh", "-c", SERVE, "sh", *PYTHON, SERVE_UDP], env)
        metadata = {"labels": {**self.labels, "version": str(self.version)}, "annotations": annotations}
        return {"metadata": metadata, "spec": {**spec, "terminationGracePeriodSeconds": 5}}

    def workload(self, annotations: Json, **more: Json) -> Json:
        template = self.pod_template(annotations)
        replicas = 0 if self.is_stopped else self.replicas
        spec = {"replicas": replicas, "selector": {"matchLabels": self.labels}, "template": template, **more}
        return manifest("apps/v1", self.kind, self.name, spec)

    def service(self) -> Json:
        ports = [{"name": "tcp", "protocol": "TCP", "port": 80}, {"name": "udp", "protocol": "UDP", "port": UDP_PORT}]
        return manifest("v1", "Service", self.name, {"type": "NodePort", "selector": self.labels, "ports": ports})

    def claim_template(self) -> Json:
        spec: Json = {"vSwitch": self.site.vswitches[0], "slots": len(self.addresses), "addresses": self.addresses}
        if self.is_variant:
            spec["podSelector"] = {"matchLabels": self.labels}
        else:
            spec["workload"] = {"kind": self.kind, "name": self.name}
        return berth_object("IPClaimTemplate", self.name, spec)


class Database(App):
    """An IPClaim for each pod. The variant also annotates the pods as static."""

    name = "db"
    kind = "StatefulSet"
    address_count = MAX_REPLICAS

    def manifests(self) -> list[Json]:
        specs = [{"vSwitchOptions": self.site.vswitches[:1], "addresses": [address]} for address in self.addresses]
        claims = [berth_object("IPClaim", f"{self.name}-{ordinal}", specs[ordinal]) for ordinal in range(self.replicas)]
        return [*claims, self.workload({"berth.io/static-address": "keep"} if self.is_variant else {})]


class Web(App):
    """A template for a Deployment. The variant selects by labels."""

    name = "web"
    kind = "Deployment"

    def manifests(self) -> list[Json]:
        has_free_slot = self.replicas < len(self.addresses)
        return [self.claim_template(), self.workload({}, strategy=SURGE if has_free_slot else NO_SURGE)]


class Export(App):
    """A template for a CronJob, whose runs the play starts and ends. The variant selects by labels."""

    name = "export"
    kind = "CronJob"
    address_count = 1

    def manifests(self) -> list[Json]:
        template = self.pod_template({})
        template["spec"]["restartPolicy"] = "OnFailure"
        spec = {"schedule": "@daily", "suspend": True, "jobTemplate": {"spec": {"template": template}}}
        return [self.claim_template(), manifest("batch/v1", self.kind, self.name, spec)]


class Gateway(App):
    """An address in an annotation. The variant also reserves it with an IPClaim."""

    name = "gateway"
    kind = "Deployment"
    address_count = 1

    def edit(self) -> None:
        super().edit()
        self.version += 1

    def manifests(self) -> list[Json]:
        workload = self.workload({"berth.io/address": self.addresses[0]}, strategy=NO_SURGE)
        key = f"vip-{self.addresses[0].replace('.', '-')}"
        spec = {"key": key, "vSwitchOptions": self.site.vswitches[:1], "addresses": self.addresses}
        return [berth_object("IPClaim", key, spec), workload] if self.is_variant else [workload]


class Queue(App):
    """A rule for fixed addresses of the second vSwitch. The variant has the first, and an edit changes to the other."""

    name = "queue"
    kind = "StatefulSet"
    address_count = 0

    def edit(self) -> None:
        self.is_variant = not self.is_variant

    def manifests(self) -> list[Json]:
        spec = {
            "selector": {"podSelector": {"matchLabels": self.labels}},
            "vSwitchOptions": [self.site.vswitches[0 if self.is_variant else 1]],
            "allocationType": {"type": "Fixed", "releaseStrategy": "Never"},
        }
        return [berth_object("PodNetworking", self.site.namespace, spec), self.workload({})]
