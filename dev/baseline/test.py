"""Changes a copy of the interfaces, and tests that check.py rejects only breaking changes."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import check

ALERT = "proto/proto/tiercel/v1/alert.proto"
RAFT = "proto/proto/tiercel/v1/raft.proto"
API = "aggregator/web/openapi.json"
AGENT = "deploy/config/agent.schema.json"
AGGREGATOR = "deploy/config/aggregator.schema.json"
SHARED = "deploy/config/shared.schema.json"
CHART = "deploy/helm/tiercel/values.schema.json"
COMMANDS = "docs/reference/commands.md"
METRICS = "docs/reference/metrics.md"
FIELDS = "docs/reference/fields.md"
RECEIVERS = "docs/reference/receivers.md"

LIST_ALERTS = "paths./api/v1/alerts.get"
RECEIVER_TYPES = "properties.receivers.items.properties"
STRING = {"type": "string"}
PARAMETER = {"name": "tenant", "in": "query", "schema": STRING}


def replace(old, new):
    return lambda text: text.replace(old, new)


def edit_json(path, edit):
    def apply(text):
        node = document = json.loads(text)
        for key in path.split("."):
            node = node[key]
        edit(node)
        return json.dumps(document)

    return apply


def remove(path, key):
    return edit_json(path, lambda node: node.pop(key))


def put(path, **values):
    return edit_json(path, lambda node: node.update(values))


def append(path, value):
    return edit_json(path, lambda node: node.append(value))


# The file, the change, and part of the expected error.
BREAKING = [
    (
        ALERT,
        replace("string exe_path = 3;", "string exe_path = 99;"),
        "without reserving the number",
    ),
    (ALERT, replace("sint64 signed", "int64 signed"), "changed type"),
    (
        ALERT,
        replace("source = 4;\n  string hostname = 5;", "source = 5;\n  string hostname = 4;"),
        "changed name",
    ),
    (RAFT, replace("rpc Vote(", "rpc RequestVote("), 'RPC "Vote"'),
    (API, remove("paths", "/api/v1/alerts/{id}"), "GET /api/v1/alerts/{id}: removed"),
    (API, put(LIST_ALERTS, **{"x-stability": "internal"}), "GET /api/v1/alerts: removed"),
    (API, put(LIST_ALERTS, description="Requires the admin role."), "now requires role admin"),
    (
        API,
        append(f"{LIST_ALERTS}.parameters", {**PARAMETER, "required": True}),
        "now requires query.tenant",
    ),
    (
        API,
        remove("components.schemas.Origin.properties", "kind"),
        "incidents[].origin.kind: removed",
    ),
    (API, put("components.schemas.Origin", required=[]), "origin: lost `always has .kind`"),
    (
        API,
        put("components.schemas.Alert.properties.rule", type=["string", "null"]),
        "rule: now may be null",
    ),
    (API, append("components.schemas.SeenIncident.required", "revision"), "now requires .revision"),
    (API, replace('"false_positive"', '"false-positive"'), 'lost `value "false_positive"`'),
    (AGENT, replace('"per_hour"', '"hourly"'), "response.budget.per_hour: removed"),
    (AGENT, put("$defs.RawBudget.properties.active", maximum=3), "now requires maximum 3"),
    (AGENT, put("$defs.RawBudget.properties", active=STRING), "lost `accepts integer`"),
    (AGGREGATOR, replace('"raft"', '"peer"'), "cluster.members[].raft: removed"),
    (AGGREGATOR, append("required", "listen"), "now requires .listen"),
    (SHARED, remove("properties", "backup"), "$.backup: removed"),
    (
        SHARED,
        replace('"token_url"', '"token_endpoint"'),
        "receivers[].smtp.oauth2.token_url: removed",
    ),
    (SHARED, replace('"at_most_once"', '"once"'), 'lost `value "at_most_once"`'),
    (CHART, remove("properties.images.properties", "registry"), "images.registry: removed"),
    (CHART, put("properties.images.properties.tag", enum=["latest"]), "lost `accepts string`"),
    (CHART, put("properties.global", additionalProperties=False), "now requires known keys"),
    (RECEIVERS, replace("## redis\n", "## redis\n**Experimental:**"), "receivers[].redis: removed"),
    (
        COMMANDS,
        replace("--token-file", "--token-path"),
        "tiercel-agent join: lost `accepts --token-file`",
    ),
    (
        COMMANDS,
        replace("agent run [OPTIONS]", "agent run --config <FILE>"),
        "now requires --config",
    ),
    (
        METRICS,
        replace("raft_has_leader", "has_leader"),
        "tiercel_aggregator_raft_has_leader: removed",
    ),
    (FIELDS, replace("`proc.tree`", "`proc.tree_id`"), "field proc.tree: removed"),
]

COMPATIBLE = [
    (ALERT, replace("string exe_path = 3;", "string exe_path = 3; string team = 99;")),
    (RAFT, replace("rpc Vote(", "rpc Planted(RaftRequest) returns (RaftResponse); rpc Vote(")),
    (API, remove("paths", "/api/v1/queue")),
    (API, append(f"{LIST_ALERTS}.parameters", {**PARAMETER, "required": False})),
    (API, put("components.schemas.Origin.properties", team=STRING)),
    (API, append("components.schemas.OriginKind.enum", "planted")),
    (AGENT, put("$defs.RawBudget.properties.active", type=["integer", "string", "null"])),
    (AGENT, remove("$defs.RawResponse.properties", "policies")),
    (AGGREGATOR, put("properties", planted={"properties": {"url": STRING}, "required": ["url"]})),
    (SHARED, put(f"{RECEIVER_TYPES}.zincsearch", properties={})),
    (CHART, append("properties.images.properties.architectures.items.enum", "riscv64")),
    (COMMANDS, replace("`--token-file", "`-t, --token-file")),
]


def errors_after(file, change):
    path = Path(file)
    original = path.read_text()
    assert change(original) != original, f"a change to {file} no longer applies"

    path.write_text(change(original))
    errors = "\n".join(
        check.protocol_errors() if path.suffix == ".proto" else check.interface_errors()
    )
    path.write_text(original)
    return errors


with tempfile.TemporaryDirectory() as copy:
    for directory in ["deploy", "dev/baseline", "docs/reference", "proto/proto"]:
        shutil.copytree(directory, Path(copy, directory))
    Path(copy, API).parent.mkdir(parents=True)
    shutil.copy(API, Path(copy, API))
    os.chdir(copy)
    check.update()

    for file, change, expected in BREAKING:
        errors = errors_after(file, change)
        assert expected in errors, f"{file}: expected {expected!r}, got {errors!r}"
    for file, change in COMPATIBLE:
        errors = errors_after(file, change)
        assert not errors, f"{file}: {errors}"

    # Both kinds of error reach the command's output and exit status.
    Path(RAFT).unlink()
    Path(METRICS).write_text("")
    result = subprocess.run([sys.executable, check.__file__], capture_output=True, text=True)
    assert result.returncode == 1 and '"Raft"' in result.stderr and ": removed" in result.stderr, (
        result
    )

print(
    "baseline: "
    f"rejected {len(BREAKING)} breaking changes and accepted {len(COMPATIBLE)} compatible ones"
)
