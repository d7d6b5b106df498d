"""Stands in for the metadata services of EC2 and Google Compute Engine. It runs only inside a lab machine."""

import json
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

NODE = socket.gethostname()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_holder = Path("/run/cloud/holder").read_text().strip() == NODE
        body = {
            "token": "token",
            "instance-id": f"i-{NODE}",
            "mac": "02:00:00:00:00:01",
            "interface-id": f"eni-{NODE}",
            "name": NODE,
            "zone": "projects/1/zones/zone-b",
            "project-id": "shop",
            "network-interfaces": json.dumps([{"ipAliases": ["10.77.0.100/32"] if is_holder else []}]),
        }[self.path.partition("?")[0].rpartition("/")[2]].encode()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        self.do_GET()


if __name__ == "__main__":
    ThreadingHTTPServer(("169.254.169.254", 80), Handler).serve_forever()
