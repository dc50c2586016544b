# HTTP applications that shell out, and the node exporter. They are restarted every day.

prepare() {
  useradd --system --create-home --base-dir /srv shop
  cat >/srv/shop/status.js <<'END'
const { execSync } = require("child_process");
require("http").createServer((request, response) => {
  const commands = ["uname -a", "whoami", "df -kP /", "ip route"];
  response.end(commands.map((command) => execSync(command)).join(""));
}).listen(8090);
END
  add_service status shop 'node /srv/shop/status.js'

  cat >/srv/shop/invoices.py <<'END'
import http.server, subprocess, tempfile

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with tempfile.TemporaryDirectory() as directory:
            archive = f"{directory}/invoices.zip"
            command = f"cd /srv/shop && zip -qr {archive} invoices && file -b {archive}"
            body = subprocess.check_output(command, shell=True)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)

http.server.HTTPServer(("", 8091), Handler).serve_forever()
END
  echo 'total: 12' | install -D /dev/stdin /srv/shop/invoices/1.txt
  add_service invoices shop 'python3 /srv/shop/invoices.py'
}

work() {
  systemctl restart status invoices prometheus-node-exporter
  eventually responds localhost:8090/health shop
  eventually responds localhost:8091/invoices.zip 'Zip archive'
  eventually responds localhost:9100/metrics node_load1
}
