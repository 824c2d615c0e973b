"""The figures of a row, as they stand in the JSON and on the terminal."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypedDict

from turns import interval

NO_CAPTURE = "no-capture"


class Measure(TypedDict):
    values: dict[str, float]  # by contender
    ratios: dict[str, list[float]]  # of weft to a contender: the estimate, and the ends of its interval
    ratios_without_capture: dict[str, list[float]]  # the same of the contender NO_CAPTURE


class Result(TypedDict):
    unit: str
    rounds: int
    measures: dict[str, Measure]
    chosen: dict[str, str]  # the setting of each contender that had a choice


def compare(
    series: Mapping[str, Sequence[float]], estimate: Callable[[Sequence[float]], list[float]] = interval
) -> Measure:
    """Noise can make an added latency negative, so in a ratio a figure counts as at least 1."""

    def ratios_of(own: str) -> dict[str, list[float]]:
        found = {}
        for name in (name for name in series if name != own and own in series):
            ratios = [max(ours, 1) / max(theirs, 1) for ours, theirs in zip(series[own], series[name])]
            found[name] = [round(ratio, 3) for ratio in estimate(ratios)]
        return found

    values = {name: round(estimate(figures)[0], 1) for name, figures in series.items()}
    return {"values": values, "ratios": ratios_of("weft"), "ratios_without_capture": ratios_of(NO_CAPTURE)}


def ratio_text(ratio: float, low: float, high: float) -> str:
    return f"{ratio:5.2f}" + f" ±{(high - low) / 2:.2f}" * (high > low)


def cell(measure: Measure, name: str) -> str:
    text = f"{measure['values'].get(name, ''):>9}"
    if name in measure["ratios"]:
        text += " " + ratio_text(*measure["ratios"][name])
    return f"{text:<21} "


def show(row: str, result: Result) -> None:
    measures = result["measures"]
    print(f"\n{row}: for each {result['unit']}, {result['rounds']} rounds")
    print(" " * 21 + "".join(f"{title:<22}" for title in measures).rstrip())
    for name in dict.fromkeys(name for measure in measures.values() for name in measure["values"]):
        cells = "".join(cell(measure, name) for measure in measures.values())
        print(f"  {name:<17}{cells}{result['chosen'].get(name, '')}".rstrip(), flush=True)
    if "cpu_us" in measures and (ratio := measures["cpu_us"]["ratios_without_capture"].get("haproxy-headers")):
        print(f"  cpu_us of {NO_CAPTURE} to that of haproxy-headers: {ratio_text(*ratio)}", flush=True)
