#!/usr/bin/env python3
"""Divides the end-to-end tests between the gate (.ci/run) and the second stage (.ci/nightly).

    .ci/stages.py filter gate|nightly   print the nextest filter of a stage; each is the complement of the other
    .ci/stages.py record REPORT...      update the durations from nextest's JUnit reports
    .ci/stages.py slowest               print the ten slowest tests, and the size of each stage

The gate takes as many tests as fit in its budget, and gives every file the same share of it. A test without a recorded
duration runs in the gate.
"""

import re
import sys
from collections import defaultdict
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).resolve().parent.parent
DURATIONS = ROOT / ".ci/test-durations.tsv"

# The sum of the recorded durations that the gate may take, in seconds. Eight tests run at a time.
GATE_SECONDS = 2000.0
# A longer test would leave the other threads idle at the end of the run.
TEST_SECONDS_MAX = 60.0
# Seeded suites and builds of earlier releases belong to the second stage, however long they take.
NIGHTLY = r"upgrade::released_builds::|differential::|combinations::|replication::random_schema::|topology::failover::"
# The other upgrade tests belong to the gate, outside its budget.
GATE = r"upgrade::"


def read_durations() -> dict[str, float]:
    rows = (line.split("\t") for line in DURATIONS.read_text().splitlines())
    return {name: float(seconds) for name, seconds in rows}


def promise_tests() -> set[str]:
    """Returns the tests that `scripts/test` has already run in the gate. The second stage repeats them on other servers."""
    config = (ROOT / ".config/nextest.toml").read_text()
    quick = config.split("[profile.quick]")[1].split('"""')[1]
    return set(re.findall(r"test\(=(.*?)\)", quick))


def nightly_tests(durations: dict[str, float]) -> set[str]:
    """Returns the known tests that belong to the second stage."""
    nightly = promise_tests() | {name for name in durations if re.match(NIGHTLY, name)}
    candidates = [name for name in durations if name not in nightly and not re.match(GATE, name)]

    # A test's rank is the time that its file has used when that test ends, if the fastest run first.
    used: defaultdict[str, float] = defaultdict(float)
    ranks: dict[str, float] = {}
    for name in sorted(candidates, key=durations.__getitem__):
        module = name.rpartition("::")[0]
        used[module] += durations[name]
        ranks[name] = used[module]

    budget = GATE_SECONDS
    for name in sorted(candidates, key=ranks.__getitem__):
        if durations[name] <= min(budget, TEST_SECONDS_MAX):
            budget -= durations[name]
        else:
            nightly.add(name)
    return nightly


def nightly_filter() -> str:
    names = "|".join(sorted(nightly_tests(read_durations())))
    return f"test(/^(?:{NIGHTLY})/) | test(/^(?:{names})$/)"


def record(reports: list[str]) -> None:
    """Updates the tests that have passed. Keeps only those that exist and are marked `#[ignore]`: `scripts/test` runs the others."""
    durations = read_durations()
    for report in reports:
        for case in ElementTree.parse(report).iter("testcase"):
            if case.find("failure") is None and case.find("error") is None:
                durations[case.attrib["name"]] = float(case.attrib["time"])
    sources = "".join(path.read_text() for path in (ROOT / "tests").rglob("*.rs"))
    ignored = set(re.findall(r"#\[ignore\b.*\n(?:\s*#\[.*\n)*\s*(?:async )?fn (\w+)", sources))
    existing = sorted(name for name in durations if name.rpartition("::")[2] in ignored)
    DURATIONS.write_text("".join(f"{name}\t{durations[name]:.1f}\n" for name in existing))


def print_slowest() -> None:
    durations = read_durations()
    nightly = nightly_tests(durations) & durations.keys()
    for name in sorted(durations, key=durations.__getitem__, reverse=True)[:10]:
        print(f"{durations[name]:7.1f} s  {name}")
    for stage, names in (("gate", durations.keys() - nightly), ("nightly", nightly)):
        print(f"{stage}: {len(names)} tests, {sum(durations[name] for name in names):.0f} s in all")


def main() -> None:
    match sys.argv[1:]:
        case ["filter", "gate"]:
            print(f"not ({nightly_filter()})")
        case ["filter", "nightly"]:
            print(nightly_filter())
        case ["record", *reports] if reports:
            record(reports)
        case ["slowest"]:
            print_slowest()
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
