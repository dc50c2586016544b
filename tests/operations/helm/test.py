"""Renders the Helm chart with a variety of values and validates all manifests and configurations.

Usage: test.py TIERCELCTL install|effects|reuse-values
"""

import base64
import functools
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import jsonschema
import kubernetes_validate
import yaml
from chart import CHART, helm, import_falco_values, preview, render, root

KUBERNETES_VERSIONS = ["1.30", "1.31", "1.32", "1.33", "1.34"]
# The Kubernetes schemas don't cover these APIs.
OPTIONAL_APIS = [
    "monitoring.coreos.com/v1",
    "gateway.networking.k8s.io/v1",
    "security.openshift.io/v1",
]
CLUSTER_SCOPED_KINDS = [
    "ClusterRole",
    "ClusterRoleBinding",
    "PriorityClass",
    "SecurityContextConstraints",
]
FALCO_KEYS = {"falco", "falcosidekick", "driver", "responseActions", "nameOverride"}

# Without a cache, the library reparses every Kubernetes schema for each manifest.
kubernetes_validate.utils.schema_contents = functools.cache(
    kubernetes_validate.utils.schema_contents
)


def load_validator(daemon):
    """Returns a validator for the daemon's configuration schema."""
    schema = json.loads((root / f"deploy/config/{daemon}.schema.json").read_text())
    if daemon == "aggregator":
        shared = json.loads((root / "deploy/config/shared.schema.json").read_text())
        for key in ["properties", "$defs"]:
            schema[key] |= shared[key]
    validator = jsonschema.validators.validator_for(schema)
    validator.check_schema(schema)
    return validator(schema)


validators = {daemon: load_validator(daemon) for daemon in ["agent", "aggregator"]}
validators["audit"] = validators["agent"]
checked = set()
failures = []


def read_yaml(name):
    return yaml.safe_load(Path(__file__).with_name(name).read_text())


def validate(name, values, versions, *arguments, chart=CHART):
    for key, document in render(
        values, f"--kube-version={versions[0]}", *arguments, chart=chart
    ).items():
        text = str([document, versions])
        if text in checked:
            continue
        checked.add(text)
        try:
            if key == "error":
                failures.append(f"{name}: {document}")
            elif key in validators:
                validators[key].validate(document)
            elif document["metadata"].get("namespace") != (
                None if document["kind"] in CLUSTER_SCOPED_KINDS else "falco"
            ):
                failures.append(f"{name}: {key} has the wrong namespace")
            elif document["apiVersion"] not in OPTIONAL_APIS:
                for version in versions:
                    kubernetes_validate.validate(document, version, strict=True)
        except (jsonschema.ValidationError, kubernetes_validate.ValidationError) as error:
            failures.append(f"{name}: {key}: {error.message} at {list(error.path)}")


def to_flow_yaml(value):
    return yaml.safe_dump(value, default_flow_style=True, width=10**6)


def invariants(objects):
    """Returns the parts of an installation that `tiercelctl config import` must preserve."""
    specs = [
        objects[key]["spec"]["template"]["spec"]
        for key in ["DaemonSet/falco-agent", "StatefulSet/falco-aggregator"]
    ]
    placement = [
        [spec.get(key) for key in ["tolerations", "nodeSelector", "affinity", "priorityClassName"]]
        for spec in specs
    ]
    outputs = {
        name: output for name, output in objects["agent"]["outputs"].items() if name != "grpc"
    }
    object_names = [key for key in objects if not key.startswith("Secret/")]
    return [
        object_names,
        placement,
        specs[0]["containers"][0]["env"],
        {**objects["agent"], "outputs": outputs},
    ]


def check_preview(values, objects):
    """Checks that the `config preview` report for Falco values matches the rendered objects."""
    report, is_accepted = preview(values)
    if is_accepted == ("error" in objects):
        failures.append(
            f"{values}: chart error is {objects.get('error', 'none')}, "
            f"but the preview reports {report['errors']}"
        )
    if "error" in objects:
        return

    text = " ".join(report["unchanged"] + report["changes"])
    preview_objects = set(re.findall(r"(?:DaemonSet|StatefulSet|Service)/[\w-]+", text))
    sidekick_services = {key for key in objects if key.startswith("Service/") and "sidekick" in key}
    if preview_objects - objects.keys() or sidekick_services - preview_objects:
        failures.append(
            f"{values}: the preview lists {preview_objects}, but the chart renders {list(objects)}"
        )

    pod = next(obj for key, obj in objects.items() if key.startswith("DaemonSet/"))["spec"][
        "template"
    ]
    label, container = (
        pod["metadata"]["labels"]["app.kubernetes.io/name"],
        pod["spec"]["containers"][0]["name"],
    )
    has_token = "token_file" in objects["aggregator"].get("http_input", {})
    if (
        f"name={label} label and the {container} container name." not in text
        or ("without a token" in text) == has_token
    ):
        failures.append(f"{values}: the preview is wrong about the pods or the token: {text}")


def check_written_values():
    """Checks that the preview's values file keeps Falco's rules, whatever the release's name."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "values.yaml")
        report, _ = preview({}, "--release=security", f"--write-values={file}")
        assert yaml.safe_load(file.read_text()) == {"falcoName": "falco", "rules": "both"}
        assert "pull" in render(file.read_text(), release="security")["agent"]["rules"]

    [architecture] = yaml.safe_load((CHART / "values.yaml").read_text())["images"]["architectures"]
    assert f"Agents run only on {architecture}" in " ".join(report["changes"])


def check_common_values(values):
    """Checks that the conventional Helm values reach every object, and change nothing else."""
    extra = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "{{ .Release.Name }}-a"}}
    common = {
        "commonLabels": {"team": "x", "app.kubernetes.io/component": "ignored"},
        "global": {"imageRegistry": "mirror.example.org"},
        "extraObjects": [
            extra,
            "\n---\n".join(json.dumps(extra).replace("-a", suffix) for suffix in ["-b", "-c"]),
        ],
    }
    before, after = (render(values | added, release="tiercel") for added in [{}, common])
    for suffix in "abc":
        assert after.pop(f"ConfigMap/tiercel-{suffix}")["metadata"]["labels"]["team"] == "x"

    for obj in (obj for key, obj in after.items() if "/" in key):
        while obj:
            assert obj["metadata"]["labels"].pop("team") == "x"
            spec = obj.get("spec", {})
            obj = spec.get("template") or spec.get("jobTemplate")
    del after["CronJob/tiercel-certificates"]["spec"]["jobTemplate"]["metadata"]
    before, after = (
        re.sub("certificates-[0-9a-f]{8}", "", str(objects)) for objects in [before, after]
    )
    assert before.replace("localhost/tiercel-", "mirror.example.org/tiercel-") == after


def check_installations(cases):
    for name, values in cases.items():
        validate(name, values, KUBERNETES_VERSIONS)
        has_falco_values = values and "agent" not in values
        if has_falco_values and invariants(direct := render(values)) != invariants(
            converted := render(import_falco_values("-", text=json.dumps(values)))
        ):
            failures.append(
                f"{name}: the chart and tiercelctl differ:\n"
                f"{invariants(direct)}\n{invariants(converted)}"
            )
    validate(
        "with optional APIs",
        cases["defaults"],
        KUBERNETES_VERSIONS,
        *[f"--api-versions={api}" for api in OPTIONAL_APIS],
    )
    subprocess.run(["helm", "lint", "--strict", "--quiet", CHART], check=True)


def check_effects(cases):
    for case in read_yaml("effects.yaml"):
        values = case.pop("values")
        objects = render(
            values,
            *case.pop("arguments", []),
            variables=case.pop("variables", {}),
            release=case.pop("release", "falco"),
        )
        if values.keys() & FALCO_KEYS:
            check_preview(values, objects)
        for key, expected in case.items():
            actual = objects["error"] if "error" in objects else to_flow_yaml(objects.get(key))
            for text in expected:
                if (text.removeprefix("not ") in actual) == text.startswith("not ") or (
                    "error" in objects
                ) != (key == "error"):
                    failures.append(f"{key}: expected `{text}` in {actual}")

    check_written_values()
    check_common_values(
        cases["native Tiercel values"] | cases["audit logs"] | {"certificates": {"create": True}}
    )
    agents_only = render(cases["agents only"])
    assert agents_only["agent"]["uplink"]["join"] == {
        "server": "tiercel.example.org:2802",
        "token_file": "/etc/tiercel/join/token",
    }
    assert all(key.endswith("agent") for key in agents_only), list(agents_only)

    agent_values = render(cases["alerts to Slack and Alertmanager"])["Secret/falco-agent-falco"][
        "data"
    ]["values.yaml"]
    assert b"hooks.slack.com" not in base64.b64decode(agent_values), (
        "receiver secrets leaked to agents"
    )
    assert (
        helm(cases["gRPC with certificates"]).stdout == helm(cases["gRPC with certificates"]).stdout
    ), "rendering must be deterministic for Argo CD"
    assert (CHART / "defaults.yaml").read_text() == (CHART / "values.yaml").read_text(), (
        "copy values.yaml to defaults.yaml"
    )


def check_reused_values(cases):
    # --reuse-values takes its defaults from the installed chart. Simulate upgrades from the first
    # version of our chart and from Falco's chart, which has none of our values.
    for defaults in [Path(__file__).with_name("first-defaults.yaml").read_text(), "tty: false"]:
        with tempfile.TemporaryDirectory() as directory:
            chart = shutil.copytree(CHART, Path(directory, "tiercel"))
            (chart / "values.yaml").write_text(defaults)
            for name, values in cases.items():
                overrides = (
                    "--set=monitoring.prometheusRule.enabled=true,"
                    "aggregator.persistence.size=1Gi,agent.podLabels.team=a,images.tag=a"
                )
                validate(
                    f"{name}, with --reuse-values",
                    values,
                    KUBERNETES_VERSIONS[-1:],
                    overrides,
                    chart=chart,
                )
                if "images" not in defaults and render(values, overrides, chart=chart) != render(
                    {"tty": False, **values}, overrides
                ):
                    failures.append(f"{name}: --reuse-values renders different objects")

    # Releases that predate `agent.securityContext` have every top-level section but are missing
    # this nested key.
    with tempfile.TemporaryDirectory() as directory:
        chart = shutil.copytree(CHART, Path(directory, "tiercel"))
        defaults = yaml.safe_load((CHART / "values.yaml").read_text())
        del defaults["agent"]["securityContext"]
        (chart / "values.yaml").write_text(yaml.safe_dump(defaults))
        for values in [
            {},
            {"agent": {"securityContext": {"capabilities": {"add": ["SYS_ADMIN"]}}}},
        ]:
            if render(values, chart=chart) != render(values):
                failures.append(f"{values}: --reuse-values renders a different security context")


check = {
    "install": check_installations,
    "effects": check_effects,
    "reuse-values": check_reused_values,
}[sys.argv[2]]
check(read_yaml("values.yaml"))
print(f"{len(checked)} manifests", *failures, sep="\n")
sys.exit(bool(failures))
