"""What an owner does to one application."""

import re
import shlex
from dataclasses import dataclass
from random import Random

from apps import MAX_REPLICAS, App
from cluster import Failure, Namespace, await_none, is_ready, run, say
from judge import Json, remedy


@dataclass
class Owner:
    random: Random
    space: Namespace
    job_count: int = 0

    def release(self, app: App, has_objects: bool = True) -> None:
        manifests = [one for one in app.manifests() if has_objects or one["kind"] == app.kind]
        self.space.release(app.name, [app.service(), *manifests])

    def start(self, app: App, has_objects: bool = True) -> None:
        app.is_stopped = False
        app.version += 1
        self.release(app, has_objects)
        if app.kind == "CronJob":
            self.job_count += 1
            self.space.kubectl("create", "job", f"{app.name}-{self.job_count}", f"--from=cronjob/{app.name}")

    def stop(self, app: App) -> None:
        app.is_stopped = True
        if app.kind == "CronJob":
            # The run completes, and its pod stays.
            self.space.kubectl("exec", f"job/{app.name}-{self.job_count}", "--", "touch", "/tmp/done")
        else:
            self.release(app)
        await_none(lambda: [f"{pod.name} runs on" for pod in app.own(self.space.pods())])

    def install(self, app: App) -> None:
        say(f"install {app.name}{', the variant' if app.is_variant else ''} {' '.join(app.addresses)}")
        # Helm creates custom objects last, but a pod seldom wins that race by itself.
        is_pod_faster = self.random.random() < 1 / 3
        self.start(app, has_objects=not is_pod_faster)
        if is_pod_faster:
            say("  its pods are faster than its objects")
            await_none(lambda: app.unsettled(self.space.pods()))
            self.release(app)

    def reinstall(self, app: App) -> None:
        options = self.random.choice([[], ["--wait"]])
        say(" ".join(["uninstall", app.name, *options]))
        self.space.helm("uninstall", app.name, *options)
        self.install(app)

    def edit(self, app: App) -> None:
        app.edit()
        say(f"edit {app.name} {' '.join(app.addresses)}")
        self.release(app)

    def scale(self, app: App) -> None:
        self.scale_to(app, self.random.choice([count for count in range(MAX_REPLICAS + 1) if count != app.replicas]))

    def scale_to(self, app: App, replicas: int) -> None:
        app.replicas = replicas
        say(f"scale {app.name} to {app.replicas}")
        self.release(app)

    def roll_out(self, app: App) -> None:
        say(f"roll out {app.name}")
        if app.kind == "CronJob":
            self.stop(app)
        self.start(app)

    def unapplied(self) -> list[str]:
        objects = self.space.get("ipclaims,ipclaimtemplates")
        return [f"{item['kind']} {item['metadata']['name']} is not ready" for item in objects if not is_ready(item)]

    def mend(self, app: App, findings: list[Json]) -> None:
        """Does what the findings say. Beside commands, it understands a few phrases."""
        text = "\n".join(f"  {finding['reason']}: {finding['message']}" for finding in findings)
        say(text)
        commands = [command for finding in findings for command in remedy(finding)]
        must_stop = re.search("stop the pod|scale the workload", text)
        if must_stop:
            self.stop(app)
        elif "`helm upgrade`" in text:
            self.release(app)
        elif not commands:
            raise Failure("that finding has no remedy")
        for command in dict.fromkeys(commands):
            say(f"  $ {command}")
            run(*shlex.split(command.replace("berthctl", "kubectl berth", 1)))
        if "until the change is applied" in text:
            await_none(self.unapplied)
        if must_stop:
            self.start(app)
