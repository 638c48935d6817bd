"""Usage: skim.py write DIRECTORY FILES MIB, or skim.py FILE

Writes ROOT files of 100 equal branches, or reads five branches of one and prints a histogram.
"""

import sys
from pathlib import Path

import numpy
import uproot

NAMES = [f"b{index}" for index in range(100)]
BASKETS = 4
# These stand for the systematic variations of an analysis, and set the CPU time of an event.
VARIATIONS = 300


def write(directory: Path, files: int, mib: int) -> None:
    directory.mkdir(exist_ok=True)
    entries = mib * 2**20 // (4 * len(NAMES) * BASKETS)
    for number in range(files):
        random = numpy.random.default_rng(number)
        with uproot.recreate(directory / f"{number:02}.root", compression=None) as file:
            tree = file.mktree("Events", dict.fromkeys(NAMES, "float32"))
            for _ in range(BASKETS):
                tree.extend({name: random.random(entries, dtype="float32") for name in NAMES})


def skim(path: str) -> None:
    with uproot.open(path) as file:
        branches = file["Events"].arrays(["b3", "b21", "b47", "b68", "b90"], library="np", how=tuple)
    first_pt, second_pt, eta, phi, weight = branches
    histogram = numpy.zeros(10)
    for variation in range(VARIATIONS):
        scale = 1 + variation / 1000
        mass = numpy.sqrt(2 * first_pt * second_pt * scale * (numpy.cosh(eta) - numpy.cos(phi) + 0.01))
        histogram += numpy.histogram(mass, bins=10, range=(0, 2), weights=weight)[0]
    print(*histogram.round())


if __name__ == "__main__":
    if sys.argv[1] == "write":
        write(Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]))
    else:
        skim(sys.argv[1])
