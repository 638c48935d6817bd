"""Tools for a test of the client's memory.

memory.py copy COUNT reads a list of one pod, and prints the copies that bring it to COUNT. No scheduler takes them.
memory.py peak FILE COMMAND... runs a command, and writes its peak resident memory in MiB to FILE.
"""

import json
import pathlib
import resource
import subprocess
import sys


def copy(count):
    [pod] = json.load(sys.stdin)["items"]
    spec = {**pod["spec"], "nodeName": "", "schedulerName": "none"}
    # With the Job's uid, its controller would adopt the copies.
    labels = {name: value for name, value in pod["metadata"]["labels"].items() if "controller-uid" not in name}
    for index in range(1, int(count)):
        metadata = {"name": f"copy-{count}-{index}", "labels": labels}
        print(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))


def peak(file, *command):
    code = subprocess.call(command)
    pathlib.Path(file).write_text(f"{resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // 1024}\n")
    sys.exit(code)


{"copy": copy, "peak": peak}[sys.argv[1]](*sys.argv[2:])
