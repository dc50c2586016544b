"""Renders the Helm chart with many values, and validates all manifests and configurations.

Usage: test.py TIERCELCTL install|reuse-values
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
from chart import CHART, convert, helm, install, preview, root

VERSIONS = ["1.30", "1.31", "1.32", "1.33", "1.34"]
# These APIs add objects for which Kubernetes has no schema.
APIS = ["monitoring.coreos.com/v1", "gateway.networking.k8s.io/v1", "security.openshift.io/v1"]
OF_CLUSTER = ["ClusterRole", "ClusterRoleBinding", "PriorityClass", "SecurityContextConstraints"]
OF_FALCO = {"falco", "falcosidekick", "driver", "responseActions", "nameOverride"}

# The library would parse all definitions of Kubernetes again for each manifest.
kubernetes_validate.utils.schema_contents = functools.cache(kubernetes_validate.utils.schema_contents)


def validator_of(program):
    """Returns a validator for the configuration of a program."""
    schema = json.loads((root / f"deploy/config/{program}.schema.json").read_text())
    validator = jsonschema.validators.validator_for(schema)
    validator.check_schema(schema)
    return validator(schema)


validators = {program: validator_of(program) for program in ["agent", "aggregator"]}
checked = set()
failures = []


def read(name):
    return yaml.safe_load(Path(__file__).with_name(name).read_text())


def validate(name, values, versions, *arguments, chart=CHART):
    for key, document in install(values, f"--kube-version={versions[0]}", *arguments, chart=chart).items():
        text = str([document, versions])
        if text in checked:
            continue
        checked.add(text)
        try:
            if key == "error":
                failures.append(f"{name}: {document}")
            elif key in validators:
                validators[key].validate(document)
            elif document["metadata"].get("namespace") != (None if document["kind"] in OF_CLUSTER else "falco"):
                failures.append(f"{name}: {key} has the wrong namespace")
            elif document["apiVersion"] not in APIS:
                for version in versions:
                    kubernetes_validate.validate(document, version, strict=True)
        except (jsonschema.ValidationError, kubernetes_validate.ValidationError) as error:
            failures.append(f"{name}: {key}: {error.message} at {list(error.path)}")


def flow(value):
    return yaml.safe_dump(value, default_flow_style=True, width=10**6)


def pods(objects):
    """Returns what a conversion by `tiercelctl config import` must not change."""
    specs = [objects[key]["spec"]["template"]["spec"] for key in ["DaemonSet/falco-agent", "StatefulSet/falco-aggregator"]]
    placement = [[spec.get(key) for key in ["tolerations", "nodeSelector", "affinity", "priorityClassName"]] for spec in specs]
    outputs = {name: output for name, output in objects["agent"]["outputs"].items() if name != "grpc"}
    kept = [key for key in objects if not key.startswith("Secret/")]
    return [kept, placement, specs[0]["containers"][0]["env"], {**objects["agent"], "outputs": outputs}]


def check_preview(values, objects):
    """Compares what `config preview` says about values of Falco with the objects that the chart renders."""
    report, is_accepted = preview(values)
    if is_accepted == ("error" in objects):
        failures.append(f"{values}: the chart says {objects.get('error', 'nothing')}, and the preview {report['refusals']}")
    if "error" in objects:
        return

    text = " ".join(report["stays"] + report["changes"])
    named = set(re.findall(r"(?:DaemonSet|StatefulSet|Service)/[\w-]+", text))
    of_sidekick = {key for key in objects if key.startswith("Service/") and "sidekick" in key}
    if named - objects.keys() or of_sidekick - named:
        failures.append(f"{values}: the preview names {named}, and the chart has {list(objects)}")

    pod = next(it for key, it in objects.items() if key.startswith("DaemonSet/"))["spec"]["template"]
    label, container = pod["metadata"]["labels"]["app.kubernetes.io/name"], pod["spec"]["containers"][0]["name"]
    has_token = "token_file" in objects["aggregator"].get("http_input", {})
    if f"name={label} and the container {container}." not in text or ("without a token" in text) == has_token:
        failures.append(f"{values}: the preview is wrong about the pods or the token: {text}")


def check_installations(cases):
    for name, values in cases.items():
        validate(name, values, VERSIONS)
        is_of_falco = values and "agent" not in values
        if is_of_falco and pods(direct := install(values)) != pods(converted := install(convert("-", text=json.dumps(values)))):
            failures.append(f"{name}: the chart and tiercelctl differ:\n{pods(direct)}\n{pods(converted)}")
    validate("with other APIs", cases["defaults"], VERSIONS, *[f"--api-versions={api}" for api in APIS])
    subprocess.run(["helm", "lint", "--strict", "--quiet", CHART], check=True)

    for case in read("effects.yaml"):
        values = case.pop("values")
        objects = install(values, *case.pop("arguments", []), variables=case.pop("variables", {}), release=case.pop("release", "falco"))
        if values.keys() & OF_FALCO:
            check_preview(values, objects)
        for key, expected in case.items():
            found = objects["error"] if "error" in objects else flow(objects.get(key))
            for text in expected:
                if (text.removeprefix("not ") in found) == text.startswith("not ") or ("error" in objects) != (key == "error"):
                    failures.append(f"{key}: expected `{text}` in {found}")

    of_agents = install(cases["alerts to Slack and Alertmanager"])["Secret/falco-agent-falco"]["data"]["values.yaml"]
    assert b"hooks.slack.com" not in base64.b64decode(of_agents), "nodes get the secrets of receivers"
    assert helm(cases["gRPC with certificates"]).stdout == helm(cases["gRPC with certificates"]).stdout, "Argo CD would never be in sync"
    assert (CHART / "defaults.yaml").read_text() == (CHART / "values.yaml").read_text(), "copy values.yaml to defaults.yaml"


def check_reused_values(cases):
    # With --reuse-values, the defaults are those of the installed chart: the first one of ours, or Falco's, which has none of them.
    for defaults in [Path(__file__).with_name("first-defaults.yaml").read_text(), "tty: false"]:
        with tempfile.TemporaryDirectory() as directory:
            chart = shutil.copytree(CHART, Path(directory, "tiercel"))
            (chart / "values.yaml").write_text(defaults)
            for name, values in cases.items():
                ours = "--set=monitoring.prometheusRule.enabled=true,aggregator.persistence.size=1Gi,agent.podLabels.team=a,images.tag=a"
                validate(f"{name}, with --reuse-values", values, VERSIONS[-1:], ours, chart=chart)
                if "images" not in defaults and install(values, ours, chart=chart) != install({"tty": False, **values}, ours):
                    failures.append(f"{name}: --reuse-values gives other objects")

    # A release from before `agent.securityContext` has all sections of the values, but not this key.
    with tempfile.TemporaryDirectory() as directory:
        chart = shutil.copytree(CHART, Path(directory, "tiercel"))
        defaults = yaml.safe_load((CHART / "values.yaml").read_text())
        del defaults["agent"]["securityContext"]
        (chart / "values.yaml").write_text(yaml.safe_dump(defaults))
        for values in [{}, {"agent": {"securityContext": {"capabilities": {"add": ["SYS_ADMIN"]}}}}]:
            if install(values, chart=chart) != install(values):
                failures.append(f"{values}: --reuse-values gives another security context")


check = {"install": check_installations, "reuse-values": check_reused_values}[sys.argv[2]]
check(read("values.yaml"))
print(f"{len(checked)} manifests", *failures, sep="\n")
sys.exit(bool(failures))
