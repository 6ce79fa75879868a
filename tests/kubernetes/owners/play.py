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
from outages import Outages
from owner import Owner
from review import Review, unready_parts


@dataclass
class Play:
    random: Random
    owner: Owner
    review: Review
    power: str
    spare_node: str
    outages: Outages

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

    def draw_steps(self, seed: int) -> list[Callable[[], None]]:
        apps = self.review.apps
        scalable = [app for app in apps if isinstance(app, Database | Web | Queue)]
        steps: list[Callable[[], None]] = [self.drain]
        for action in self.owner.reinstall, self.owner.edit, self.owner.roll_out:
            steps += [partial(action, app) for app in self.random.sample(apps, 2)]
        steps += [partial(self.owner.scale, app) for app in self.random.sample(scalable, 2)]
        self.random.shuffle(steps)
        if seed % 2 == 1:
            steps.insert(self.random.randint(0, len(steps)), partial(self.outages.play, "off"))
        else:
            # The drain puts pods on the new node.
            drain = steps.index(self.drain)
            steps.insert(self.random.randint(drain + 1, len(steps)), self.remove_node)
            steps.insert(self.random.randint(0, drain), self.add_node)
            # The taint is only for a machine that is off.
            if not self.outages.needs_taint:
                verb = "freeze" if seed % 4 == 0 else "hang"
                steps.insert(self.random.randint(0, len(steps)), partial(self.outages.play, verb))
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
    named = {app.name: app for app in apps}
    outages = Outages(random, owner, review, named[Gateway.name], named[Web.name], options.power, options.needs_taint)
    script = Play(random, owner, review, options.power, options.spare_node, outages)
    for app in random.sample(apps, len(apps)):
        owner.install(app)
    review.judge_all()
    script.control(apps[0])
    if options.outages:
        for verb in options.outages:
            outages.play(verb)
    else:
        for step in script.draw_steps(options.seed):
            step()
            review.judge_all()
    say("uninstall everything")
    clear(space)
    review.judge_check(grace_seconds=0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--vswitches", nargs=2, required=True, help="two VSwitch objects that every node can serve")
    parser.add_argument("--power", required=True, help="a program that takes the arguments of ../node.sh")
    parser.add_argument("--spare-node", required=True, help="the name of a node that the play may add")
    parser.add_argument("--needs-taint", action="store_true", help="a dead node keeps its addresses until the taint")
    parser.add_argument("--image", default="localhost/busybox:1", help="an image with BusyBox")
    parser.add_argument(
        "--outage", dest="outages", action="append", choices=["off", "hang", "freeze"], help="replaces the drawn steps"
    )
    options = parser.parse_args()
    if options.needs_taint and {"hang", "freeze"} & set(options.outages or []):
        parser.error("a hanging node keeps its addresses on this network; play the outage off, or use the overlay")
    try:
        play(options)
    except Failure as failure:
        report = check()
        for finding in report["errors"] + report["warnings"]:
            say(f"  {finding['id']}: {finding['message']}")
        sys.exit(f"FAILED with seed {options.seed}: {failure}")


if __name__ == "__main__":
    main()
