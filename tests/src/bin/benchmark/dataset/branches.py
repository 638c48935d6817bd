"""Usage: branches.py write|read FILE

Writes a ROOT file of 100 equal branches, or reads three of them and prints the bytes that uproot asked for.
"""

import sys

import numpy
import uproot

NAMES = [f"b{index}" for index in range(100)]
BASKETS = 20
# A basket has 100 KB.
ENTRIES_PER_BASKET = 12_500


def write(path: str) -> None:
    random = numpy.random.default_rng()
    with uproot.recreate(path, compression=None) as file:
        tree = file.mktree("Events", dict.fromkeys(NAMES, "float64"))
        for _ in range(BASKETS):
            tree.extend({name: random.random(ENTRIES_PER_BASKET) for name in NAMES})


def read(path: str) -> None:
    with uproot.open(path) as file:
        arrays = file["Events"].arrays(["b10", "b50", "b90"], library="np")
        if any(len(array) != BASKETS * ENTRIES_PER_BASKET for array in arrays.values()):
            sys.exit("entries are missing")
        print(file.file.source.num_requested_bytes)


if __name__ == "__main__":
    {"write": write, "read": read}[sys.argv[1]](sys.argv[2])
