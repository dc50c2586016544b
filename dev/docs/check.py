"""Lints the docs' table of contents, links, source paths, test names, shell syntax and commands."""

import fnmatch
import functools
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CODE_BLOCK = re.compile(r"^```(\w*) ?(\S*).*?\n(.*?)^```$", re.M | re.S)
COMMAND = re.compile(
    r"(?:^|[|;(] *|-- )(tiercelctl|tiercel-(?:agent|aggregator|certs)) ([^|;#()\n]*)", re.M
)
BLOCK_TAGS = [
    "",
    "test",
    "test-hosts",
    "test-lifecycle",
    "test-packages",
    "test-images",
    "test-release",
    "test-cluster",
]
FILES = subprocess.check_output(
    ["git", "ls-files", "--cached", "--others", "--exclude-standard"], cwd=ROOT, text=True
).splitlines()
TOP_LEVEL_DIRS = {file.split("/")[0] for file in FILES if "/" in file}


@functools.cache
def help_text(*command):
    return subprocess.run([*command, "--help"], capture_output=True, text=True).stdout


def command_errors(code):
    for program, arguments in COMMAND.findall(code.replace("\\\n", "")):
        command, words = [program], arguments.split()
        while (
            words
            and re.fullmatch("[a-z][a-z-]*", words[0])
            and "\nCommands:" in help_text(*command)
        ):
            command.append(words.pop(0))
        if not help_text(*command):
            yield f"unknown command: {' '.join(command)}"
        for option in re.findall(r"(?<!\S)--[a-z-]+", arguments):
            if option not in re.findall("--[a-z-]+", help_text(*command)):
                yield f"unknown option: {' '.join(command)} {option}"


def anchors(file):
    headings = re.findall("^#+ (.*)", CODE_BLOCK.sub("", file.read_text()), re.M)
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


def is_source_path(code, file):
    """Returns whether a code span in `file` looks like a path in this repository.

    A slash isn't enough: in the manual, slashes also appear in workload names, CIDRs and paths on
    a node.
    """
    if not re.fullmatch(r"[\w.][\w./*-]*", code):
        return False
    is_for_developers = file.name == "ARCHITECTURE.md" or file.parent.name == "decisions"
    is_in_directory = "/" in code and (is_for_developers or code.split("/")[0] in TOP_LEVEL_DIRS)
    return is_in_directory or re.fullmatch(r"\w.*\.(rs|c|h|py|sh|tsx)", code)


def source_path_exists(path):
    """Looks for `path` in the repository. Leading directories can be omitted, as in `loader.rs`."""
    return any(fnmatch.fnmatch(f"/{file}/", f"*/{path.rstrip('/')}/*") for file in FILES)


@functools.cache
def rust_functions():
    return set(
        subprocess.check_output(
            ["git", "grep", "-hoP", r"\bfn \K\w+", "*.rs"], cwd=ROOT, text=True
        ).split()
    )


def page_errors(file):
    for language, tag, code in CODE_BLOCK.findall(file.read_text()):
        if tag not in BLOCK_TAGS:
            yield f"unknown code block tag: {tag}"
        if language == "sh" and subprocess.run(["bash", "-n"], input=code, text=True).returncode:
            yield f"invalid shell syntax: {code}"
        yield from command_errors(code)
    prose = CODE_BLOCK.sub("", file.read_text())
    for code in re.findall("`([^`]+)`", prose):
        yield from command_errors(" ".join(code.split()))
        if is_source_path(code, file) and not source_path_exists(code):
            yield f"no such source path: {code}"
    for test in " ".join(re.findall("^<!-- Tests:(.*?)-->", prose, re.M | re.S)).split():
        if test not in rust_functions() and not source_path_exists(test):
            yield f"no such test: {test}"
    for path, anchor in re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", prose):
        target = file.parent / (path or file.name)
        if not target.exists() or (anchor and anchor not in anchors(target)):
            yield f"broken link: {path}#{anchor}"


summary = ROOT / "docs/SUMMARY.md"
chapters = [
    file.removeprefix("docs/")
    for file in FILES
    if re.fullmatch(r"docs/(?!decisions/|SUMMARY).*\.md", file)
]
failures = [
    f"{file}: missing from SUMMARY.md"
    for file in chapters
    if f"({file})" not in summary.read_text()
]
failures += [
    f"{file}: {error}"
    for file in FILES
    if file.endswith(".md")
    for error in page_errors(ROOT / file)
]
sys.exit("\n".join(failures) or None)
