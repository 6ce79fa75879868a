"""Does to a link what the tests' iproute2 and bpftool cannot: foreign.py LINK tcx-in|tcx-out|xdp|xdpgeneric|checksums on|off"""

import ctypes
import fcntl
import os
import platform
import socket
import struct
import subprocess
import sys

# See linux/bpf.h, sockios.h and ethtool.h.
BPF = {"x86_64": 321, "aarch64": 280}[platform.machine()]
LOAD, PIN, GET, ATTACH, DETACH = 5, 6, 7, 8, 9
CLASSIFIER, XDP = 3, 6
TCX_NEXT, XDP_PASS = -1, 2
TCX = {"tcx-in": 46, "tcx-out": 47}
SIOCETHTOOL, SET_TX_CHECKSUMS = 0x8946, 0x17
buffers = []


def pointer(data):
    buffers.append(ctypes.create_string_buffer(data))
    return ctypes.addressof(buffers[-1])


def bpf(command, layout, *fields):
    data = struct.pack(layout, *fields)
    result = ctypes.CDLL(None, use_errno=True).syscall(BPF, command, data, len(data))
    assert result >= 0, os.strerror(ctypes.get_errno())
    return result


def program(kind, verdict):
    """The pin of a program that only returns the verdict."""
    pin = f"{os.environ['PINS']}/foreign-{kind}".encode()
    if not os.path.exists(pin):
        code = struct.pack("B3xiB7x", 0xB7, verdict, 0x95)
        bpf(PIN, "QI", pointer(pin), bpf(LOAD, "IIQQ", kind, 2, pointer(code), pointer(b"Apache-2.0")))
    return pin


link, what, state = sys.argv[1:]
is_on = state == "on"
if what in TCX:
    descriptor = bpf(GET, "Q", pointer(program(CLASSIFIER, TCX_NEXT)))
    bpf(ATTACH if is_on else DETACH, "III", socket.if_nametoindex(link), descriptor, TCX[what])
elif what == "checksums":
    request = pointer(struct.pack("II", SET_TX_CHECKSUMS, is_on))
    fcntl.ioctl(socket.socket(), SIOCETHTOOL, struct.pack("16sQ16x", link.encode(), request))
else:
    source = ["pinned", program(XDP, XDP_PASS)] if is_on else ["off"]
    subprocess.run(["ip", "link", "set", link, what, *source], check=True)
