"""A CNI IPAM plugin that gets its addresses from Berth, on stock gRPC. See "Write your own shim" in the manual."""

import itertools
import json
import os
import random
import re
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import grpc
from berth.v1 import allocator_pb2 as api
from berth.v1 import nouns_pb2 as nouns
from berth.v1.allocator_pb2_grpc import AllocatorStub
from grpc_status import rpc_status

Json = dict[str, Any]
Response = TypeVar("Response")

# These two order a node's calls. They are read once, so that every retry has the same values.
BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
INVOKED_AT_MS = time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000

VERSIONS = ["1.0.0", "1.1.0"]
KEYS = {"type", "endpoints", "tls", "cluster", "node", "vswitch", "routes", "deadline_ms"}
# One frozen server must not use up the whole deadline.
TRY_SECONDS = 5.0
TEMPORARY = {
    nouns.REFUSAL_CODE_NOT_LEADER,
    nouns.REFUSAL_CODE_OUTCOME_UNKNOWN,
    nouns.REFUSAL_CODE_BUSY,
    nouns.REFUSAL_CODE_UNAVAILABLE,
    nouns.REFUSAL_CODE_DISK_LOW,
}
NO_ANSWER = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED}

# Error codes of the CNI specification. From 100 on they are the plugin's own.
BAD_VERSION, BAD_ENVIRONMENT, BAD_CONFIG, TRY_AGAIN_LATER, NOT_AVAILABLE, REFUSED = 1, 4, 7, 11, 50, 100


class CniError(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


def machine_id() -> str:
    """Tells a reboot from another machine with this node's name. Empty if no id outlasts a reboot."""
    try:
        text = Path("/etc/machine-id").read_text(errors="replace").strip()
    except OSError:
        return ""
    is_valid = re.fullmatch("[0-9a-f]{32}", text) and text.strip("0")
    transient = Path("/run/machine-id")
    is_transient = transient.exists() and transient.samefile("/etc/machine-id")
    return text if is_valid and not is_transient else ""


def connect(endpoint: str, tls: Json | None) -> grpc.Channel:
    """The configuration decides on TLS, so a server's hint cannot switch it off."""
    scheme, _, target = endpoint.rpartition("://")
    options = [("grpc.enable_http_proxy", 0)]
    if tls:
        ca, key, cert = (Path(tls[name]).read_bytes() for name in ("ca", "key", "cert"))
        return grpc.secure_channel(target, grpc.ssl_channel_credentials(ca, key, cert), options)
    if scheme == "https":
        raise CniError(BAD_CONFIG, f"{endpoint} needs certificates; set ca, cert and key in ipam.tls")
    return grpc.insecure_channel(target, options)


def refusal_of(error: grpc.RpcError) -> nouns.Refusal:
    """Returns the server's refusal, or one that stands for an error of gRPC itself."""
    assert isinstance(error, grpc.Call)
    status, refusal = rpc_status.from_call(error), nouns.Refusal()
    if status and any(detail.Unpack(refusal) for detail in status.details):
        return refusal
    code = nouns.REFUSAL_CODE_OUTCOME_UNKNOWN if error.code() in NO_ANSWER else nouns.REFUSAL_CODE_UNSPECIFIED
    return nouns.Refusal(code=code, message=error.details() or error.code().name)


def call_leader(ipam: Json, send: Callable[[AllocatorStub, float], Response]) -> Response:
    """Repeats `send(stub, timeout)` until the leader answers, or the deadline is near."""
    if not isinstance(ipam["endpoints"], list) or not ipam["endpoints"]:
        raise CniError(BAD_CONFIG, 'ipam.endpoints must be a list like ["http://127.0.0.1:7400"]')
    deadline = time.monotonic() + ipam.get("deadline_ms", 30_000) / 1000
    endpoints = itertools.cycle(ipam["endpoints"])
    hint, pause, reason = "", 0.01, "ipam.deadline_ms must be above 1000"
    # Servers accept no deadline below one second.
    while (left := deadline - time.monotonic()) >= 1:
        endpoint = hint or next(endpoints)
        try:
            with connect(endpoint, ipam.get("tls")) as channel:
                return send(AllocatorStub(channel), min(left, TRY_SECONDS))
        except grpc.RpcError as error:
            refusal = refusal_of(error)
        if refusal.code not in TEMPORARY:
            raise CniError(TRY_AGAIN_LATER if refusal.retry_after_ms else REFUSED, refusal.message)
        reason = f"{endpoint}: {refusal.message}"
        print(f"retrying after {reason}", file=sys.stderr)
        # Never two hints in a row: during an election they can form a circle.
        hint = "" if hint else refusal.leader_endpoint
        if not hint:
            wait = max(refusal.retry_after_ms / 1000, random.uniform(pause / 2, pause))
            time.sleep(max(0, min(wait, deadline - time.monotonic())))
            pause = min(2 * pause, 0.5)
    raise CniError(TRY_AGAIN_LATER, f"no leader answered in time; {reason}")


def variable(name: str) -> str:
    if not os.environ.get(name):
        raise CniError(BAD_ENVIRONMENT, f"set the environment variable {name}")
    return os.environ[name]


def attachment(config: Json, ipam: Json) -> nouns.AttachmentKey:
    return nouns.AttachmentKey(
        cluster=ipam["cluster"],
        network=config["name"],
        container_id=variable("CNI_CONTAINERID"),
        interface=variable("CNI_IFNAME"),
    )


def add(config: Json, ipam: Json) -> Json:
    if unknown := ipam.keys() - KEYS:
        raise CniError(BAD_CONFIG, f"ipam has the unknown keys {sorted(unknown)}; use only {sorted(KEYS)}")
    args = dict(pair.split("=", 1) for pair in os.environ.get("CNI_ARGS", "").split(";") if "=" in pair)
    namespace, name, uid = (args.get(f"K8S_POD_{part}", "") for part in ("NAMESPACE", "NAME", "UID"))
    request = api.AllocateRequest(
        attachment=attachment(config, ipam),
        pod=nouns.PodIdentity(namespace=namespace, name=name, uid=uid),
        node=ipam["node"],
        boot_id=BOOT_ID,
        machine_id=machine_id(),
        invoked_at_ms=INVOKED_AT_MS,
        vswitch=ipam["vswitch"],
    )

    def send(stub: AllocatorStub, timeout: float) -> api.AllocateResponse:
        request.deadline_ms = int(timeout * 1000)
        return stub.Allocate(request, timeout)

    ips = [
        {"address": f"{ip.address}/{ip.prefix_length}"} | ({"gateway": ip.gateway} if ip.gateway else {})
        for ip in call_leader(ipam, send).addresses
    ]
    return {"ips": ips, "routes": ipam.get("routes", [])}


def delete(config: Json, ipam: Json) -> None:
    request = api.ReleaseRequest(
        attachment=attachment(config, ipam),
        node=ipam["node"],
        boot_id=BOOT_ID,
        machine_id=machine_id(),
        invoked_at_ms=INVOKED_AT_MS,
    )
    call_leader(ipam, lambda stub, timeout: stub.Release(request, timeout))


def check(config: Json, ipam: Json) -> None:
    key, result = attachment(config, ipam), config["prevResult"]
    addresses = [
        ip["address"].split("/")[0]
        for ip in result["ips"]
        if "interface" not in ip or result["interfaces"][ip["interface"]]["name"] == key.interface
    ]
    request = api.CheckRequest(attachment=key, addresses=addresses)
    call_leader(ipam, lambda stub, timeout: stub.Check(request, timeout))


def collect(config: Json, ipam: Json) -> None:
    # A missing list must stay an error, because an empty one releases everything. Go writes an empty one as null.
    valid = config["cni.dev/valid-attachments"] or []
    request = api.CollectRequest(
        cluster=ipam["cluster"],
        network=config["name"],
        node=ipam["node"],
        boot_id=BOOT_ID,
        machine_id=machine_id(),
        invoked_at_ms=INVOKED_AT_MS,
        valid=[api.ValidAttachment(container_id=one["containerID"], interface=one["ifname"]) for one in valid],
    )
    call_leader(ipam, lambda stub, timeout: stub.Collect(request, timeout))


def status(_config: Json, ipam: Json) -> None:
    request = api.StatusRequest(node=ipam["node"], vswitch=ipam["vswitch"])
    try:
        response = call_leader(ipam, lambda stub, timeout: stub.Status(request, timeout))
    except CniError as error:
        raise CniError(NOT_AVAILABLE, str(error)) from error
    if not response.ready:
        raise CniError(NOT_AVAILABLE, response.reason)


def run(command: str, config: Json) -> Json | None:
    if command == "VERSION":
        return {"supportedVersions": VERSIONS}
    commands: dict[str, Callable[[Json, Json], Json | None]]
    commands = {"ADD": add, "DEL": delete, "CHECK": check, "GC": collect, "STATUS": status}
    if command not in commands:
        raise CniError(BAD_ENVIRONMENT, f"CNI_COMMAND must be VERSION or one of {list(commands)}")
    if config["cniVersion"] not in VERSIONS:
        raise CniError(BAD_VERSION, f"cniVersion must be one of {VERSIONS}")
    defaults = {"cluster": "default", "node": socket.gethostname(), "vswitch": ""}
    return commands[command](config, defaults | config["ipam"])


def main() -> int:
    version = VERSIONS[-1]
    try:
        config = json.load(sys.stdin)
        version = config["cniVersion"]
        result = run(variable("CNI_COMMAND"), config)
    except CniError as error:
        result = {"code": error.code, "msg": str(error)}
    except KeyError as key:
        result = {"code": BAD_CONFIG, "msg": f"add the key {key} to the network configuration"}
    except (OSError, TypeError, ValueError) as error:
        result = {"code": BAD_CONFIG, "msg": f"correct the network configuration: {error}"}
    if result:
        print(json.dumps({"cniVersion": version} | result))
    return 1 if result and "code" in result else 0


if __name__ == "__main__":
    sys.exit(main())
