"""A proxy on loopback for one server: proxy.py PORT HOST:PORT [CERTIFICATE]. Prints a line for each tunnel.

It speaks SOCKS5 and HTTP, or HTTPS if it has a file with a certificate and its key.
While the file `limit` exists, a tunnel is cut once the client has sent that many bytes.
"""

import asyncio
import contextlib
import pathlib
import socket
import ssl
import sys


async def copy(source, target, limit):
    with contextlib.suppress(OSError):
        while limit > 0 and (data := await source.read(65536)):
            target.write(data)
            await target.drain()
            limit -= len(data)
            # As on a real link, little is in buffers when the tunnel is cut.
            await asyncio.sleep(len(data) / 8e6)
    target.close()


async def greet(reader, writer):
    """Returns the protocol, the server that the client asks for, and the answer that grants it."""
    if await reader.readexactly(1) != b"\5":
        request = await reader.readuntil(b"\r\n\r\n")
        return "http", request.decode().split(" ")[1], b"HTTP/1.1 200 OK\r\n\r\n"
    await reader.readexactly(2)
    writer.write(b"\5\0")
    request = await reader.read(4096)
    host = socket.inet_ntoa(request[4:8]) if request[3] == 1 else request[5:-2].decode()
    return "socks", f"{host}:{int.from_bytes(request[-2:], 'big')}", b"\5\0\0\1" + bytes(6)


async def serve(reader, writer):
    protocol, wanted, granted = await greet(reader, writer)
    if wanted != sys.argv[2]:
        writer.close()
        return
    print(protocol, "tunnel", flush=True)
    from_server, to_server = await asyncio.open_connection(*wanted.split(":"))
    writer.write(granted)
    file = pathlib.Path("limit")
    limit = int(file.read_text()) if file.exists() else float("inf")
    await asyncio.gather(copy(from_server, writer, float("inf")), copy(reader, to_server, limit))


async def main():
    context = None
    if sys.argv[3:]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(sys.argv[3])
    server = await asyncio.start_server(serve, "127.0.0.1", int(sys.argv[1]), ssl=context)
    print("listening", flush=True)
    await server.serve_forever()


asyncio.run(main())
