"""Renders the Helm chart with many values, and validates all manifests and configurations: test.py ROOT"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import jsonschema
import kubernetes_validate
import yaml

# The oldest supported version has other fields for AppArmor, and these APIs add objects that it has no schema for.
VERSIONS = ["1.30", "1.31", "1.32", "1.33", "1.34"]
OLD_VERSIONS = ["1.28", "1.29"]
APIS = ["monitoring.coreos.com/v1", "gateway.networking.k8s.io/v1", "security.openshift.io/v1"]
ERRORS = {
    "falco: {jsonOutput: true}": "unknown value falco.jsonOutput; did you mean falco.json_output?",
    "falco: {grpc: {enabeld: true}}": "did you mean falco.grpc.enabled?",
    "serviceMonitor: {craete: true}": "did you mean serviceMonitor.create?",
    "tolerationz: []": "unknown value tolerationz; did you mean tolerations?",
    "tolerationz: null": "unknown value tolerationz; did you mean tolerations?",
    "falco: {grpc: {enabeld: null}}": "did you mean falco.grpc.enabled?",
    "falcosidekick: {webui: {user: admin}}": "must be NAME:PASSWORD",
    "aggregator: {replicas: 2}": "must be one of 1, 3, 5",
}
# Values, and a text in the manifests or in the notes.
OUTPUTS = {
    "{falco: {grpc: null}, falcosidekick: null}": "kind: DaemonSet",
    "falcosidekick: {enabled: true, config: {policyreport: {enabled: true}}}": "apiGroups: [wgpolicyk8s.io]",
    "aggregator: {config: {receivers: [{name: a, policy_report: {}}]}}": "apiGroups: [wgpolicyk8s.io]",
    "rbac: {create: false}": "the chart creates its own roles",
    "falcosidekick: {enabled: false, config: {slack: {webhookurl: x}}}": "`falcosidekick.enabled` is false",
    "falcosidekick: {webui: {ingress: {enabled: true, hosts: [{host: a}], tls: [{secretName: b}]}}}": "{hosts: [a], secretName: b}",
    "falco: {program_output: {enabled: true, program: jq .}}": "without jq and curl",
    "monitoring: {prometheusRule: {enabled: true, runbookUrl: 'https://wiki/a'}}": "runbook_url: https://wiki/a#tiercel",
}

root = Path(sys.argv[1])
chart = root / "deploy/helm/tiercel"
schemas = {name: yaml.safe_load((root / f"deploy/config/{name}.schema.json").read_text()) for name in ["agent", "aggregator"]}


def render(values, *arguments, verb="template"):
    command = ["helm", verb, "falco", chart, "--namespace", "falco", "--values", "-", *arguments]
    return subprocess.run(command, input=values, capture_output=True, text=True)


def check(name, values, versions, *arguments):
    rendered = render(yaml.safe_dump(values), f"--kube-version={versions[0]}", *arguments)
    if rendered.returncode:
        failures.append(f"{name}: {rendered.stderr}")
    for document in filter(None, yaml.load_all(rendered.stdout, yaml.CSafeLoader)):
        text = str([document, versions])
        if document["apiVersion"] in APIS or text in checked:
            continue
        checked.add(text)
        try:
            for version in versions:
                kubernetes_validate.validate(document, version, strict=True)
            for program, schema in schemas.items():
                if config := document.get("data", {}).get(f"{program}.yaml"):
                    jsonschema.validate(yaml.safe_load(config), schema)
        except (jsonschema.ValidationError, kubernetes_validate.ValidationError) as error:
            failures.append(f"{name}: {document['kind']} {document['metadata']['name']}: {error.message} at {list(error.path)}")


checked = set()
failures = []
cases = yaml.safe_load(Path(__file__).with_name("values.yaml").read_text())
for name, values in cases.items():
    check(name, values, VERSIONS)
    check(name, values, OLD_VERSIONS)
check("with other APIs", cases["defaults"], VERSIONS, *[f"--api-versions={api}" for api in APIS])
subprocess.run(["helm", "lint", "--strict", "--quiet", chart], check=True)
for values, expected in ERRORS.items():
    if expected not in (error := render(values).stderr):
        failures.append(f"{values}: expected `{expected}`, found `{error}`")
for values, expected in OUTPUTS.items():
    if expected not in (result := render(values, "--dry-run=client", verb="install")).stdout:
        failures.append(f"{values}: expected `{expected}` {result.stderr}")
with tempfile.TemporaryDirectory() as directory:
    chart = shutil.copytree(chart, Path(directory, "tiercel"))
    shutil.copy(Path(__file__).with_name("first-defaults.yaml"), chart / "values.yaml")
    for name, values in cases.items():
        check(f"{name}, with --reuse-values", values, VERSIONS[-1:], "--set=monitoring.prometheusRule.enabled=true")
print(f"{len(checked)} manifests", *failures, sep="\n")
sys.exit(bool(failures))
