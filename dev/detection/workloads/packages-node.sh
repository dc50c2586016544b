# Installs an npm package and runs a script.
repeatable=yes

work() {
  npm init -y >/dev/null
  npm install --no-audit --no-fund "$mirror/ms.tgz"
  npm pkg set scripts.test='node -e "console.log(require(\"ms\")(60000))"'
  npm test
}
