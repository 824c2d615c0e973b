"""The listening TCP ports of the calling thread's network namespace, by sock_diag(7)."""

import os
import socket
import struct

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
REQUEST_DUMP = 0x301
TCP_LISTEN = 10
HEADER = struct.Struct("=IHH8x")  # struct nlmsghdr
REQUEST = struct.Struct("=BB2xI48x")  # struct inet_diag_req_v2


def ports_of(family: int) -> set[int]:
    ports: set[int] = set()
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        header = HEADER.pack(HEADER.size + REQUEST.size, SOCK_DIAG_BY_FAMILY, REQUEST_DUMP)
        kernel.send(header + REQUEST.pack(family, socket.IPPROTO_TCP, 1 << TCP_LISTEN))
        messages = b""
        while True:
            messages = messages or kernel.recv(65536)
            size, kind, _ = HEADER.unpack_from(messages)
            if kind != SOCK_DIAG_BY_FAMILY:  # NLMSG_DONE or NLMSG_ERROR
                if error := -struct.unpack_from("=i", messages, HEADER.size)[0]:
                    raise OSError(error, f"sock_diag: {os.strerror(error)}")
                return ports
            ports.update(struct.unpack_from(">4xH", messages, HEADER.size))
            messages = messages[size:]


def listening_ports() -> set[int]:
    return ports_of(socket.AF_INET) | ports_of(socket.AF_INET6)
