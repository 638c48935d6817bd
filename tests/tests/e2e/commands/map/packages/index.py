"""A package index and a conda channel of generated packages, behind a password.

Usage: index.py DIRECTORY ADDRESS PORT

The wheels are in DIRECTORY/simple and the conda packages in DIRECTORY/conda-forge. Python's is this machine's own.
DIRECTORY/extra is a second index. Neither lists hashes. GET /rebuild changes the wheel of `own` under its version.
GET /release publishes greeting 2.0. DIRECTORY/requests lists the files that were asked for. Answers wait while
DIRECTORY/hold exists.
"""

import base64
import hashlib
import http.server
import io
import json
import platform
import sys
import sysconfig
import tarfile
import time
import zipfile
from pathlib import Path

ROOT = Path(sys.argv[1])
PASSWORD = "Basic " + base64.b64encode(b"ann:pass-s3cret").decode()
SUBDIR = "linux-64" if platform.machine() == "x86_64" else "linux-aarch64"
UNUSED = {"test", "tests", "idlelib", "lib2to3", "ensurepip", "pydoc_data", "tkinter", "distutils", "unittest"}
RECORDS = {}


def wheel(name, version, requires=(), index="simple", build=1):
    info = f"{name}-{version}.dist-info"
    files = {
        f"{name}.py": f"VERSION = '{version}'\nBUILD = {build}\n",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        + "".join(f"Requires-Dist: {other}\n" for other in requires),
        f"{info}/WHEEL": "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])
    directory = ROOT / index / name
    directory.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(directory / f"{name}-{version}-py3-none-any.whl", "w") as archive:
        for path, text in files.items():
            archive.writestr(path, text)


def conda_package(name, version, files):
    record = {"name": name, "version": version, "build": "0", "build_number": 0, "depends": [], "subdir": SUBDIR}
    paths = [{"_path": path, "path_type": "hardlink", "size_in_bytes": len(content)} for path, content in files.items()]
    info = {"info/index.json": record, "info/paths.json": {"paths": paths, "paths_version": 1}}
    file = ROOT / "conda-forge" / SUBDIR / f"{name}-{version}-0.tar.bz2"
    with tarfile.open(file, "w:bz2", compresslevel=1) as archive:
        for path, content in ({path: json.dumps(value).encode() for path, value in info.items()} | files).items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
    content = file.read_bytes()
    RECORDS[file.name] = record | {"size": len(content), "sha256": hashlib.sha256(content).hexdigest()}


def python_files():
    library = Path(sysconfig.get_path("stdlib"))
    files = {"bin/python3": Path(sys.executable).read_bytes(), "bin/python": b'#!/bin/sh\nexec python3 "$@"\n'}
    for path in [*library.rglob("*.py"), *library.glob("lib-dynload/*.so")]:
        relative = path.relative_to(library)
        if not UNUSED & set(relative.parts):
            files[f"lib/{library.name}/{relative}"] = path.read_bytes()
    return files


class Handler(http.server.SimpleHTTPRequestHandler):
    def send_head(self):
        if self.path == "/release":
            wheel("greeting", "2.0", ["helper"])
            self.path = "/simple/greeting/"
        elif self.path == "/rebuild":
            wheel("own", "2.0", build=2)
            self.path = "/simple/own/"
        elif self.headers.get("Authorization") != PASSWORD:
            self.send_response(401)
            self.send_header("WWW-Authenticate", 'Basic realm="packages"')
            self.send_header("Content-Length", "0")
            self.end_headers()
            return None
        with open(ROOT / "requests", "a") as log:
            print(self.path, file=log)
        while (ROOT / "hold").exists():
            time.sleep(0.05)
        return super().send_head()

    def translate_path(self, path):
        return str(ROOT / path.lstrip("/"))

    def log_message(self, *_):
        pass


for subdir in (SUBDIR, "noarch"):
    (ROOT / "conda-forge" / subdir).mkdir(parents=True)
wheel("greeting", "1.0", ["helper"])
wheel("helper", "1.0")
wheel("own", "1.0", index="extra")
wheel("own", "2.0")
wheel("own", "3.0rc1")
conda_package("python", platform.python_version(), python_files())
conda_package("pip", "1.0", {"share/pip": b""})
conda_package(
    "tool",
    "1.0",
    {
        "bin/tool": b'#!/bin/sh\necho "$TOOL_HOME $COLOUR $(cat "$1")"\n',
        "etc/conda/activate.d/tool.sh": b'export TOOL_HOME="$CONDA_PREFIX/share"\n',
    },
)
for subdir, records in ((SUBDIR, RECORDS), ("noarch", {})):
    (ROOT / "conda-forge" / subdir / "repodata.json").write_text(json.dumps({"info": {"subdir": subdir}, "packages": records}))
server = http.server.ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Handler)
print("ready", flush=True)
server.serve_forever()
