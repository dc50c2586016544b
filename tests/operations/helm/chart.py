"""Helpers that render the chart and run its pods' import step.

sys.argv[1] must be the path to tiercelctl.
"""

import base64
import functools
import json
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml

root = Path(__file__).parents[3]
CHART = root / "deploy/helm/tiercel"


def helm(values, *arguments, verb="template", chart=CHART, release="falco"):
    command = ["helm", verb, release, chart, "--namespace", "falco", "--values", "-", *arguments]
    return subprocess.run(
        command,
        input=values if isinstance(values, str) else yaml.safe_dump(values),
        capture_output=True,
        text=True,
    )


def import_falco_values(*arguments, text=None):
    command = [sys.argv[1], "config", "import", "falco-values", *arguments]
    result = subprocess.run(command, input=text, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return result.stdout


def preview(values, *arguments):
    """Returns the `config preview` report and whether the command succeeded."""
    command = [sys.argv[1], "config", "preview", "-", "--output", "json", *arguments]
    result = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)
    assert result.stdout, result.stderr
    return json.loads(result.stdout), result.returncode == 0


def render(values, *arguments, variables=None, chart=CHART, release="falco"):
    """Returns the rendered objects keyed by `KIND/NAME`, plus each daemon's configuration.

    The aggregator's two files are combined. If Helm fails, the only key is `error`, which holds
    Helm's stderr.
    """
    result = helm(values, *arguments, chart=chart, release=release)
    if result.returncode:
        return {"error": result.stderr}
    objects = {
        f"{obj['kind']}/{obj['metadata']['name']}": obj
        for obj in yaml.load_all(result.stdout, yaml.CSafeLoader)
        if obj
    }
    for daemon in ["agent", "aggregator"]:
        name = next(
            (
                key.split("/")[1]
                for key in objects
                if key.startswith("ConfigMap/") and key.endswith(f"-{daemon}")
            ),
            None,
        )
        if not name:
            continue
        file_names = ["agent.yaml"] if daemon == "agent" else ["aggregator.yaml", "shared.yaml"]
        files = {file: objects[f"ConfigMap/{name}"]["data"][file] for file in file_names}
        if secret := objects.get(f"Secret/{name}-falco"):
            falco_values = base64.b64decode(secret["data"]["values.yaml"]).decode()
            files = import_in_pod(
                daemon, files, falco_values, (variables or {}) if daemon == "aggregator" else {}
            )
        for file, text in files.items():
            misplaced = (
                yaml.load(text, yaml.CSafeLoader).keys()
                - schema(Path(file).stem)["properties"].keys()
            )
            assert not misplaced, f"{misplaced} in {file}"
        objects[daemon] = yaml.load("\n".join(files.values()), yaml.CSafeLoader)
    if audit := objects.get(f"ConfigMap/{release}-audit"):
        objects["audit"] = yaml.load(audit["data"]["agent.yaml"], yaml.CSafeLoader)
    return objects


def import_in_pod(daemon, files, falco_values, variables):
    """Returns the configuration files after the import step."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "variables").mkdir()
        for key, value in variables.items():
            Path(directory, "variables", key).write_text(value)
        for name, text in files.items():
            Path(directory, name).write_text(text)

        options = [
            f"--daemon={daemon}",
            f"--variables={directory}/variables",
            f"--output-dir={directory}",
        ]
        import_falco_values(
            "-", *options, *(f"--base={directory}/{name}" for name in files), text=falco_values
        )

        def read(name):
            text = (
                Path(directory, name)
                .read_text()
                .replace(f"{directory}/shared.yaml", "/etc/tiercel/config/shared.yaml")
            )
            for file in Path(directory).glob("*-*"):
                text = text.replace(str(file), f"FILE_WITH_{file.read_text().encode().hex()}")
            return text

        return {name: read(name) for name in files}


@functools.cache
def schema(name):
    return json.loads((root / f"deploy/config/{name}.schema.json").read_text())
