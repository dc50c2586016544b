import { describe, expect, test } from "vitest";
import { activityTerm, completionAt, equals, tokenize, withTerm } from "../src/condition";

test("tokenizing is lossless and identifies fields", () => {
  const text = `proc.name in (cat, "a \\" b") and not fd.name startswith /etc or rule="x" and proc.aname[2]!=sh`;
  const tokens = tokenize(text);
  expect(tokens.map((token) => token.text).join("")).toBe(text);
  expect(tokens.filter(({ kind }) => kind === "field").map((token) => token.text)).toEqual([
    "proc.name",
    "fd.name",
    "rule",
    "proc.aname[2]",
  ]);
});

describe("completion", () => {
  test.each([
    ["pro", "field", "pro", ""],
    ["proc.name ", "operator", "", "proc.name"],
    ["proc.name = ca", "value", "ca", "proc.name"],
    ["proc.name in (cat, b", "value", "b", "proc.name"],
    [`proc.name = "ca`, "value", `"ca`, "proc.name"],
    ["proc.name = cat ", "keyword", "", "proc.name"],
    ["proc.name = cat and us", "field", "us", "proc.name"],
    ["proc.name in (cat) a", "keyword", "a", "proc.name"],
    ["not ", "field", "", ""],
  ])("%s", (text, kind, prefix, field) => {
    expect(completionAt(text, text.length)).toEqual({
      kind,
      prefix,
      field,
      from: text.length - prefix.length,
    });
  });
});

test("adding a term preserves the condition's meaning", () => {
  expect(withTerm("198.51.100.7 shell in", "a.b = 1")).toBe(
    `"198.51.100.7" and "shell" and "in" and a.b = 1`,
  );
  expect(withTerm("fd.name contains x", "a.b = 1")).toBe("fd.name contains x and a.b = 1");
  expect(withTerm("a.b = 1 or a.b = 2", "a.b = 1")).toBe("(a.b = 1 or a.b = 2) and a.b = 1");
  expect(withTerm("a.b = 10", "a.b = 1")).toBe("a.b = 10 and a.b = 1");
  expect(withTerm("a.c = 2 and a.b = 1", "a.b = 1")).toBe("a.c = 2 and a.b = 1");
  expect(withTerm("", equals("hostname", "web-3"))).toBe("hostname = web-3");
  expect(withTerm("a.b = 1 or a.c = 2", equals("rule", `New "x" rule`))).toBe(
    `(a.b = 1 or a.c = 2) and rule = "New \\"x\\" rule"`,
  );
});

test("only plain or quoted text searches activity", () => {
  for (const text of ["pad-utils-1.0.1", "2001:db8::1", "npm install pad", "/tmp/x"])
    expect(activityTerm(` ${text} `)).toBe(text);
  expect(activityTerm('"http://a.test/?b=c"')).toBe("http://a.test/?b=c");
  for (const text of ["ab", "proc.name=sh", "rule contains x", "fd.name exists", "not curl"])
    expect(activityTerm(text)).toBe("");
});
