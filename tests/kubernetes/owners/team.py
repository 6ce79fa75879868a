"""Plays a platform team that replaces, reimages and loses nodes, and restores etcd. It only reads Berth."""

import argparse
import json
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from random import Random

from cluster import BERTH, Failure, Namespace, await_none, check, is_ready, run, say, unsettled_voters, voters
from judge import Json
from residents import ANNOTATED, KINDS, Residents, by_app, leave_idle_claim, move_in, running

PLANNED_SECONDS = 240
REBUILD_SECONDS = 420
MAX_NODES = 5
HARNESS = Path(__file__).resolve().parents[1]


def ask(*words: str) -> Json:
    return dict(json.loads(run("kubectl", "berth", *words, "--output=json")))


def await_by(deadline: float, obstacles: Callable[[], list[str]]) -> None:
    """A command that fails is only an obstacle here, because servers and pods are moving."""

    def look() -> list[str]:
        try:
            return obstacles()
        except Failure as failure:
            return [str(failure)]

    await_none(look, deadline - time.monotonic(), pause=8)


def drain(node: str) -> None:
    began = time.monotonic()
    run("kubectl", "drain", node, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={PLANNED_SECONDS}s")
    say(f"  drained {node} in {time.monotonic() - began:.0f} s")


def await_servers(nodes: list[str]) -> None:
    """Waits until these nodes have all the votes, and two nodes also a learner."""

    def unsettled() -> list[str]:
        pods = running(BERTH, nodes)
        ready = [pod.name for pod in pods if pod.labels.get("app.kubernetes.io/component") == "server"]
        if len(ready) < min(3, len(nodes)):
            return [f"{nodes} have only the ready servers {ready}"]
        return unsettled_voters(nodes)

    await_by(time.monotonic() + PLANNED_SECONDS, unsettled)


@dataclass(frozen=True)
class Ledger:
    cluster_id: str
    history: list[tuple[int, str]]
    claims: dict[str, list[str]]

    @staticmethod
    def read() -> "Ledger":
        return Ledger(
            cluster_id=ask("member", "list")["cluster_id"],
            history=[(event["revision"], event["chain"]) for event in ask("history", "--all")["events"]],
            claims={claim["name"]: claim["addresses"] for claim in ask("claim", "list")["items"]},
        )

    def losses_since(self, earlier: "Ledger") -> list[str]:
        if self.cluster_id != earlier.cluster_id:
            return [f"the cluster's id was {earlier.cluster_id}, and is {self.cluster_id}"]
        lost = sorted(revision for revision, _ in set(earlier.history) - set(self.history))
        return [f"the history has lost or changed the revisions {lost}"] if lost else []


@dataclass
class Team:
    random: Random
    power: str
    chart: str
    image: str
    nodes: list[str]
    residents: Residents
    ledger: Ledger
    last_number: int = 1
    # The wall time at which the static pods last answered.
    answered_at: float = 0

    def switch(self, verb: str, nodes: list[str]) -> None:
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda node: run(self.power, verb, node), nodes))

    def start(self, count: int) -> list[str]:
        new = [f"n{self.last_number + 1 + index}" for index in range(count)]
        self.last_number += count
        self.switch("on", new)
        self.nodes += new
        say(f"  started {' '.join(new)}")
        return new

    def add(self, count: int) -> None:
        """Waits only for the Nodes, because a cloud knows nothing of Berth's servers."""
        for node in self.start(count):
            for state in ("create", "condition=Ready"):
                run("kubectl", "wait", f"--for={state}", f"node/{node}", f"--timeout={PLANNED_SECONDS}s")
            say(f"  {node} is ready")

    def delete(self, nodes: list[str]) -> None:
        self.switch("destroy", nodes)
        run("kubectl", "delete", "node", *nodes)
        self.nodes = [node for node in self.nodes if node not in nodes]
        say(f"  deleted {' '.join(nodes)}")

    def retire(self, nodes: list[str]) -> None:
        """Drains all these nodes before it deletes any."""
        if len(nodes) > 1:
            run("kubectl", "cordon", *nodes)
        for node in nodes:
            drain(node)
        self.delete(nodes)

    def busy_node(self) -> str:
        return by_app(running(self.residents.namespace, self.nodes))[ANNOTATED].node

    def two_nodes(self) -> list[str]:
        """One of them has the annotated pod, which must then get its address again."""
        busy = self.busy_node()
        return [busy, self.random.choice([node for node in self.nodes if node != busy])]

    def grow(self) -> None:
        if len(self.nodes) < 3:
            self.add(3 - len(self.nodes))
            self.expect_no_loss()

    def surge(self) -> None:
        old = self.random.choice(voters()).node
        self.add(1)
        self.retire([old])
        self.expect_no_loss()

    def new_pool(self) -> None:
        old = self.random.sample(self.nodes, len(self.nodes))
        self.add(min(len(old), MAX_NODES - len(old)))
        self.retire(old)
        self.expect_no_loss()

    def shrink(self) -> None:
        self.grow()
        first, second = self.two_nodes()
        for batch in self.random.choice([[[first, second]], [[first], [second]]]):
            self.retire(batch)
        self.expect_no_loss()

    def zero(self) -> None:
        self.retire(self.nodes)
        deleted = time.monotonic()
        (node,) = self.start(1)
        self.expect_rebuild(deleted)
        # The kubelet runs pods once it has registered. The Node's condition Ready also waits for Berth's network.
        registered = run("kubectl", "get", "node", node, "--output=jsonpath={.metadata.creationTimestamp}")
        seconds = self.answered_at - datetime.fromisoformat(registered).timestamp()
        say(f"  {seconds:.0f} s from the first ready kubelet to the answering static pods")

    def lose_two(self) -> None:
        self.grow()
        self.delete(self.two_nodes())
        self.expect_rebuild(time.monotonic())

    def reimage(self) -> None:
        def uncopied() -> list[str]:
            summary = BERTH.kubectl("get", "configmap", "berth-copy", "--output=jsonpath={.data.summary}")
            wanted = f"{len(self.ledger.claims)} claims of cluster {self.ledger.cluster_id} "
            return [] if summary.startswith(wanted) else [f"Kubernetes' copy should have {wanted}but has {summary}"]

        # The copy lags by seconds, and a single node has nothing else.
        await_by(time.monotonic() + PLANNED_SECONDS, uncopied)
        await_servers(self.nodes)
        hosts = [pod.node for pod in voters()]
        busy = self.busy_node()
        node = busy if busy in hosts else self.random.choice(hosts)
        # The cloud is not told, so an instance keeps its ENIs.
        for verb in ("destroy", "on"):
            run(f"{HARNESS}/node.sh", verb, node)
        say(f"  {node} is back with an empty disk; the voters were on {' '.join(hosts)}")
        if len(hosts) == 1:
            self.expect_rebuild(time.monotonic())
        else:
            self.expect_no_loss(REBUILD_SECONDS)

    def restore_etcd(self) -> None:
        # A vote moves only if a node has none.
        if len(self.nodes) in (1, 3):
            self.add(1)
        await_servers(self.nodes)
        hosts = [pod.node for pod in voters()]
        run(f"{HARNESS}/etcd.sh", "save")
        say(f"  saved etcd; the voters are on {' '.join(hosts)}")
        for drained in self.random.sample(hosts, len(hosts) // 2 + 1):
            drain(drained)
            await_servers([node for node in self.nodes if node != drained])
            run("kubectl", "uncordon", drained)
        await_servers(self.nodes)
        self.expect_no_loss()
        self.add_idle_claim()
        run(f"{HARNESS}/etcd.sh", "restore")
        say("  restored etcd")
        # Only a new pod shows that Berth assigns addresses.
        self.residents.namespace.kubectl("delete", "pods", f"--selector=app in ({','.join(KINDS)})", "--wait=false")
        self.expect_no_loss(REBUILD_SECONDS)
        # The other moves rely on a vote on each of three nodes.
        if len(self.nodes) > 3:
            hosts = [pod.node for pod in voters()]
            self.retire([next(node for node in self.nodes if node not in hosts)])
            self.expect_no_loss()

    def add_idle_claim(self) -> None:
        before = self.ledger.claims
        leave_idle_claim(self.residents.namespace, f"idle-{len(before)}", self.image)
        self.ledger = Ledger.read()
        if len(self.ledger.claims) != len(before) + 1:
            raise Failure(f"there should be one new claim, but the claims were {before}, and are {self.ledger.claims}")

    def upgrade_unchanged(self) -> None:
        options = ["--reuse-values", "--wait", f"--timeout={PLANNED_SECONDS}s", "--disable-openapi-validation"]
        BERTH.helm("upgrade", "berth", self.chart, *options)
        say("  `helm upgrade --wait` has succeeded")

    def upgrade(self, tag: str) -> None:
        def outdated() -> list[str]:
            return [
                f"{pod['metadata']['name']} is not ready with the new image"
                for pod in BERTH.get("pods", "--field-selector=spec.nodeName!=,status.phase!=Succeeded")
                if not (is_ready(pod) and pod["spec"]["containers"][0]["image"].endswith(f":{tag}"))
            ]

        BERTH.helm("upgrade", "berth", self.chart, "--reuse-values", f"--set=image.tag={tag}")
        BERTH.kubectl("rollout", "status", "deployment,daemonset", f"--timeout={PLANNED_SECONDS}s")
        await_by(time.monotonic() + PLANNED_SECONDS, outdated)
        self.expect_no_loss()

    def expect_service(self, since: float, seconds: int) -> None:
        await_by(since + seconds, lambda: self.residents.unanswered(self.nodes))
        self.answered_at = time.time()
        waited = time.monotonic() - since
        if waited > seconds:
            raise Failure(f"the static pods answered only after {waited:.0f} s, and had {seconds} s")
        say(f"  all static pods answer after {waited:.0f} s")
        await_by(time.monotonic() + PLANNED_SECONDS, lambda: unsettled_voters(self.nodes))

    def expect_ledger(self, objections: Callable[[Ledger], list[str]]) -> None:
        def look() -> list[str]:
            ledger = Ledger.read()
            if ledger.claims != self.ledger.claims:
                return [f"the claims were {self.ledger.claims}, and are {ledger.claims}"]
            if found := objections(ledger):
                return found
            self.ledger = ledger
            return []

        await_by(time.monotonic() + PLANNED_SECONDS, look)
        say(f"  cluster {self.ledger.cluster_id} has {len(self.ledger.history)} events, on {' '.join(self.nodes)}")

    def expect_no_loss(self, seconds: int = PLANNED_SECONDS) -> None:
        self.expect_service(time.monotonic(), seconds)
        self.expect_ledger(lambda ledger: ledger.losses_since(self.ledger))

    def expect_rebuild(self, deleted: float) -> None:
        def objections(ledger: Ledger) -> list[str]:
            if ledger.cluster_id == self.ledger.cluster_id:
                return ["the rebuilt cluster has the old id"]
            reasons = [finding["reason"] for finding in check()["warnings"]]
            return [] if "LedgerRebuilt" in reasons else [f"LedgerRebuilt is not among the warnings {reasons}"]

        self.expect_service(deleted, REBUILD_SECONDS)
        self.expect_ledger(objections)

    def run_negative_controls(self) -> None:
        addresses = self.residents.addresses
        swapped = dict(zip(addresses, reversed(addresses.values()), strict=True))
        if not replace(self.residents, addresses=swapped).unanswered(self.nodes):
            raise Failure("negative control: pods with each other's addresses go unnoticed")
        for forged in (replace(self.ledger, history=self.ledger.history[1:]), replace(self.ledger, cluster_id="other")):
            if not forged.losses_since(self.ledger):
                raise Failure("negative control: a lost event or another id goes unnoticed")


MOVES = {
    "grow": Team.grow,
    "surge": Team.surge,
    "new-pool": Team.new_pool,
    "shrink": Team.shrink,
    "zero": Team.zero,
    "lose-two": Team.lose_two,
    "reimage": Team.reimage,
    "restore-etcd": Team.restore_etcd,
}
ACCIDENTS = ("lose-two", "reimage")


def draw(seed: int) -> list[str]:
    """The place of `grow` decides which other moves meet three nodes, so it is never the last."""
    random = Random(seed)
    moves = [move for move in MOVES if move != "grow"]
    random.shuffle(moves)
    moves.insert(random.randrange(len(moves)), "grow")
    return moves


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--moves", nargs="*", choices=MOVES, help="these moves, in place of the seed's order")
    parser.add_argument("--power", required=True, help="a program that takes `on NODE` and `destroy NODE`")
    parser.add_argument("--vswitch", required=True)
    parser.add_argument("--image", default="localhost/busybox:1")
    parser.add_argument("--chart", required=True, help="the chart for each `helm upgrade`")
    parser.add_argument("--upgrade", metavar="TAG", help="begin with `helm upgrade` to this image")
    options = parser.parse_args()
    moves = options.moves or draw(options.seed)
    say(f"the moves are: {' '.join(moves)}")

    nodes = ["n1"]
    residents = move_in(Namespace("residents"), nodes, options.vswitch, options.image)
    team = Team(Random(options.seed), options.power, options.chart, options.image, nodes, residents, Ledger.read())
    say(f"the claims are {team.ledger.claims}")
    team.expect_service(time.monotonic(), PLANNED_SECONDS)
    team.run_negative_controls()
    if options.upgrade:
        say("helm upgrade")
        team.upgrade(options.upgrade)
    for move in moves:
        say(move)
        MOVES[move](team)
        if move not in ACCIDENTS:
            team.upgrade_unchanged()
    say("check")
    await_by(time.monotonic() + PLANNED_SECONDS, lambda: check()["findings"])


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")
