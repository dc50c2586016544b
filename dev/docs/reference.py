"""Generates the configuration, CLI, metrics, Helm, rules and API pages in docs/reference, and the
agent's part of the Helm chart's schema.

    reference.py [--check]

The Tiercel binaries must be on PATH. With --check, fails on outdated pages instead of writing them.
A missing description is always an error.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
BINARIES = ["tiercel-agent", "tiercel-aggregator", "tiercelctl", "tiercel-certs"]
CHART_SCHEMA = "deploy/helm/tiercel/values.schema.json"
errors = []


def description_cell(name, text):
    """Formats a description as a table cell. Records an error if it is missing."""
    if not (text or "").strip():
        errors.append(f"{name} has no description")
    return cell(text or "")


def cell(text):
    """Escapes pipes, and `<` outside code spans, for use in a Markdown table cell."""
    parts = " ".join(text.split()).replace("|", "\\|").split("`")
    return "`".join(
        part if index % 2 else part.replace("<", "&lt;") for index, part in enumerate(parts)
    )


def table(header, rows):
    lines = ["| " + " | ".join(row) + " |" for row in [header, *rows]]
    return "\n".join([lines[0], "|" + "---|" * len(header), *lines[1:]])


class Schema:
    """The JSON schema of a configuration file."""

    def __init__(self, daemon):
        self.root = json.loads((ROOT / f"deploy/config/{daemon}.schema.json").read_text())

    def resolve(self, schema):
        """Follows `$ref`s and drops the `null` alternative from optional keys."""
        if not isinstance(schema, dict):
            return {}
        siblings = {key: value for key, value in schema.items() if key not in ("$ref", "anyOf")}
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            return {**self.resolve(self.root["$defs"][name]), "name": name, **siblings}
        alternatives = [
            variant for variant in schema.get("anyOf", []) if variant.get("type") != "null"
        ]
        return {**self.resolve(alternatives[0]), **siblings} if len(alternatives) == 1 else schema

    def type_name(self, schema):
        choices = schema.get("enum") or [
            variant["const"] for variant in schema.get("oneOf", []) if "const" in variant
        ]
        if choices:
            return ", ".join(f"`{choice}`" for choice in choices if choice is not None)
        kinds = schema.get("type", [])
        kinds = [kinds] if isinstance(kinds, str) else kinds
        names = {"array": "list", "object": "section" if "properties" in schema else "map"}
        return " or ".join(names.get(kind, kind) for kind in kinds if kind != "null") or "any"

    def rows(self, path, schema, ancestors=()):
        schema = self.resolve(schema)
        yield [
            f"`{path}`",
            self.type_name(schema),
            description_cell(path, schema.get("description")),
        ]

        # Descend into list items, except for receivers, which have their own page.
        if "items" in schema and path != "receivers":
            path, schema = f"{path}[]", self.resolve(schema["items"])
        # Stop at recursive types, such as routes.
        if schema.get("name") and schema["name"] in ancestors:
            return
        for key, child in schema.get("properties", {}).items():
            yield from self.rows(f"{path}.{key}", child, (*ancestors, schema.get("name")))


def configuration(daemon):
    schema = Schema(daemon)
    example_key = "MEMBER__NAME" if daemon == "aggregator" else "NODE__NAME"
    yield f"# {daemon.capitalize()} configuration"
    yield (
        f"The default file is `/etc/tiercel/{daemon}.yaml`. "
        "You can also set any key with an environment variable, such as "
        f"`TIERCEL_{daemon.upper()}__{example_key}`. "
        "See also [Change the configuration](../tasks/configuration.md)."
    )
    if daemon == "aggregator":
        yield (
            "Settings that apply to the whole cluster are in the "
            "[shared configuration](shared-yaml.md)."
        )
    yield from key_tables(schema)


def shared_configuration():
    yield "# Shared configuration"
    yield (
        "These settings apply to every member without a restart. To change them, see "
        "[Change the configuration](../tasks/configuration.md#shared-configuration)."
    )
    yield "For each receiver type's options, see [Receivers](receivers.md)."
    yield from key_tables(Schema("shared"))


def key_tables(schema):
    for key, section in schema.root["properties"].items():
        yield f"## {key}"
        yield table(["Key", "Type", "Description"], schema.rows(key, section))


def walk_commands(command):
    """Yields the name, description, usage and option rows of a command and all its subcommands."""
    text = subprocess.check_output([*command, "-h"], text=True, env={"PATH": os.environ["PATH"]})
    about, _, rest = text.partition("Usage: ")
    usage, *sections = rest.split("\n\n")
    name = " ".join(command)

    rows, subcommands = [], []
    for section in sections:
        title, _, body = section.partition(":\n")
        # Entries are indented by up to six spaces. Continuation lines are indented further.
        entries = [entry.strip() for entry in re.split(r"\n(?= {2,6}\S)", body)]
        if title == "Commands":
            subcommands = [entry.split()[0] for entry in entries if not entry.startswith("help")]
        elif title != "Examples" and re.fullmatch(r"[A-Z][\w ]*", title):
            for entry in entries:
                option, *help_text = re.split(r"\s{2,}", entry, maxsplit=1)
                help_text = "".join(help_text)
                # Check that the option has a description besides clap's annotations.
                description_cell(
                    f"{name} {option}",
                    re.sub(r"\[(default|env|possible values):[^]]*\]", "", help_text),
                )
                rows.append([f"`{cell(option).replace('&lt;', '<')}`", cell(help_text)])

    yield name, description_cell(name, about), usage, rows
    for subcommand in subcommands:
        yield from walk_commands([*command, subcommand])


def commands():
    yield "# Commands"
    yield (
        "This information is also available with `--help`. Global options are listed once, "
        "under each binary."
    )
    for binary in BINARIES:
        global_options = None
        for name, about, usage, rows in walk_commands([binary]):
            yield f"{'##' if name == binary else '###'} {name}"
            yield about
            yield "```text\n" + re.sub(r"\n +", "\n", usage.strip()) + "\n```"
            rows = [
                row for row in rows if "--help" not in row[0] and row not in (global_options or [])
            ]
            global_options = rows if global_options is None else global_options
            if rows:
                yield table(["Argument", "Description"], rows)


STRING_LITERAL = r'"((?:[^"\\]|\\.|\\\n)*)"'
METRIC = (
    r'"((?:tiercel_a(?:gent|ggregator)|falcosecurity|falco|alertmanager|process)'
    r'_[a-z0-9_]*[a-z0-9])"'
)
# Matches the code between a metric's name and its description.
# A list of names can share a description, as in `["a", "b"].map(|name| counter(name, "Text."))`.
BEFORE_DESCRIPTION = (
    r',\s*(?:(?:"\w+",\s*)*\]\s*\.map\(\|name\|[\s{]*\w+\(\s*name,\s*|description: )?'
)


def find_metrics(directory):
    """Extracts metrics from the source.

    A metric's help text is either next to its name or in the nearest `description` variable.
    """
    descriptions = {}
    for file in sorted((ROOT / directory).rglob("*.rs")):
        source = re.split(r"#\[cfg\(test\)\]\nmod tests \{", file.read_text())[0]
        if "test" in str(file.relative_to(ROOT)) or not re.search(
            r"\b(counter|gauge|histogram)(_with|!)?\(", source
        ):
            continue
        variables = list(re.finditer(r"let description =\s*" + STRING_LITERAL, source))
        for name in re.finditer(METRIC, source):
            if preceding := re.search(
                r"!\(\s*description: " + STRING_LITERAL + r",\s*$", source[: name.start()]
            ):
                description = preceding[1]
            elif following := re.match(BEFORE_DESCRIPTION + STRING_LITERAL, source[name.end() :]):
                description = following[1]
            elif variables:
                description = min(
                    variables, key=lambda variable: abs(variable.start() - name.start())
                )[1]
            else:
                description = ""
            descriptions[name[1]] = descriptions.get(name[1]) or re.sub(r"\\\n\s*", "", description)
    return [
        [f"`{name}`", description_cell(name, text)] for name, text in sorted(descriptions.items())
    ]


def metrics():
    yield "# Metrics"
    yield (
        "Names that end with `_total` are counters. "
        "See [Monitor Tiercel](../tasks/monitoring.md#metrics) for the most important metrics and "
        "how to act on them."
    )
    for title, port, directory in [
        ("Agent", 8765, "node-agent"),
        ("Aggregator", 2804, "aggregator"),
    ]:
        yield f"## {title}"
        yield f"These metrics are served at `/metrics` on port {port}."
        yield table(["Metric", "Description"], find_metrics(directory))


def helm_values():
    text = (ROOT / "deploy/helm/tiercel/values.yaml").read_text()
    defaults = yaml.safe_load(text)
    rows, comment, section = [], [], None
    for line in text.splitlines():
        key = re.match(r"( {2})?(\w+):(.*)", line)
        if re.match(r"( {2})?#", line):
            comment.append(line.strip("# "))
            continue
        if key:
            is_nested, name, rest = key.groups()
            section = section if is_nested else name
            path = f"{section}.{name}" if is_nested else name
            default = defaults[section][name] if is_nested else defaults[name]
            default_cell = f"`{json.dumps(default)}`" if is_nested or rest else ""
            rows.append([f"`{path}`", default_cell, description_cell(path, " ".join(comment))])
        comment = []

    yield "# Helm chart values"
    yield "The chart also accepts [Falco's chart values](falco.md#falco-chart-values)."
    yield table(["Value", "Default", "Description"], rows)


def rules():
    yield "# Built-in rules"
    yield (
        "See the [coverage report](coverage.md) for detection rates and the rules for each "
        "ATT&CK technique."
    )
    for file in sorted((ROOT / "detection/rules").glob("[0-9]*.yaml")):
        for item in yaml.safe_load(file.read_text()):
            if name := item.get("rule") or item.get("correlation"):
                state = "" if item.get("enabled", True) else " It is disabled by default."
                yield f"## {name}"
                yield f"Priority: {item['priority'].capitalize()}.{state}"
                yield description_cell(name, item.get("desc"))


def rest_api():
    document = json.loads((ROOT / "aggregator/web/openapi.json").read_text())
    by_tag = {}
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            request = f"{method.upper()} {path}"
            summary = description_cell(request, operation.get("summary"))
            row = [
                f"`{request}`",
                summary,
                operation["x-stability"].capitalize(),
                cell(operation.get("description", "")),
            ]
            by_tag.setdefault(operation["tags"][0], []).append(row)

    yield "# REST API"
    yield (
        "Every member serves the API on port 2802. "
        "`/api/v1/openapi.json` describes all parameters and bodies. "
        "For authentication, see [Manage users and access](../tasks/users.md)."
    )
    yield (
        "Build integrations on the [stable](stability.md) endpoints. "
        "Internal endpoints can change in any release."
    )
    for tag, rows in by_tag.items():
        yield f"## {tag.capitalize()}"
        yield table(["Endpoint", "Description", "Stability", "Notes"], rows)


def chart_schema():
    """Returns the chart's schema with the agent's in `$defs`, since Helm reads only one file."""

    def constraints(node):
        # Nothing is required, because the chart merges the user's settings into its own.
        is_schema = any(
            isinstance(node.get(key), (str, list))
            for key in ["type", "enum", "anyOf", "oneOf", "$ref"]
        )
        omitted = (
            ["$schema", "title", "description", "default", "examples", "format", "required"]
            if is_schema
            else []
        )
        return {key: value for key, value in node.items() if key not in omitted}

    agent = json.loads(
        (ROOT / "deploy/config/agent.schema.json").read_text(), object_hook=constraints
    )
    definitions = {"AgentConfig": agent, **agent.pop("$defs")}
    lines = [f'    "{name}": {json.dumps(schema)}' for name, schema in definitions.items()]
    handwritten, start, _ = (ROOT / CHART_SCHEMA).read_text().partition('  "$defs": {\n')
    return handwritten + start + ",\n".join(lines) + "\n  }\n}\n"


def update(name, text):
    file = ROOT / name
    if "--check" not in sys.argv:
        file.write_text(text)
    elif not file.exists() or file.read_text() != text:
        errors.append(f"{name} is out of date; run `make reference`")


PAGES = {
    "agent-yaml.md": configuration("agent"),
    "aggregator-yaml.md": configuration("aggregator"),
    "shared-yaml.md": shared_configuration(),
    "commands.md": commands(),
    "metrics.md": metrics(),
    "helm-values.md": helm_values(),
    "rules.md": rules(),
    "rest-api.md": rest_api(),
}

for name, paragraphs in PAGES.items():
    update(
        f"docs/reference/{name}",
        "\n\n".join(["<!-- Generated by `make reference`. -->", *paragraphs]) + "\n",
    )
update(CHART_SCHEMA, chart_schema())
sys.exit("\n".join(errors) or None)
