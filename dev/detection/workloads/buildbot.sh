# A Buildbot worker connects to its master, and runs the build steps that it receives.

prepare() {
  add_repository buildbot
  cd /var/lib/buildbot
  runuser -u buildbot -- buildbot create-master masters/ci
  runuser -u buildbot -- buildbot-worker create-worker workers/ci server worker example-only
  cat >masters/ci/master.cfg <<'END'
import sys, types
from buildbot.plugins import schedulers, steps, util, worker

# Buildbot imports this module to store logs, but Debian's package omits it.
sys.modules["buildbot.test.fake.reactor"] = types.SimpleNamespace(NonThreadPool=type(None))

build = util.BuildFactory([
    steps.Git(repourl="git@server:/home/git/shop.git", branch="main"),
    steps.Compile(command="./build.sh"),
    steps.ShellCommand(command="tar -czf shop.tar.gz shop && sha256sum shop.tar.gz"),
    steps.FileUpload(workersrc="shop.tar.gz", masterdest="shop.tar.gz"),
])
BuildmasterConfig = {
    "workers": [worker.Worker("worker", "example-only")],
    "protocols": {"pb": {"port": 9989}},
    "builders": [util.BuilderConfig(name="shop", workernames=["worker"], factory=build)],
    "schedulers": [schedulers.Periodic(name="hourly", builderNames=["shop"], periodicBuildTimer=3600)],
    "buildbotNetUsageData": None,
}
END
}

work() {
  systemctl start buildbot@ci
  eventually nc -z server 9989
  systemctl start buildbot-worker@ci
  eventually test -s /var/lib/buildbot/masters/ci/shop.tar.gz
}
