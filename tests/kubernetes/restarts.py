"""The two pods of restarts.sh. Arguments: `server`, or `client ADDRESS`.

The client holds connections to the address, and makes short calls to it at a fixed rate. On its control port it takes a
line `SECONDS busy` or `SECONDS all`. It goes on for that long, asks the busy connections or all of them, and answers
with a report in JSON.
"""

import asyncio
import json
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Awaitable
from dataclasses import dataclass, field

PORT = 8080
CONTROL_PORT = 9000
CONNECTIONS = 500
# These talk every second. The others are silent until they are asked, as in a pool.
BUSY_CONNECTIONS = 100
CALLS_PER_S = 200
CALL_TIMEOUT_S = 5
# TCP repeats a lost SYN after this time.
SYN_TIMEOUT_S = 1
# An open connection that is silent for longer counts as broken.
ANSWER_TIMEOUT_S = 30
# The server echoes each line, and closes the connection after the last.
LINE = b"more\n"
LAST_LINE = b"last\n"


@dataclass
class Tally:
    """What happened to calls, or to questions on open connections, since the last report."""

    count: int = 0
    # Calls that connected only after waiting for a lost SYN to be repeated.
    stalled: int = 0
    slowest_s: float = 0
    errors: Counter[str] = field(default_factory=Counter)

    async def attempt(self, work: Awaitable[None], timeout_s: float) -> bool:
        begun = time.monotonic()
        try:
            await asyncio.wait_for(work, timeout_s)
        except (OSError, EOFError) as error:
            self.errors[type(error).__name__] += 1
            return False
        finally:
            self.count += 1
            self.slowest_s = max(self.slowest_s, time.monotonic() - begun)
        return True

    def report(self) -> dict[str, object]:
        return vars(self) | {"failed": self.errors.total(), "slowest_s": round(self.slowest_s, 2)}


class Connection:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.turn = asyncio.Lock()
        self.is_broken = False

    def has_retransmitted(self) -> bool:
        """Reads tcpi_total_retrans."""
        info = self.writer.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)
        return bool(struct.unpack_from("I", info, 100)[0])

    async def exchange(self, line: bytes) -> None:
        self.writer.write(line)
        await self.reader.readexactly(len(line))


class Client:
    def __init__(self, address: str) -> None:
        self.address = address
        self.connections: list[Connection] = []
        self.calls = Tally()
        self.questions = Tally()
        self.pending_calls: set[asyncio.Task[bool]] = set()

    async def connect(self) -> Connection:
        return Connection(*await asyncio.open_connection(self.address, PORT))

    async def call(self, tally: Tally) -> None:
        begun = time.monotonic()
        connection = await self.connect()
        try:
            # A busy machine delays calls too, but loses no packet.
            if time.monotonic() - begun >= SYN_TIMEOUT_S and connection.has_retransmitted():
                tally.stalled += 1
            await connection.exchange(LAST_LINE)
            await connection.reader.read()
        finally:
            connection.writer.close()

    async def keep_calling(self) -> None:
        """A call that hangs does not delay the next one."""
        due = time.monotonic()
        while True:
            call = asyncio.create_task(self.calls.attempt(self.call(self.calls), CALL_TIMEOUT_S))
            self.pending_calls.add(call)
            call.add_done_callback(self.pending_calls.remove)
            due += 1 / CALLS_PER_S
            await asyncio.sleep(due - time.monotonic())

    async def ask(self, connection: Connection) -> None:
        async with connection.turn:
            if not connection.is_broken:
                connection.is_broken = not await self.questions.attempt(connection.exchange(LINE), ANSWER_TIMEOUT_S)

    async def keep_asking(self, connection: Connection) -> None:
        while True:
            await self.ask(connection)
            await asyncio.sleep(1)

    async def report(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        seconds, which = (await reader.readline()).split()
        await asyncio.sleep(int(seconds))
        asked = self.connections if which == b"all" else self.connections[:BUSY_CONNECTIONS]
        await asyncio.gather(*map(self.ask, asked))
        # Later calls count for the next report.
        calls, self.calls = self.calls, Tally()
        await asyncio.gather(*self.pending_calls)
        questions, self.questions = self.questions, Tally()
        broken = sum(connection.is_broken for connection in self.connections)
        report = {"calls": calls.report(), "questions": questions.report(), "broken": broken}
        writer.write(json.dumps(report).encode())
        writer.close()

    async def run(self) -> None:
        self.connections = [await self.connect() for _ in range(CONNECTIONS)]
        async with await asyncio.start_server(self.report, "127.0.0.1", CONTROL_PORT):
            await asyncio.gather(self.keep_calling(), *map(self.keep_asking, self.connections[:BUSY_CONNECTIONS]))


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while line := await reader.readline():
            writer.write(line)
            if line == LAST_LINE:
                break
    except OSError:
        pass  # The client counts it.
    finally:
        writer.close()


async def serve() -> None:
    server = await asyncio.start_server(echo, "0.0.0.0", PORT, backlog=4096)
    await server.serve_forever()


asyncio.run(serve() if sys.argv[1] == "server" else Client(sys.argv[2]).run())
