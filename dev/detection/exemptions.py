"""Finds the program names and paths that each rule exempts."""

import re
from dataclasses import dataclass

import yaml

TOKEN = re.compile(
    r"""
    # A comparison with a program's name or path.
    (?:basename\()? proc\.
      (?: (?P<ancestor>[ap](?:name|exepath|program)(?:\[\d+\])?|trusted_lineage)
        | name|real_name|exepath|program|trusted_program|script ) \)?
      \s+ (?P<operator>in|pmatch|=|!=|startswith|glob) \s+ (?!val\()
      (?P<values>\((?:'[^']*'|[^)])*\)|'[^']*'|[^\s)]+)
    # Another comparison's values, which can be spelled like a macro.
    | in \s \( [\w\s,]* \) | = \s \w+
    | '[^']*' | "[^"]*" | [()] | [\w.]+
    """,
    re.VERBOSE,
)


@dataclass(frozen=True)
class Exemption:
    """One comparison that can keep a rule from matching."""

    is_for_ancestor: bool
    programs: tuple[str, ...]


class RuleFiles:
    def __init__(self, directory):
        files = sorted(directory.glob("[0-9]*.yaml"))
        items = [item for file in files for item in yaml.load(file.read_text(), yaml.CSafeLoader)]
        self.lists = {item["list"]: item["items"] for item in items if "list" in item}
        self.macros = {item["macro"]: item["condition"] for item in items if "macro" in item}
        self.rules = {
            item.get("rule") or item["correlation"]: item for item in items if "priority" in item
        }

    def exemptions(self, rule_name):
        rule = self.rules[rule_name]
        steps = rule.get("steps", [rule])
        return list(
            dict.fromkeys(
                found for step in steps for found in self.search(step["condition"], False)
            )
        )

    def search(self, condition, is_negated):
        """Yields the comparisons that are negated an odd number of times."""
        enclosing = [is_negated]
        follows_not = False
        for token in TOKEN.finditer(condition):
            is_negated = enclosing[-1] != follows_not
            follows_not = token[0] == "not"

            if token[0] == "(":
                enclosing.append(is_negated)
            elif token[0] == ")":
                enclosing.pop()
            elif token[0] in self.macros:
                yield from self.search(self.macros[token[0]], is_negated)
            elif token["operator"] and is_negated != (token["operator"] == "!="):
                values = token["values"].removeprefix("(").removesuffix(")").split(",")
                yield Exemption(bool(token["ancestor"]), tuple(self.expand(values)))

    def expand(self, values):
        for value in values:
            value = str(value).strip().strip("'\"")
            if value in self.lists:
                yield from self.expand(self.lists[value])
            else:
                yield value.replace("*", "")
