"""Plays applications' owners by a seed, on the cluster of KUBECONFIG. README.md lists the steps and the promises."""

import argparse
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_network
from itertools import islice
from random import Random

from apps import App, Database, Export, Gateway, Queue, Site, Web, witnesses
from cluster import PATIENCE_SECONDS, Failure, Namespace, await_none, check, run, say
from judge import Judge
from owner import Owner
from review import Review, unready_parts

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
# How long `check` may still fail once a node that lost power is ready again.
RETURN_SECONDS = 45
# Kubernetes' default for pods on a lost node.
EVICTION_SECONDS = 300


@dataclass
class Play:
    random: Random
    owner: Owner
    review: Review
    power: str
    spare_node: str
    needs_taint: bool

    def busy_node(self) -> str:
        name = self.random.choice([Gateway.name, Export.name])
        return next(pod.node for pod in self.review.pods if pod.labels["app"] == name)

    def evict_from(self, node: str) -> None:
        run("kubectl", "drain", node, "--ignore-daemonsets", "--delete-emptydir-data")

    def drain(self) -> None:
        node = self.busy_node()
        say(f"drain {node}")
        self.evict_from(node)
        self.review.judge_pods()
        run("kubectl", "uncordon", node)

    def add_node(self) -> None:
        say(f"add {self.spare_node}")
        run(self.power, "on", self.spare_node)
        run("kubectl", "wait", "--for=create", f"node/{self.spare_node}", f"--timeout={PATIENCE_SECONDS}s")

    def remove_node(self) -> None:
        say(f"remove {self.spare_node}, as an autoscaler does")
        self.evict_from(self.spare_node)
        run(self.power, "destroy", self.spare_node)
        run("kubectl", "delete", "node", self.spare_node)
        self.review.dead_nodes.add(self.spare_node)

    def switch_off(self) -> None:
        node = self.busy_node()
        say(f"switch {node} off")
        run(self.power, "off", node)
        self.review.dead_nodes.add(node)
        if self.needs_taint:
            run("kubectl", "wait", "--for=condition=Ready=Unknown", f"node/{node}", f"--timeout={PATIENCE_SECONDS}s")
        else:
            # Kubernetes replaces a StatefulSet's pod only after the taint, or when the node is back.
            movable = [app for app in self.review.apps if app.kind != "StatefulSet"]
            await_none(lambda: self.review.unsettled(movable), EVICTION_SECONDS + PATIENCE_SECONDS)
            self.review.judge_packets()
        is_tainted = self.random.choice([False, True]) or self.needs_taint
        if is_tainted:
            say(f"take {node} out of service")
            run("kubectl", "taint", "node", node, OUT_OF_SERVICE)
            self.review.judge_pods()
        say(f"switch {node} on")
        run(self.power, "on", node)
        if is_tainted:
            run("kubectl", "taint", "node", node, f"{OUT_OF_SERVICE}-")
        self.review.dead_nodes.remove(node)
        self.review.judge_all(RETURN_SECONDS)

    def draw_steps(self, has_outage: bool) -> list[Callable[[], None]]:
        apps = self.review.apps
        scalable = [app for app in apps if isinstance(app, Database | Web | Queue)]
        steps: list[Callable[[], None]] = [self.drain]
        for action in self.owner.reinstall, self.owner.edit, self.owner.roll_out:
            steps += [partial(action, app) for app in self.random.sample(apps, 2)]
        steps += [partial(self.owner.scale, app) for app in self.random.sample(scalable, 2)]
        self.random.shuffle(steps)
        if has_outage:
            steps.insert(self.random.randint(0, len(steps)), self.switch_off)
        else:
            # The drain puts pods on the new node.
            drain = steps.index(self.drain)
            steps.insert(self.random.randint(drain + 1, len(steps)), self.remove_node)
            steps.insert(self.random.randint(0, drain), self.add_node)
        return steps

    def control(self, app: App) -> None:
        say("negative control: the judge reads an edit that the cluster never got")
        applied = app.addresses
        app.edit()
        try:
            self.review.await_findings(seconds=0)
        except Failure as failure:
            say(f"  {failure}")
        else:
            raise Failure("the judge has missed a silent difference")
        app.addresses = applied


def clear(space: Namespace) -> None:
    """Removes all that a play has made, also one that failed."""
    if releases := space.helm("list", "--short").split():
        space.helm("uninstall", *releases)
    run("kubectl", "delete", "namespace", space.name, "--ignore-not-found")


def play(options: argparse.Namespace) -> None:
    random = Random(options.seed)
    space = Namespace(f"owners-{options.seed}")
    clear(space)
    await_none(unready_parts)
    run("kubectl", "create", "namespace", space.name)
    space.kubectl("create", "--filename=-", stdin=json.dumps(witnesses(options.image)))
    space.kubectl("rollout", "status", "daemonset/witness")
    control_plane = space.get("nodes", "--selector=node-role.kubernetes.io/control-plane")[0]["metadata"]["name"]
    witness = next(pod for pod in space.pods() if pod.node == control_plane)

    # A cloud's vSwitch is declared by its id alone.
    subnets = {one["metadata"]["name"]: (one["status"] | one["spec"])["cidr"] for one in space.get("vswitches")}
    # Dynamic pods begin at the subnet's start, so the owners name addresses of its upper half.
    _, upper_half = ip_network(subnets[options.vswitches[0]]).subnets()
    addresses = [str(address) for address in islice(upper_half, upper_half.num_addresses - 4)]
    random.shuffle(addresses)
    site = Site(space.name, options.image, witness.address, options.vswitches, iter(addresses))
    apps: list[App] = [kind(site, random.choice([False, True])) for kind in (Database, Web, Export, Gateway, Queue)]

    owner = Owner(random, space)
    review = Review(space, owner, Judge(subnets), witness, apps)
    script = Play(random, owner, review, options.power, options.spare_node, options.needs_taint)
    for app in random.sample(apps, len(apps)):
        owner.install(app)
    review.judge_all()
    script.control(apps[0])
    for step in script.draw_steps(has_outage=options.seed % 2 == 1):
        step()
        review.judge_all()
    say("uninstall everything")
    clear(space)
    review.judge_check(grace_seconds=0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--vswitches", nargs=2, required=True, help="two VSwitch objects that every node can serve")
    parser.add_argument("--power", required=True, help="a program that takes on, off or destroy, and a node's name")
    parser.add_argument("--spare-node", required=True, help="the name of a node that the play may add")
    parser.add_argument("--needs-taint", action="store_true", help="a dead node keeps its addresses until the taint")
    parser.add_argument("--image", default="localhost/busybox:1", help="an image with BusyBox")
    options = parser.parse_args()
    try:
        play(options)
    except Failure as failure:
        report = check()
        for finding in report["errors"] + report["warnings"]:
            say(f"  {finding['id']}: {finding['message']}")
        sys.exit(f"FAILED with seed {options.seed}: {failure}")


if __name__ == "__main__":
    main()
