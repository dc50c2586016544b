"""Fakes the lab's external services: the notification receivers and the attacker's server.

    server.py RECEIVED_FILE PROGRAM

A POST to /NAME is appended to RECEIVED_FILE as {"receiver": NAME, "body": ...} and gets a
PagerDuty-style response. Every GET returns PROGRAM, which stands in for malware.

The server listens on all addresses, so it must run in the lab's network namespace.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

RECEIVED_FILE = Path(sys.argv[1])
PROGRAM = Path(sys.argv[2])


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(200, PROGRAM.read_bytes())

    def do_POST(self):
        text = self.rfile.read(int(self.headers["Content-Length"])).decode(errors="replace")
        try:
            body = json.loads(text)
        except ValueError:
            body = text

        line = json.dumps({"receiver": self.path.strip("/"), "body": body}) + "\n"
        with RECEIVED_FILE.open("ab", buffering=0) as received:
            received.write(line.encode())
        self.respond(202, b'{"status": "success"}')

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 80), Handler).serve_forever()
