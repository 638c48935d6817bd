"""An institute's services: institute.py webhook ADDRESS CERTIFICATE, or institute.py mirror ADDRESS REGISTRY.

The webhook, on port 8443, assigns user and group ids as OpenShift does, and injects two sidecars: a mesh's, which a label
turns off, and one that nothing does. The mirror forwards port 5001 to the registry.
"""

import asyncio
import base64
import contextlib
import http.server
import json
import ssl
import sys

ASSIGNED = 4711


def sidecar(name):
    size = {"cpu": "150m", "memory": "100Mi"}
    return {
        "name": name,
        "image": "user:1",
        "command": ["sh", "-c", "trap 'exit 143' TERM; sleep 9999 & wait"],
        "resources": {"requests": size, "limits": size},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }


def review(pod):
    context = pod["spec"].get("securityContext", {})
    for field in ("runAsUser", "fsGroup"):
        if context.get(field, ASSIGNED) != ASSIGNED:
            return {"allowed": False, "status": {"code": 403, "message": f"{field} must be {ASSIGNED}"}}
    context |= {"runAsUser": ASSIGNED, "fsGroup": ASSIGNED}
    patch = [{"op": "add", "path": "/spec/securityContext", "value": context}]
    has_mesh = pod["metadata"].get("labels", {}).get("sidecar.istio.io/inject") != "false"
    for name in ["audit"] + ["istio-proxy"] * has_mesh:
        patch.append({"op": "add", "path": "/spec/containers/-", "value": sidecar(name)})
    return {"allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(patch).encode()).decode()}


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = asked.pop("request")
        body = json.dumps({**asked, "response": {"uid": request["uid"], **review(request["object"])}}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def webhook(address, certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    server = http.server.ThreadingHTTPServer((address, 8443), Webhook)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    print("listening", flush=True)
    server.serve_forever()


async def mirror(address, registry):
    async def copy(source, target):
        with contextlib.suppress(OSError):
            while data := await source.read(65536):
                target.write(data)
                await target.drain()
        target.close()

    async def serve(reader, writer):
        from_registry, to_registry = await asyncio.open_connection(*registry.split(":"))
        await asyncio.gather(copy(from_registry, writer), copy(reader, to_registry))

    await (await asyncio.start_server(serve, address, 5001)).serve_forever()


if sys.argv[1] == "webhook":
    webhook(*sys.argv[2:])
else:
    asyncio.run(mirror(*sys.argv[2:]))
