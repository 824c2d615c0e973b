"""The contenders, and the settings among which each may choose. ../README.md describes them."""

import dataclasses
import os
import pathlib
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial

import real_envoy
from mesh import Mesh

from . import agents, envoy, haproxy, pair, ztunnel
from .pair import AS_BYTES, PORTS, Pair
from .results import NO_CAPTURE

PEERS = "envoy-istio envoy-tuned ztunnel ztunnel-tuned haproxy haproxy-tuned haproxy-headers haproxy-firewall".split()
RELAYS = ["relay", "floor"]
THREADS = {1: "1 thread", 2: "2 threads"}
TUNINGS = [(n, shares, THREADS[n] + ", shared" * shares) for n in THREADS for shares in (True, False)]


@dataclasses.dataclass
class Setting:
    name: str  # settings with equal names are the same pair
    start: Callable[[Mesh, Sequence[str]], Pair]
    protocols: Sequence[str] = tuple(PORTS)
    is_protected: bool = True
    has_weft_headers: bool = False


Contenders = dict[str, list[Setting]]


def of_envoy(keys: pathlib.Path) -> Contenders:
    program = str(real_envoy.program().absolute())
    name = f"Envoy {envoy.version_of(program)}"
    sidecar = Setting(f"{name}, sidecar", partial(pair.start, envoy.Envoy(program, keys, 2).as_sidecar))
    tuned = [
        Setting(f"{name}, {text}", partial(pair.start, partial(envoy.Envoy(program, keys, n).as_tuned, shares)))
        for n, shares, text in TUNINGS
    ]
    return {"envoy-istio": [sidecar], "envoy-tuned": tuned}


def of_ztunnel(keys: pathlib.Path) -> Contenders:
    program = os.path.abspath(os.environ["ZTUNNEL_BIN"])
    settings = [
        Setting(f"ztunnel, {text}", partial(pair.start, partial(ztunnel.start, program, keys, n)), AS_BYTES)
        for n, text in THREADS.items()
    ]
    return {"ztunnel": settings[1:], "ztunnel-tuned": settings}


def haproxy_setting(text: str, proxy: haproxy.HAProxy, protocols: Sequence[str]) -> Setting:
    name, start = f"HAProxy {haproxy.version_of(proxy.command)}, {text}", partial(pair.start, proxy, captures=False)
    return Setting(name, start, protocols, bool(proxy.keys), proxy.sets_headers)


def behind_firewall(setting: Setting) -> Setting:
    start = partial(setting.start, rules=pair.FIREWALL)
    return dataclasses.replace(setting, name=f"{setting.name}, firewall", start=start)


def haproxy_tunings(commands: list[list[str]], keys: pathlib.Path, sets_headers: bool) -> Iterator[Setting]:
    unshared = ("http", "h2") if sets_headers else tuple(PORTS)
    for command in commands:
        for threads, shares, text in TUNINGS:
            proxy = haproxy.HAProxy(command, keys, threads, shares, sets_headers)
            yield haproxy_setting(text + ", headers" * sets_headers, proxy, ("http",) if shares else unshared)


def of_haproxy(keys: pathlib.Path, release: str | None) -> Contenders:
    commands = [["haproxy"]] + ([haproxy.command_of(release)] if release else [])
    tuned = list(haproxy_tunings(commands, keys, False))
    tuned.append(
        haproxy_setting("1 thread, large buffers", haproxy.HAProxy(commands[-1], keys, 1, buffer=262144), ["tcp"])
    )
    for_tcp = [dataclasses.replace(setting, protocols=["tcp"]) for setting in tuned if "tcp" in setting.protocols]
    with_headers = [*haproxy_tunings(commands, keys, True), *for_tcp]
    return {
        "haproxy": [haproxy_setting(THREADS[2], haproxy.HAProxy(commands[0], keys, 2), tuple(PORTS))],
        "haproxy-tuned": tuned,
        "haproxy-headers": with_headers,
        "haproxy-firewall": [behind_firewall(setting) for setting in with_headers],
        "relay": [haproxy_setting("relay", haproxy.HAProxy(commands[0], None, 2), AS_BYTES)],
    }


def enlist(names: Collection[str], builds: dict[str, str], keys: pathlib.Path, release: str | None) -> Contenders:
    """Those named, and the direct path. Nothing is installed for the others."""
    found = {name: [Setting(name, partial(agents.start, program))] for name, program in builds.items()}
    start = partial(agents.start, builds["weft"], captures=False)
    found[NO_CAPTURE] = [Setting(NO_CAPTURE, start, has_weft_headers=True)]
    if any(name.startswith("envoy") for name in names):
        found |= of_envoy(keys)
    if any(name.startswith("ztunnel") for name in names):
        found |= of_ztunnel(keys)
    if any(name.startswith(("haproxy", "relay")) for name in names):
        found |= of_haproxy(keys, release)
    found["floor"] = [Setting("floor", partial(pair.start, pair.floor, captures=False), ("http", "grpc"), False)]
    found["direct"] = [Setting("direct", partial(pair.start, None), AS_BYTES, False)]
    return {name: settings for name, settings in found.items() if name in (*names, "direct")}
