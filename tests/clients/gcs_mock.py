"""A mock of Google Cloud Storage's XML API on port 443 of the given address: put, get and list, with signed tokens.

It runs in a directory with gcs.crt, gcs.key and account.pub, and keeps objects under gcs/BUCKET.
Anybody may read the bucket `public`.
"""

import base64
import ssl
import subprocess
import sys
import tempfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit
from xml.sax.saxutils import escape


def is_signed(header):
    signed, _, signature = header.removeprefix("Bearer ").rpartition(".")
    with tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(base64.urlsafe_b64decode(signature + "=="))
        verify = ["openssl", "dgst", "-sha256", "-verify", "account.pub", "-signature", file.name]
        return subprocess.run(verify, input=signed.encode(), capture_output=True).returncode == 0


class Handler(BaseHTTPRequestHandler):
    def answer(self, code, body=b""):
        self.send_response(code)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()
        self.wfile.write(body)

    def serve(self):
        url = urlsplit(self.path)
        path = Path("gcs" + unquote(url.path))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        token = self.headers.get("Authorization")
        if not (is_signed(token) if token else self.command == "GET" and path.parts[1] == "public"):
            self.answer(403)
        elif self.command == "PUT":
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(body)
            self.answer(200)
        elif "list-type" in url.query:
            files = (path / parse_qs(url.query).get("prefix", [""])[0]).rglob("*")
            entries = "".join(
                f"<Contents><Key>{escape(str(file.relative_to(path)))}</Key><Size>{file.stat().st_size}</Size>"
                "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
                for file in files
                if file.is_file()
            )
            self.answer(200, f"<ListBucketResult>{entries}</ListBucketResult>".encode())
        elif path.is_file():
            self.answer(200, path.read_bytes())
        else:
            self.answer(404)

    do_GET = do_PUT = serve


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("gcs.crt", "gcs.key")
server = ThreadingHTTPServer((sys.argv[1], 443), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
