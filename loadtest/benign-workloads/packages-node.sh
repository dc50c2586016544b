# Installs an npm package and runs a script. Later runs use the cache of npm.
need npm node
npm init -y >/dev/null
npm install --prefer-offline --no-audit --no-fund ms || skip "package registry is unreachable"
npm pkg set scripts.test='node -e "console.log(require(\"ms\")(60000))"'
npm test
