"""Proofs that a pair does the work for which it is measured."""

import contextlib
import re
import socket

from mesh import Failed

from .pair import MARK, PORTS, Pair, call, is_served, socket_in

ETH_P_ALL = 3
TLS_RECORD = b"\x17\x03\x03"  # of application data


def tapped_call(pair: Pair, protocol: str, device: str) -> tuple[str, bytes]:
    """The response, and the packets on that device of the origin's host."""
    with socket_in(pair.web, socket.AF_PACKET, socket.SOCK_RAW) as tap:
        tap.bind((device, ETH_P_ALL))
        response, packets = call(pair.caller, pair.at[protocol], protocol), b""
        with contextlib.suppress(BlockingIOError):
            while True:
                packets += tap.recv(65536, socket.MSG_DONTWAIT)
    if MARK not in response:
        raise Failed(f"{protocol} is not served: {response!r}")
    return response, packets


def check_protection(pair: Pair, is_protected: bool) -> None:
    """Each protocol is served, but cannot be read on the wire. Plaintext is refused, and so is a valid certificate of
    another namespace. Without protection the same probes must all get through, which shows that they work."""
    assert pair.stranger
    stranger = pair.stranger()
    for protocol in pair.at:
        _, wire = tapped_call(pair, protocol, "eth0")
        far_end = pair.web.ip4, PORTS[protocol] + pair.offset
        passes = {
            "readable on the wire": MARK.encode() in wire or TLS_RECORD not in wire,
            "plaintext is served": is_served(pair.web.mesh.lan, far_end, protocol),
            "a stranger is served": is_served(stranger.caller, stranger.at[protocol], protocol),
        }
        if set(passes.values()) != {not is_protected}:
            raise Failed(f"{protocol}: {passes}")
    for process in list(stranger.caller.processes):
        process.kill()


def names_in(head: str) -> list[str]:
    return sorted(re.findall(r"^([a-z0-9-]+):", head.lower().replace("\r", "").partition("\n\n")[0], re.M))


def header_names(pair: Pair, protocol: str) -> dict[str, list[str]]:
    """Those that the origin and the client receive. The origin speaks HTTP/1.1 with its proxy, on loopback."""
    response, packets = tapped_call(pair, protocol, "lo")
    found = {"origin": names_in(packets.partition(b"GET /bytes/")[2].decode("latin-1")), "client": names_in(response)}
    if not all(found.values()):
        raise Failed(f"{protocol}: no headers were seen: {found}")
    return found


def check_headers(pair: Pair, weft: Pair) -> None:
    """The origin of gRPC speaks HTTP/2, whose headers the tap cannot read."""
    for protocol in pair.at.keys() - {"grpc"}:
        theirs, ours = header_names(pair, protocol), header_names(weft, protocol)
        if theirs != ours:
            raise Failed(f"{protocol}: its headers are {theirs}, but weft's are {ours}")
