"""An HTTP proxy on loopback for one server: proxy.py PORT HOST:PORT. Prints a line for each tunnel.

While the file `limit` exists, a tunnel is cut once the client has sent that many bytes.
"""

import pathlib
import socket
import sys
import threading
import time


def copy(source, target, limit):
    try:
        while limit > 0 and (data := source.recv(65536)):
            target.sendall(data)
            limit -= len(data)
            # As on a real link, little is in buffers when the tunnel is cut.
            time.sleep(len(data) / 8e6)
    except OSError:
        pass
    for end in (source, target):
        try:
            end.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass


def serve(client):
    request = b""
    while not request.endswith(b"\r\n\r\n") and (data := client.recv(4096)):
        request += data
    if not request.startswith(f"CONNECT {sys.argv[2]} ".encode()):
        client.close()
        return
    print("tunnel", flush=True)
    host, port = sys.argv[2].split(":")
    server = socket.create_connection((host, int(port)))
    client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    limit = pathlib.Path("limit")
    threading.Thread(target=copy, args=(server, client, float("inf"))).start()
    copy(client, server, int(limit.read_text()) if limit.exists() else float("inf"))


listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
print("listening", flush=True)
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],)).start()
