"""What a row of the benchmark is, and the goals by which it is judged."""

import dataclasses
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar

from mesh import Process

FACTOR = 10  # between the two sizes
INTERFACES = ("command", "api", "console", "daemon", "change", "xds", "consul", "dns", "gateway", "sidecar")

# The goals: the cost at the larger size, as a multiple of that at the usual one.
GROWS = 15.0  # the job is ten times as large; also the goal for the memory of every row
FLAT = 1.5  # the same request among ten times as much
SMALL_CHANGE = 2.0  # the same change in a mesh of ten times the size
PEER = 1.2  # at the larger size, as a multiple of the cost of another program

S = TypeVar("S")
Size = tuple[int, str]  # the usual one, and what it counts


@dataclasses.dataclass
class Job:
    """One round of a row. `work` raises if an answer is wrong."""

    work: Callable[[], object]
    daemons: Sequence[Process] = ()  # whose time counts, besides that of the commands of Scene.run()
    units: int = 1  # the time is divided by this
    prepare: Callable[[], object] | None = None  # before each round; its time does not count
    rounds: int = 3


@dataclasses.dataclass(frozen=True)
class Control(Generic[S]):
    """Runs at the larger size. Only a peer is a goal; others are the same job in another form."""

    name: str
    job: Callable[[S], Job]
    is_peer: bool = True


@dataclasses.dataclass(frozen=True)
class Row:
    name: str  # INTERFACE/FEATURE
    scene: type
    goal: float
    size: Size
    job: Callable[[Any], Job]  # prepares the scene
    control: Control[Any] | None = None
    since: str = "0.0.0"  # the first release that has the feature

    def is_in(self, version: str) -> bool:
        return list(map(int, version.split("."))) >= list(map(int, self.since.split(".")))


class Rows(list[Row], Generic[S]):
    """Those of one scene."""

    def __init__(self, scene: type[S]) -> None:
        self.scene = scene

    def add(
        self,
        name: str,
        goal: float,
        size: Size,
        job: Callable[[S], Job],
        control: Control[S] | None = None,
        since: str = Row.since,
    ) -> None:
        self.append(Row(name, self.scene, goal, size, job, control, since))
