# Sends requests to a Python web server that spawns a subprocess for one endpoint.
repeatable=yes

work() {
  cat >app.py <<'END'
import http.server, json, subprocess, sys

class Application(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        uptime = subprocess.run(["uptime"], capture_output=True, text=True).stdout if self.path == "/uptime" else ""
        body = json.dumps({"path": self.path, "uptime": uptime}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *arguments):
        pass

http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Application).serve_forever()
END
  port=8000
  python3 app.py "$port" &
  server=$!
  trap 'kill $server' EXIT
  eventually curl -sf -o /dev/null http://127.0.0.1:$port/
  for _ in $(seq 50); do curl -s -o /dev/null "http://127.0.0.1:$port/"; done
  curl -s "http://127.0.0.1:$port/uptime"
}
