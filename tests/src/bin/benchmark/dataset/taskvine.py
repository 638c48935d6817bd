"""Usage: taskvine.py PORT WORKERS DIRECTORY PROGRAM...

A TaskVine manager with default settings. It has no project name, so it reports to no catalog.
For each program it runs one task per file, and prints the seconds that they took.
"""

import sys
import time
from pathlib import Path

from ndcctools import taskvine


def run(manager: taskvine.Manager, inputs: dict[str, taskvine.File], program: str) -> None:
    Path(f"vine-{program}").mkdir(exist_ok=True)
    for name, file in inputs.items():
        task = taskvine.Task(f"busybox {program} input > output", cores=1)
        task.add_input(file, "input")
        task.add_output(manager.declare_file(f"vine-{program}/{name}"), "output")
        manager.submit(task)
    while not manager.empty():
        task = manager.wait(5)
        if task is not None and not task.successful():
            sys.exit(f"a task failed: {task.result} {task.output}")


def main() -> None:
    port, workers, directory, *programs = sys.argv[1:]
    manager = taskvine.Manager(int(port))
    inputs = {path.name: manager.declare_file(str(path), cache=True) for path in sorted(Path(directory).iterdir())}
    while manager.stats.workers_connected < int(workers):
        manager.wait(1)
    for program in programs:
        began = time.monotonic()
        run(manager, inputs, program)
        print(time.monotonic() - began)


if __name__ == "__main__":
    main()
