"""Usage: test-summary.py TESTS_JSON JUNIT_XML

Prints how many tests passed, failed and were skipped. Exits with 1 if a test failed or never ran.

A Rust test cannot skip itself at run time, so nextest counts a test that returns early as passed.
Such a test prints `SKIPPED: REASON`. It counts as skipped here, even if part of it ran.
"""

import json
import os
import re
import sys
from collections import Counter, defaultdict
from pathlib import Path
from xml.etree import ElementTree

# A repository test checks that `#[ignore]` is only used for tests that need private data.
IGNORED_REASON = "needs private data; see docs/reference/compatibility-data.md"
IGNORED_OUTCOME = "failed" if os.environ.get("TIERCEL_REQUIRE_PRIVATE_TESTS") else "skipped"


def outcome(case):
    """Returns the outcome of a selected test and the reasons for it, given its JUnit element."""
    if case is None or case.find("skipped") is not None:
        return "failed", ["did not run"]
    if case.find("failure") is not None or case.find("error") is not None:
        return "failed", ["see the output above"]
    if case.find("system-out") is None:
        return "failed", ["no output was recorded; set junit.store-success-output"]

    output = case.findtext("system-out") + "\n" + case.findtext("system-err", "")
    reasons = set(re.findall(r"^SKIPPED: (.*)", output, re.MULTILINE))
    return "skipped" if reasons else "passed", reasons


def main(tests_file, junit_file):
    if not junit_file.exists():
        sys.exit(f"the tests did not run: {junit_file} is missing")
    cases = {
        (case.get("classname"), case.get("name")): case
        for case in ElementTree.parse(junit_file).iter("testcase")
    }

    counts = Counter()
    tests_by_reason = defaultdict(list)
    for binary, suite in json.loads(tests_file.read_text())["rust-suites"].items():
        for name, test in suite.get("testcases", {}).items():
            if test["filter-match"]["status"] == "matches":
                result, reasons = outcome(cases.get((binary, name)))
            elif test["ignored"] and test["filter-match"]["reason"] == "ignored":
                result, reasons = IGNORED_OUTCOME, [IGNORED_REASON]
            else:
                result, reasons = "not selected", []

            counts[result] += 1
            for reason in reasons:
                tests_by_reason[result, reason].append(f"{binary} {name}")

    for (result, reason), tests in sorted(tests_by_reason.items(), reverse=True):
        print(f"\n{result.capitalize()}: {reason}", *tests, sep="\n    ")
    print(f"\nNot selected by this profile or filter: {counts['not selected']}")
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    return 1 if counts["failed"] else 0


sys.exit(main(*map(Path, sys.argv[1:])))
