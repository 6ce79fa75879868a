"""The load of without-kube-proxy.sh.

serve        echoes TCP and UDP on port 8080
call URL...  calls each URL (tcp://, udp:// or http://) twenty times a second, each time from a new socket. With
             open://, it keeps one TCP connection. It prints each failure, and a line for each hundred answers.
"""

import socket
import sys
import threading
import time
from collections.abc import Callable
from urllib.parse import SplitResult, urlsplit

PATIENCE = 10


def report(*words: object) -> None:
    sys.stdout.write(" ".join([time.strftime("%T"), *map(str, words)]) + "\n")
    sys.stdout.flush()


def start(work: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments).start()


def echo(stream: socket.socket) -> None:
    with stream:
        while data := stream.recv(64):
            stream.sendall(data)


def echo_datagrams() -> None:
    datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    datagrams.bind(("::", 8080))
    while True:
        datagrams.sendto(*datagrams.recvfrom(64))


def serve() -> None:
    start(echo_datagrams)
    listener = socket.create_server(("::", 8080), family=socket.AF_INET6, dualstack_ipv6=True)
    while True:
        start(echo, listener.accept()[0])


def connect(url: SplitResult) -> socket.socket:
    family = socket.AF_INET6 if ":" in (url.hostname or "") else socket.AF_INET
    own = socket.socket(family, socket.SOCK_DGRAM if url.scheme == "udp" else socket.SOCK_STREAM)
    own.settimeout(PATIENCE)
    own.connect((url.hostname, url.port))
    return own


def exchange(own: socket.socket, url: SplitResult) -> None:
    request, expected = (b"GET /healthz HTTP/1.0\r\n\r\n", b" 200 ") if url.scheme == "http" else (b"hello", b"hello")
    own.sendall(request)
    if expected not in (answer := own.recv(1024)):
        raise OSError(f"the answer was {answer[:40]!r}")


def call(text: str) -> None:
    url = urlsplit(text)
    own: socket.socket | None = None
    answers = 0
    while True:
        try:
            own = own or connect(url)
            exchange(own, url)
            answers += 1
            if answers % 100 == 0:
                report("answered", text, answers)
        except OSError as error:
            report("failed", text, error)
            own = None
        if url.scheme != "open":
            own = None
        time.sleep(0.05)


if sys.argv[1] == "serve":
    serve()
for target in sys.argv[2:]:
    start(call, target)
