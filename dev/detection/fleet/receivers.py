"""Stands in for Slack and PagerDuty: appends each request to a file, as JSON.

receivers.py FILE
"""

import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with open(sys.argv[1], "a") as file:
            file.write(json.dumps({"path": self.path, **message}) + "\n")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"ok": True, "channel": "C1", "ts": str(time.time())}).encode())


HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
