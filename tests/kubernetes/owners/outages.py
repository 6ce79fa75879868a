"""The steps in which the gateway's node fails and returns."""

from dataclasses import dataclass
from random import Random

from apps import App
from cluster import PATIENCE_SECONDS, Failure, await_none, run, say
from owner import Owner
from review import Review

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
# Kubernetes' default for pods on a lost node.
EVICTION_SECONDS = 300
# How long calls may still fail once the successors are ready.
HAND_OVER_SECONDS = 60
# How long `check` may still fail once the node is ready again.
RETURN_SECONDS = 45


@dataclass
class Outages:
    random: Random
    owner: Owner
    review: Review
    gateway: App
    web: App
    power: str
    needs_taint: bool

    def play(self, verb: str) -> None:
        """Takes one of the power program's verbs: off, hang or freeze."""
        replicas = self.web.replicas
        # With a free slot, a successor would not need the old pod's address.
        self.owner.scale_to(self.web, len(self.web.addresses))
        self.review.judge_pods()
        node = self.gateway.own(self.review.pods)[0].node
        say(f"{node} has {' '.join(pod.name for pod in self.review.pods if pod.node == node)}")
        self.review.dead_nodes.add(node)
        if verb == "off":
            self.switch_off(node)
        else:
            self.hang(node, verb)
        self.review.dead_nodes.remove(node)
        self.owner.scale_to(self.web, replicas)
        self.review.judge_all(RETURN_SECONDS)

    def switch_off(self, node: str) -> None:
        say(f"switch {node} off")
        run(self.power, "off", node)
        self.await_eviction(node)
        if not self.needs_taint:
            self.judge_successors()
        self.owner.roll_out(self.gateway)
        self.owner.roll_out(self.web)
        if not self.needs_taint:
            self.judge_successors()
        is_tainted = self.random.choice([False, True]) or self.needs_taint
        if is_tainted:
            say(f"take {node} out of service")
            run("kubectl", "taint", "node", node, OUT_OF_SERVICE)
            self.review.judge_pods()
            self.review.judge_packets(HAND_OVER_SECONDS)
        say(f"switch {node} on")
        run(self.power, "on", node)
        if is_tainted:
            run("kubectl", "taint", "node", node, f"{OUT_OF_SERVICE}-")

    def hang(self, node: str, verb: str) -> None:
        say(f"hang the kubelet{' and the agent' if verb == 'freeze' else ''} of {node}")
        try:
            run(self.power, verb, node)
            self.await_eviction(node)
            self.judge_successors()
        finally:
            # A failure's report needs the kubelet, for logs and forwarded ports.
            say(f"resume {node}")
            run(self.power, "resume", node)

    def await_eviction(self, node: str) -> None:
        def unevicted() -> list[str]:
            pods = self.gateway.own(self.review.space.pods())
            return [f"{pod.name} is not evicted" for pod in pods if pod.node == node and not pod.is_terminating]

        await_none(unevicted, EVICTION_SECONDS + PATIENCE_SECONDS, pause=6)
        say("  its pods are evicted")

    def judge_successors(self) -> None:
        """Asks Berth nothing, because `kubectl berth` cannot reach a leader whose kubelet hangs."""
        # Kubernetes replaces a StatefulSet's pod only after the taint, or when the node is back.
        movable = [app for app in self.review.apps if app.kind != "StatefulSet"]
        await_none(lambda: self.review.unsettled(movable))
        say("  the successors are ready")
        if differences := self.review.differences(self.review.pods):
            raise Failure("; ".join(differences))
        self.review.judge_packets(HAND_OVER_SECONDS)
        say("  pods and Services answer")
