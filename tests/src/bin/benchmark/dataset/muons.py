"""Usage: muons.py write DIRECTORY FILES, or muons.py FILE

Writes small ROOT files with two muons in each event, or prints the histogram of the pairs' mass in one.
"""

import sys
from pathlib import Path

import awkward
import numpy
import uproot

EVENTS = 50_000


def write(directory: Path, files: int) -> None:
    directory.mkdir()
    for number in range(files):
        random = numpy.random.default_rng(number)
        draws = {"pt": random.exponential, "eta": random.normal, "phi": random.uniform}
        flat = awkward.zip({name: draw(size=2 * EVENTS).astype("float32") for name, draw in draws.items()})
        pairs = awkward.unflatten(flat, numpy.full(EVENTS, 2))
        with uproot.recreate(directory / f"{number:03}.root") as file:
            file.mktree("Events", {"Muon": pairs.type.content}).extend({"Muon": pairs})


def histogram(path: str) -> None:
    with uproot.open(path) as file:
        branches = file["Events"].arrays(["Muon_pt", "Muon_eta", "Muon_phi"], how=tuple)
    pt, eta, phi = (awkward.to_numpy(branch) for branch in branches)
    squares = 2 * pt.prod(axis=1) * (numpy.cosh(numpy.diff(eta)) - numpy.cos(numpy.diff(phi)))[:, 0]
    print(*numpy.histogram(numpy.sqrt(squares), bins=60, range=(0, 6))[0])


if __name__ == "__main__":
    if sys.argv[1] == "write":
        write(Path(sys.argv[2]), int(sys.argv[3]))
    else:
        histogram(sys.argv[1])
