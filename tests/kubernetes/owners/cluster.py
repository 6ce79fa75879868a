"""What an owner can do and see, through the kubectl, helm and kubectl-berth of the PATH."""

import json
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from judge import Json, Pod

PATIENCE_SECONDS = 180
BEGAN = time.monotonic()
PYTHON = ["/usr/bin/python3", "-ISc"]


class Failure(Exception):
    """A promise is broken, or a command has failed."""


def say(text: str) -> None:
    print(f"  {time.monotonic() - BEGAN:4.0f} s  {text}", flush=True)


def run(*command: str, stdin: str = "") -> str:
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise Failure(str(error)) from error
    if done.returncode != 0:
        raise Failure(f"`{' '.join(command)}` failed: {done.stdout}{done.stderr}")
    return done.stdout


def await_none(obstacles: Callable[[], list[str]], seconds: float = PATIENCE_SECONDS, pause: float = 3) -> None:
    """Waits until nothing is in the way. Each look starts kubectl, so a long wait looks less often."""
    began = time.monotonic()
    while left := obstacles():
        waited = time.monotonic() - began
        if waited >= seconds:
            raise Failure(f"after {waited:.0f} s: {'; '.join(left)}")
        time.sleep(pause / 3 if waited < 10 else pause)


def is_ready(item: Json) -> bool:
    conditions = item.get("status", {}).get("conditions", [])
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


def read_pod(item: Json) -> Pod:
    metadata = item["metadata"]
    return Pod(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        node=item["spec"].get("nodeName", ""),
        address=item["status"].get("podIP", ""),
        labels=metadata.get("labels", {}),
        annotations=metadata.get("annotations", {}),
        is_ready=is_ready(item),
        is_terminating="deletionTimestamp" in metadata,
        node_address=item["status"].get("hostIP", ""),
    )


def check() -> Json:
    """Returns the report of `check`, whether it passes or not."""
    done = subprocess.run(["kubectl", "berth", "check", "--output=json"], capture_output=True, text=True)
    unanswered = {"findings": [done.stdout + done.stderr], "errors": [], "warnings": []}
    return {**unanswered, **json.loads(done.stdout or "{}"), "holds": done.returncode == 0}


@dataclass
class Namespace:
    name: str

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin)

    def helm(self, *arguments: str) -> str:
        return run("helm", "--namespace", self.name, *arguments)

    def get(self, *arguments: str) -> list[Json]:
        return list(json.loads(self.kubectl("get", *arguments, "--output=json"))["items"])

    def pods(self) -> list[Pod]:
        return [read_pod(item) for item in self.get("pods") if item["status"]["phase"] not in ("Succeeded", "Failed")]

    def release(self, name: str, manifests: list[Json]) -> None:
        with TemporaryDirectory() as chart:
            Path(chart, "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": name, "version": "1.0.0"}))
            Path(chart, "templates").mkdir()
            for number, manifest in enumerate(manifests):
                Path(chart, "templates", f"{number}.yaml").write_text(json.dumps(manifest, indent=1))
            # The schema's download would take most of Helm's time. The API server validates all the same.
            self.helm("upgrade", "--install", name, chart, "--disable-openapi-validation")

    def answers(self, caller: Pod, targets: list[str]) -> list[str]:
        """Returns what each target of calls.py answers to a witness, or an empty text."""
        script = Path(__file__).with_name("calls.py").read_text()
        return self.kubectl("exec", caller.name, "--", *PYTHON, script, *targets).splitlines()


BERTH = Namespace("berth")


def voters() -> list[Pod]:
    names = BERTH.kubectl("get", "configmap", "berth-members", "--output=jsonpath={.data.voters}").split()
    return [pod for pod in BERTH.pods() if pod.name in names]


def unsettled_voters(nodes: list[str]) -> list[str]:
    """Three nodes should have three ready voters, and fewer nodes one."""
    wanted = 3 if len(nodes) >= 3 else 1
    pods = voters()
    if [pod.is_ready and not pod.is_terminating and pod.node in nodes for pod in pods] == [True] * wanted:
        return []
    return [f"{nodes} should have {wanted} ready voters, not {[(pod.name, pod.node, pod.is_ready) for pod in pods]}"]
