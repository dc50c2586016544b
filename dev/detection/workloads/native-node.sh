# A developer with a registry token installs an npm package. Its install script looks for a prebuilt
# add-on online, and falls back to compiling it with node-gyp.

prepare() {
  useradd -m ann
  echo '//packages.example.org/:_authToken=example-only' >/home/ann/.npmrc
  mkdir addon
  echo '{"name": "addon", "version": "1.0.0", "main": "build/Release/addon.node",
    "scripts": {"install": "node prebuilt.js || node-gyp rebuild"}}' >addon/package.json
  cat >addon/prebuilt.js <<END
const libc = require("child_process").execSync("getconf GNU_LIBC_VERSION").toString().split(" ")[0];
require("http").get("$mirror/addon-" + libc, (response) => process.exit(response.statusCode == 200 ? 0 : 1));
END
  echo '{"targets": [{"target_name": "addon", "sources": ["addon.c"]}]}' >addon/binding.gyp
  printf '#include <node_api.h>\nNAPI_MODULE_INIT() { return exports; }\n' >addon/addon.c
  publish addon
}

work() {
  runuser -l ann -c "mkdir shop && cd shop && npm install --no-audit --no-fund $mirror/addon.tar.gz &&
    node --require addon --eval 0"
}
