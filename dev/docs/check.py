"""Checks the documentation without running it: contents, links, source paths, shell syntax, and the commands and options of our programs."""

import fnmatch
import functools
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r"^```(\w*) ?(\S*).*?\n(.*?)^```$", re.M | re.S)
COMMAND = re.compile(r"(?:^|[|;(] *|-- )(tiercelctl|tiercel-(?:agent|aggregator|certs)) ([^|;#()\n]*)", re.M)
MARKS = ["", "test", "test-hosts", "test-packages", "test-images", "test-release", "test-cluster"]
FILES = subprocess.check_output(["git", "ls-files", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True).splitlines()
TOP_FOLDERS = {file.split("/")[0] for file in FILES if "/" in file}


@functools.cache
def help_of(*command):
    return subprocess.run([*command, "--help"], capture_output=True, text=True).stdout


def command_errors(code):
    for program, arguments in COMMAND.findall(code.replace("\\\n", "")):
        command, words = [program], arguments.split()
        while words and re.fullmatch("[a-z][a-z-]*", words[0]) and "\nCommands:" in help_of(*command):
            command.append(words.pop(0))
        if not help_of(*command):
            yield f"unknown command: {' '.join(command)}"
        for option in re.findall(r"(?<!\S)--[a-z-]+", arguments):
            if option not in re.findall("--[a-z-]+", help_of(*command)):
                yield f"unknown option: {' '.join(command)} {option}"


def anchors(file):
    headings = re.findall("^#+ (.*)", BLOCK.sub("", file.read_text()), re.M)
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


def is_source_path(code, file):
    """In the manual, a text with a slash can also be a Kubernetes workload, a network or a path on a node."""
    if not re.fullmatch(r"[\w.][\w./*-]*", code):
        return False
    is_for_developers = file.name == "ARCHITECTURE.md" or file.parent.name == "decisions"
    is_in_folder = "/" in code and (is_for_developers or code.split("/")[0] in TOP_FOLDERS)
    return is_in_folder or re.fullmatch(r"\w.*\.(rs|c|h|py|sh|tsx)", code)


def exists(path):
    """The first folders can be omitted, as in `loader.rs`."""
    return any(fnmatch.fnmatch(f"/{file}/", f"*/{path.rstrip('/')}/*") for file in FILES)


def errors(file):
    for language, mark, code in BLOCK.findall(file.read_text()):
        if mark not in MARKS:
            yield f"unknown mark of a block: {mark}"
        if language == "sh" and subprocess.run(["bash", "-n"], input=code, text=True).returncode:
            yield f"invalid shell syntax: {code}"
        yield from command_errors(code)
    prose = BLOCK.sub("", file.read_text())
    for code in re.findall("`([^`]+)`", prose):
        yield from command_errors(" ".join(code.split()))
        if is_source_path(code, file) and not exists(code):
            yield f"no such source path: {code}"
    for path, anchor in re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", prose):
        target = file.parent / (path or file.name)
        if not target.exists() or anchor and anchor not in anchors(target):
            yield f"broken link: {path}#{anchor}"


contents = ROOT / "docs/SUMMARY.md"
chapters = [file.removeprefix("docs/") for file in FILES if re.fullmatch(r"docs/(?!decisions/|SUMMARY).*\.md", file)]
failures = [f"{file}: missing in SUMMARY.md" for file in chapters if f"({file})" not in contents.read_text()]
failures += [f"{file}: {error}" for file in FILES if file.endswith(".md") for error in errors(ROOT / file)]
sys.exit("\n".join(failures) or None)
