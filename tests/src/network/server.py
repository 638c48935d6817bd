"""A test server on port 8080. GET answers `HOSTNAME CLIENT PATH`, and POST the request's headers and body, after the
seconds in its `X-Delay`. UDP answers the host name, and a WebSocket upgrade becomes an echo. After SIGTERM it serves
for two more seconds and closes each connection after its answer."""

import os
import signal
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAME = socket.gethostname()
draining = threading.Event()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self) -> None:
        if self.headers.get("Upgrade") == "websocket":
            return self.echo()
        self.answer(f"{NAME} {self.client_address[0]} {self.path}\n".encode())

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(int(self.headers.get("X-Delay", 0)))
        self.answer(str(self.headers).lower().encode() + body)

    def answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        if self.close_connection or draining.is_set():
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def echo(self) -> None:
        self.send_response(101)
        self.send_header("Connection", "Upgrade")
        self.send_header("Upgrade", "websocket")
        self.send_header("Sec-WebSocket-Accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
        self.end_headers()
        self.wfile.flush()
        for line in self.rfile:
            self.wfile.write(line)
            self.wfile.flush()
        self.close_connection = True

    def log_message(self, *_: object) -> None:
        pass


def answer_datagrams() -> None:
    udp = socket.socket(type=socket.SOCK_DGRAM)
    udp.bind(("", 8080))
    while True:
        udp.sendto(NAME.encode(), udp.recvfrom(100)[1])


def drain(*_: object) -> None:
    draining.set()
    threading.Timer(2, os._exit, [0]).start()


signal.signal(signal.SIGTERM, drain)
threading.Thread(target=answer_datagrams, daemon=True).start()
ThreadingHTTPServer.request_queue_size = 128
socket.getfqdn = lambda name="": name
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
