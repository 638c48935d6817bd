"""Answers CONNECT for port 443. Usage: ADDRESS PORT NAMESPACE: it listens here, and connects from that network namespace."""

import contextlib
import ctypes
import os
import socket
import sys
import threading


def copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 18):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def serve(client):
    with client, client.makefile("rb", buffering=0) as head:
        request = head.readline().decode().split()
        while head.readline().strip():
            pass
        if len(request) != 3 or request[0] != "CONNECT" or not request[1].endswith(":443"):
            client.sendall(b"HTTP/1.1 403 Forbidden\r\n\r\n")
            return
        with socket.create_connection((request[1].removesuffix(":443"), 443)) as server:
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            threading.Thread(target=copy, args=(client, server), daemon=True).start()
            copy(server, client)


listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
if ctypes.CDLL(None).setns(os.open(sys.argv[3], os.O_RDONLY), 0) != 0:
    sys.exit("cannot enter the machine's network namespace")
print("ready", flush=True)
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()
