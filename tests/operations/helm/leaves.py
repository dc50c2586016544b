"""Changes each default value of Falco's charts, and fails unless it has an effect or a note: leaves.py TIERCELCTL VALUES_FILE..."""

import copy
import fnmatch
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml
from chart import install

lines = Path(__file__).with_name("without-meaning.txt").read_text().splitlines()
WITHOUT_MEANING = [word for line in lines if not line.startswith("#") for word in line.split()]
# Otherwise the other values of their sections have no effect in Falco's chart either.
SWITCHES = """falco.file_output.enabled falco.program_output.enabled falco.http_output.enabled falco.http_output.mtls falco.grpc.enabled
    serviceMonitor.create falcosidekick.enabled falcosidekick.webui.enabled falcosidekick.webui.ingress.enabled
    falcosidekick.serviceMonitor.enabled""".split()
ITEM = {"name": "changed", "host": "changed", "secretName": "changed", "url": "changed", "extra_output": "changed", "ports": [{"port": 1}]}


def leaves(value, path=()):
    if isinstance(value, dict) and value:
        for key, child in value.items():
            yield from leaves(child, (*path, key))
    else:
        yield path, value


def with_value(values, path, value):
    section = values = copy.deepcopy(values)
    for key in path[:-1]:
        section = section.setdefault(key, {})
    section[path[-1]] = value
    return values


def changed(name, value):
    if isinstance(value, bool):
        return not value
    if isinstance(value, (int, float)):
        return value + 1
    if name.endswith((".refs", ".sockets", "rules_file", "rules_files", ".args", "load_plugins")):
        return [*(value or []), "/changed/a-rules"]
    if isinstance(value, list) or name == "services":
        return [ITEM]
    return {"changed": "changed"} if isinstance(value, dict) else f"{value or ''}changed"


def effect(objects):
    """The copy of the values for the pods is no effect, and neither is its checksum."""
    return re.sub("[0-9a-f]{64}", "", str({key: value for key, value in objects.items() if not key.endswith("-falco")}))


failures = []
for file in sys.argv[2:]:
    defaults = yaml.safe_load(Path(file).read_text())
    if "webui" in defaults:
        # The import of falcosidekick has a test of its own for the outputs.
        defaults = {"falcosidekick": {**defaults, "enabled": True, "config": {}}}
    names = {".".join(path): (path, value) for path, value in leaves(defaults)}
    notes = install(defaults)["aggregator"]["notes"]
    failures += [f"{file}: a default has the note: {note}" for note in notes]

    def is_silent(name):
        path, value = names[name]
        base = defaults
        for switch in SWITCHES:
            if name.startswith(switch.rsplit(".", 1)[0] + ".") and name != switch and switch in names:
                base = with_value(base, switch.split("."), True)
        if name.startswith("falco.http_output."):
            base = with_value(base, ["falco", "http_output", "url"], "http://logs")
        if name.endswith(".nodePort"):
            base = with_value(base, [*path[:-1], "type"], "NodePort")
        before = cache.get(str(base)) or cache.setdefault(str(base), effect(install(base)))
        return effect(install(with_value(base, path, changed(name, value)))) == before

    cache = {}
    tested = [name for name in names if not any(fnmatch.fnmatchcase(name, pattern) for pattern in WITHOUT_MEANING)]
    with ThreadPoolExecutor(2) as pool:
        silent = [name for name, result in zip(tested, pool.map(is_silent, tested)) if result]
    print(f"{file}: {len(names)} values, {len(names) - len(tested)} without meaning, {len(silent)} lost in silence")
    failures += [f"{file}: {name}" for name in silent]
print(*failures, sep="\n")
sys.exit(bool(failures))
