"""Negative controls: the judge finds each fault that it is there for, and only then."""

import unittest
from dataclasses import replace

from judge import (
    Json,
    Judge,
    Pod,
    cluster_ip_targets,
    doubled_in_packets,
    doubled_in_status,
    names,
    node_port_targets,
    remedy,
    unserved,
)

SUBNETS = {"pods": "10.88.0.0/16", "second": "10.89.0.0/16"}
POD = Pod("shop", "db-1", "uid", "n1", "10.88.0.7", {"app": "db"}, {})
BY_LABELS = {"podSelector": {"matchLabels": {"app": "db"}}}
RULE = {"selector": BY_LABELS, "vSwitchOptions": ["pods"], "allocationType": {"type": "Fixed"}}


def manifests(kind: str, spec: Json) -> list[Json]:
    return [{"kind": kind, "metadata": {"name": POD.name}, "spec": spec}]


def log(containers: str) -> str:
    return "".join(f"[::ffff:10.88.0.7]:4711: url:/{container}\n" for container in containers)


class JudgeTest(unittest.TestCase):
    def test_another_address_differs(self) -> None:
        """Promise: every way to declare an address is judged."""
        listed = {"addresses": [POD.address]}
        for pod, declared in [
            (replace(POD, annotations={"berth.io/address": POD.address}), []),
            (POD, manifests("IPClaim", listed)),
            (POD, manifests("IPClaimTemplate", {**listed, **BY_LABELS})),
            (POD, manifests("IPClaimTemplate", {**listed, "workload": {"name": "db"}})),
            (POD, manifests("PodNetworking", RULE)),
        ]:
            self.assertIsNone(Judge(SUBNETS).difference(pod, declared))
            for address in "10.89.0.7", "":
                self.assertIsNotNone(Judge(SUBNETS).difference(replace(pod, address=address), declared))

    def test_a_lost_address_differs(self) -> None:
        """Promise: the successor of a fixed pod must have its address."""
        judge = Judge(SUBNETS)
        successor = replace(POD, address="10.88.0.8")
        self.assertIsNone(judge.difference(successor, manifests("PodNetworking", RULE)))
        judge.remember([POD])
        self.assertIsNotNone(judge.difference(successor, manifests("PodNetworking", RULE)))

    def test_two_holders_are_found(self) -> None:
        """Promise: a doubled address is found, and a hand-over is none."""
        self.assertTrue(doubled_in_status([POD, replace(POD, name="web")]))
        self.assertFalse(doubled_in_status([POD, replace(POD, name="web", is_terminating=True)]))
        self.assertTrue(doubled_in_packets(log("aaba")))
        self.assertFalse(doubled_in_packets(log("aabb")))

    def test_only_a_current_pod_serves(self) -> None:
        """Promise: on each path to a Service, silence and the answer of an old or foreign pod are found."""
        ports = [{"protocol": "TCP", "port": 80, "nodePort": 30001}, {"protocol": "UDP", "port": 70, "nodePort": 30002}]
        services = [{"metadata": {"name": "db"}, "spec": {"clusterIP": "10.96.0.7", "ports": ports}}]
        targets = cluster_ip_targets(services) | node_port_targets(services, ["192.0.2.1"])
        paths = ["tcp:10.96.0.7:80", "udp:10.96.0.7:70", "tcp:192.0.2.1:30001", "udp:192.0.2.1:30002"]
        pods = [
            POD,
            replace(POD, uid="evicted", is_terminating=True),
            replace(POD, uid="unready", is_ready=False),
            replace(POD, uid="foreign", labels={"app": "web"}),
        ]
        self.assertFalse(unserved("n1", targets, [POD.uid] * len(paths), pods))
        for path in paths:
            for wrong in "", "evicted", "unready", "foreign", "deleted":
                [problem] = unserved("n1", targets, [wrong if one == path else POD.uid for one in paths], pods)
                self.assertIn(path, problem)

    def test_a_finding_excuses_only_its_pod(self) -> None:
        """Promise: a finding counts for the pod that it names, with the first remedy that it prints."""
        message = "shop/db-10 differs; run `berthctl a` and `kubectl b`, or `kubectl c`"
        finding = {"kind": "IPClaim", "namespace": "shop", "name": "db", "message": message}
        self.assertFalse(names(finding, POD))
        self.assertTrue(names(finding, replace(POD, name="db-10")))
        self.assertEqual(remedy(finding), ["berthctl a", "kubectl b"])
