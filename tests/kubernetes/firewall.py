"""Answers on the given TCP ports, and logs each caller as a firewall would."""

import select
import socket
import sys
import time


def main() -> None:
    listeners = [socket.create_server(("", int(port))) for port in sys.argv[1:]]
    while True:
        for listener in select.select(listeners, [], [])[0]:
            connection, (source, source_port) = listener.accept()
            with connection:
                destination, port = connection.getsockname()
                now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
                print(f"{now} fw ACCEPT SRC={source} DST={destination} SPT={source_port} DPT={port}", flush=True)


if __name__ == "__main__":
    main()
