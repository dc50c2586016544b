"""Checks that changing any value in Falco's charts either has an effect or produces a note.

Values listed in ignored-values.txt are skipped.

Usage: leaves.py TIERCELCTL VALUES_FILE...
"""

import copy
import fnmatch
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml
from chart import render

lines = Path(__file__).with_name("ignored-values.txt").read_text().splitlines()
IGNORED_PATTERNS = [word for line in lines if not line.startswith("#") for word in line.split()]
# These must be enabled for the rest of their section to take effect, even in Falco's chart.
TOGGLES = """
    falco.file_output.enabled falco.program_output.enabled falco.http_output.enabled
    falco.http_output.mtls falco.grpc.enabled serviceMonitor.create falcosidekick.enabled
    falcosidekick.webui.enabled falcosidekick.webui.ingress.enabled
    falcosidekick.serviceMonitor.enabled
""".split()
SAMPLE_ITEM = {
    "name": "changed",
    "host": "changed",
    "secretName": "changed",
    "url": "changed",
    "extra_output": "changed",
    "ports": [{"port": 1}],
}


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


def mutate(name, value):
    if isinstance(value, bool):
        return not value
    if isinstance(value, (int, float)):
        return value + 1
    if name.endswith((".refs", ".sockets", "rules_file", "rules_files", ".args", "load_plugins")):
        return [*(value or []), "/changed/a-rules"]
    if isinstance(value, list) or name == "services":
        return [SAMPLE_ITEM]
    return {"changed": "changed"} if isinstance(value, dict) else f"{value or ''}changed"


def normalize(objects):
    """Serializes the objects for comparison.

    Omits the pods' copy of the values and its checksum, since both change with any value.
    """
    return re.sub(
        "[0-9a-f]{64}",
        "",
        str({key: value for key, value in objects.items() if not key.endswith("-falco")}),
    )


failures = []
for file in sys.argv[2:]:
    defaults = yaml.safe_load(Path(file).read_text())
    if "webui" in defaults:
        # This is falcosidekick's chart. Skip its outputs (`config`), which the falcosidekick import
        # test covers.
        defaults = {"falcosidekick": {**defaults, "enabled": True, "config": {}}}
    leaves_by_name = {".".join(path): (path, value) for path, value in leaves(defaults)}
    notes = render(defaults)["aggregator"]["notes"]
    failures += [f"{file}: unexpected note for a default value: {note}" for note in notes]

    def is_silently_dropped(name):
        path, value = leaves_by_name[name]
        base = defaults
        for toggle in TOGGLES:
            if (
                name.startswith(toggle.rsplit(".", 1)[0] + ".")
                and name != toggle
                and toggle in leaves_by_name
            ):
                base = with_value(base, toggle.split("."), True)
        if name.startswith("falco.http_output."):
            base = with_value(base, ["falco", "http_output", "url"], "http://logs")
        if name.endswith(".nodePort"):
            base = with_value(base, [*path[:-1], "type"], "NodePort")
        before = cache.get(str(base)) or cache.setdefault(str(base), normalize(render(base)))
        return normalize(render(with_value(base, path, mutate(name, value)))) == before

    cache = {}
    names = [
        name
        for name in leaves_by_name
        if not any(fnmatch.fnmatchcase(name, pattern) for pattern in IGNORED_PATTERNS)
    ]
    with ThreadPoolExecutor(2) as pool:
        dropped = [
            name for name, result in zip(names, pool.map(is_silently_dropped, names)) if result
        ]
    print(
        f"{file}: {len(leaves_by_name)} values, {len(leaves_by_name) - len(names)} ignored, "
        f"{len(dropped)} silently dropped"
    )
    failures += [f"{file}: changing {name} has no effect and produces no note" for name in dropped]
print(*failures, sep="\n")
sys.exit(bool(failures))
