"""Fails if an interface is incompatible with the last release. See docs/reference/stability.md.

    check.py [--update]

Run it from the repository root. With --update, records the current interfaces as the baseline.

buf compares the protocols with protocols.binpb. Everything else is flattened into interfaces.txt,
which lists the facts about each key, field, option and metric. A fact that starts with "requires"
or "may be" is an obligation for the user, so existing entries can't gain one. Any other fact is a
guarantee, so they can't lose one.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

INTERFACES = Path("dev/baseline/interfaces.txt")
PROTOCOLS = "dev/baseline/protocols.binpb"
BUF_INPUT = ["proto/proto", "--config", "dev/baseline/buf.yaml"]
OBLIGATIONS = ("requires", "may be")
IGNORED_KEYWORDS = {
    "$schema",
    "$defs",
    "definitions",
    "title",
    "description",
    "default",
    "examples",
    "format",
}


def read_json(path):
    return json.loads(Path(path).read_text())


def reference_page(name):
    return Path(f"docs/reference/{name}.md").read_text()


def sections(page):
    return dict(re.findall(r"^#+ (.*)\n((?:(?!#).*\n)*)", page, re.M))


def first_column(text):
    return re.findall(r"^\| `([^`]+)`", text, re.M)


def schema_facts(document, schema, name, is_input=True, ancestors=()):
    """Yields (name, fact) pairs for a JSON schema and everything nested in it."""

    def descend(child, suffix="", ancestors=ancestors):
        return schema_facts(document, child, name + suffix, is_input, ancestors)

    allows, constrains = ("accepts", "requires") if is_input else ("may be", "always has")
    schema = {} if schema is True else schema
    if schema.get("description", "").startswith("Experimental."):
        return
    if schema.keys() <= IGNORED_KEYWORDS:
        yield name, f"{allows} anything"

    for keyword, value in schema.items():
        match keyword:
            case "$ref" if value in ancestors:
                yield name, f"{allows} recursive object"
            case "$ref":
                target = document
                for key in value.split("/")[1:]:
                    target = target[key]
                yield from descend(target, ancestors=(*ancestors, value))
            case "anyOf" | "oneOf":
                for variant in value:
                    yield from descend(variant)
            case "properties":
                for key, child in value.items():
                    yield from descend(child, f".{key}")
            case "items":
                yield from descend(value, "[]")
            case "additionalProperties" if value is False:
                yield name, f"{constrains} known keys"
            case "additionalProperties":
                yield from descend(value, ".*")
            case "type" if is_input and schema.keys() & {"enum", "const"}:
                pass  # Only the listed values are accepted, not the whole type.
            case "type":
                for kind in value if isinstance(value, list) else [value]:
                    yield name, f"{allows} {kind}"
            case "enum" | "const":
                for choice in value if keyword == "enum" else [value]:
                    yield name, f"value {json.dumps(choice)}"
            case "required":
                for key in value:
                    yield name, f"{constrains} .{key}"
            case _ if keyword not in IGNORED_KEYWORDS:
                yield name, f"{constrains} {keyword} {json.dumps(value)}"


def rest_api():
    document = read_json("aggregator/web/openapi.json")
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            if operation["x-stability"] == "stable":
                yield from operation_facts(document, operation, f"{method.upper()} {path}")


def operation_facts(document, operation, name):
    yield name, f"operation {operation['operationId']}"
    for role in re.findall(r"Requires the (\w+) role", operation["description"]):
        yield name, f"requires role {role}"

    for parameter in operation["parameters"]:
        label = f"{parameter['in']}.{parameter['name']}"
        yield from schema_facts(document, parameter["schema"], f"{name} {label}")
        if parameter["required"]:
            yield name, f"requires {label}"

    for label, message in {
        "request": operation.get("requestBody", {}),
        **operation["responses"],
    }.items():
        for media_type, content in message.get("content", {}).items():
            yield from schema_facts(
                document, content["schema"], f"{name} {label} {media_type} $", label == "request"
            )


def configuration():
    schemas = {
        file: read_json(f"deploy/config/{file}.schema.json")
        for file in ["agent", "aggregator", "shared"]
    }
    for receiver, text in sections(reference_page("receivers")).items():
        if "**Experimental:**" in text:
            del schemas["shared"]["properties"]["receivers"]["items"]["properties"][receiver]

    schemas["values"] = read_json("deploy/helm/tiercel/values.schema.json")
    schemas["values"]["$defs"]["AgentConfig"] = {"type": "object"}  # A copy of the agent's schema.

    for file, schema in schemas.items():
        yield from schema_facts(schema, schema, f"{file}.yaml $")


def commands():
    for command, text in sections(reference_page("commands")).items():
        if re.fullmatch(r"tiercel-(agent|aggregator)( (run|check|init|join))?", command):
            for option in re.findall(r"(?<!\S)--?[\w-]+", " ".join(first_column(text))):
                yield command, f"accepts {option}"
            usage = re.search(r"```text\n(.*)", text)[1]
            for argument in re.findall(r"(?:--\S+ )?<\S+>", usage):
                yield command, f"requires {argument}"


def metrics():
    alerting_rules = Path("deploy/helm/tiercel/prometheus-rules.yaml").read_text()
    for metric in first_column(reference_page("metrics")):
        if re.search(rf"\b{metric}(_bucket)?\b", alerting_rules):
            yield f"metric {metric}", "exists"


def rule_fields():
    for field, kind in re.findall(r"^\| `([\w.]+)[^|]*\| (\w+)", reference_page("fields"), re.M):
        yield f"field {field}", f"type {kind}"


def current_interfaces():
    interfaces = defaultdict(set)
    for source in [rest_api, configuration, commands, metrics, rule_fields]:
        for name, fact in source():
            interfaces[name].add(fact)
    return interfaces


def interface_errors():
    current = current_interfaces()
    for line in INTERFACES.read_text().splitlines():
        name, facts = line.split(": ", 1)
        if name not in current:
            yield f"{name}: removed"
            continue

        old, new = set(facts.split("; ")), current[name]
        yield from (
            f"{name}: lost `{fact}`"
            for fact in sorted(old - new)
            if not fact.startswith(OBLIGATIONS)
        )
        yield from (
            f"{name}: now {fact}" for fact in sorted(new - old) if fact.startswith(OBLIGATIONS)
        )


def protocol_errors():
    result = subprocess.run(
        ["buf", "breaking", *BUF_INPUT, "--against", PROTOCOLS], capture_output=True, text=True
    )
    if result.returncode:
        yield (result.stdout + result.stderr).strip()


def update():
    subprocess.run(
        ["buf", "build", *BUF_INPUT, "--exclude-source-info", "--output", PROTOCOLS], check=True
    )
    lines = [
        f"{name}: {'; '.join(sorted(facts))}\n"
        for name, facts in sorted(current_interfaces().items())
    ]
    INTERFACES.write_text("".join(lines))


if __name__ == "__main__":
    if sys.argv[1:] == ["--update"]:
        update()
    elif errors := [*protocol_errors(), *interface_errors()]:
        sys.exit(
            "\n".join(
                [
                    *errors,
                    "incompatible with the last release; see CONTRIBUTING.md#stable-interfaces",
                ]
            )
        )
