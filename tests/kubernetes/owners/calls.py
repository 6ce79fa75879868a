"""Prints a line with the answer of each target, such as udp:10.96.0.7:7000. The witnesses run this file's text."""

import socket
import sys
from concurrent.futures import ThreadPoolExecutor

TIMEOUT_SECONDS = 3


def call(target: str) -> str:
    """Returns the answer, or an empty text. By TCP it speaks HTTP."""
    protocol, address, port = target.split(":")
    is_tcp = protocol == "tcp"
    try:
        with socket.socket(type=socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as connection:
            connection.settimeout(TIMEOUT_SECONDS)
            connection.connect((address, int(port)))
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            answer = connection.makefile("rb").read().partition(b"\r\n\r\n")[2] if is_tcp else connection.recv(1024)
    except OSError:
        return ""
    return " ".join(answer.decode(errors="replace").split())


def call_all(targets: list[str]) -> list[str]:
    with ThreadPoolExecutor(max_workers=16) as threads:
        return list(threads.map(call, targets))


if __name__ == "__main__":
    for line in call_all(sys.argv[1:]):
        print(line)
