import { expect, test } from "vitest";
import { shortRuleName, silenceMatchers } from "../src/api/alerts";
import type { Agent, Alert, Command, HealthReport, Process } from "../src/api/types";
import { collapsedVisibility, indentGuides } from "../src/components/process-tree";
import { headline } from "../src/pages/cluster/headline";
import { agentState, eventRate } from "../src/pages/hosts/state";
import { hiddenRuns, isBackground, toRows } from "../src/pages/incident/session";
import { type QueueRow, updateInPlace } from "../src/pages/overview/queue";
import { redirectTarget, withParams } from "../src/url";

/** Builds a queue row from a map of incident IDs to revisions. */
function row(
  key: string,
  alerts: number,
  revisions: Record<string, number> = { first: 1 },
): QueueRow {
  const incidents = Object.entries(revisions).map(([id, revision]) => ({ id, revision }));
  return { key, group: { alerts, incidents } } as QueueRow;
}

test("incident groups update their counts without moving", () => {
  const rows = updateInPlace([row("a", 1), row("b", 1)], [row("new", 1), row("b", 2)]);
  expect(rows).toEqual([{ ...row("a", 1), isGone: true }, row("b", 2)]);
});

test.each([
  ["finding", { first: 2 }],
  ["incident", { first: 1, second: 1 }],
])("an incident group with a new %s is left unchanged", (_, revisions) => {
  expect(updateInPlace([row("a", 1)], [row("a", 2, revisions)])).toEqual([row("a", 1)]);
});

test("a collapsed tree shows alerting processes and the highlighted process's ancestors", () => {
  // A root with two chains of eight processes. The last process of each chain has an alert.
  const processes = Array.from({ length: 17 }, (_, index) => {
    return {
      parent: index === 0 ? null : index === 9 ? 0 : index - 1,
      alerts: index > 0 && index % 8 === 0 ? [{}] : [],
    } as Process;
  });
  const visibility = (highlighted: number | null) =>
    collapsedVisibility({ processes, alerted: null, complete: true }, highlighted)
      .map(Number)
      .join("");
  expect([visibility(null), visibility(8), visibility(16)]).toEqual([
    "11000001110000011",
    "11111111110000011",
    "11000001111111111",
  ]);
});

test("process tree guides continue to the next sibling", () => {
  const processes = [null, 0, 1, 0].map((parent) => ({ parent }) as Process);
  expect(indentGuides({ processes, alerted: 0, complete: true })).toEqual([
    [],
    [true],
    [true, false],
    [false],
  ]);
});

test.each([
  ["Sensitive file read by unexpected program", "Sensitive file read"],
  ["File opened by handle in a container", "File opened by handle"],
  ["Terminal shell in container", "Terminal shell"],
  ["Program run from anonymous memory", "Program run from anonymous memory"],
])("shortens %s to %s", (rule, label) => expect(shortRuleName(rule)).toBe(label));

test("only connected agents count toward the event rate", () => {
  const agent = (state: string, events_per_second: number | null) =>
    ({ state, events_per_second }) as Agent;
  const withoutRate = [agent("offline", 900), agent("connected", null)];
  expect(eventRate(withoutRate)).toBeNull();
  expect(eventRate([...withoutRate, agent("connected", 7), agent("connected", 5)])).toBe(12);
});

test.each([
  [{ "container.name": "host", "k8s.ns.name": "<NA>" }, ["hostname"]],
  [
    { "container.name": "app", "k8s.ns.name": null, "proc.name": "cat" },
    ["hostname", "container.name", "proc.name"],
  ],
  [{ "container.name": "app", "k8s.ns.name": "shop" }, ["k8s.ns.name"]],
  [
    { "origin.kind": "login", "origin.user": "carol", "origin.address": "192.0.2.7" },
    ["hostname", "origin.kind", "origin.user", "origin.address"],
  ],
])("a silence for %j covers only its resource and origin", (output_fields, names) => {
  const alert = { rule: "a", hostname: "db-1", output_fields } as unknown as Alert;
  const matchers = silenceMatchers(alert);
  expect(matchers.map((matcher) => matcher.split(" ")[0])).toEqual(["rule", ...names]);
});

test("short and legacy URLs redirect to the equivalent page", () => {
  expect(redirectTarget("/", "#rule=Read%20shadow&hostname=web-3")).toBe(
    "/alerts?q=rule+%3D+%22Read+shadow%22+and+hostname+%3D+%22web-3%22",
  );
  expect(redirectTarget("/silences", "#match=rule%20%3D%20x")).toBe("/silences?new=rule+%3D+x");
  expect(redirectTarget("/findings/feed", "")).toBe(
    "/alerts?by=alert&since=30days&q=fingerprint+%3D+feed",
  );
  expect(redirectTarget("/live", "")).toBe("/alerts?by=alert&follow=1");
  expect(redirectTarget("/outbox", "")).toBe("/receivers");
  expect(redirectTarget("/alerts", "")).toBeNull();
});

test("changing some URL parameters preserves the rest", () => {
  const state = { path: "/alerts", params: new URLSearchParams("q=a&open=spool-7-1-42") };
  expect(withParams({ q: null, new: ["x", "y"] }, state)).toBe(
    "/alerts?open=spool-7-1-42&new=x&new=y",
  );
});

test("a connected agent has the worst state of its components", () => {
  const state = (...states: string[]) => {
    const components = states.map((state) => ({ name: "pipeline", state }));
    const agent = {
      state: "connected",
      components,
      dropped: 0,
      missing_hooks: [],
      differences: [],
      version: "1",
    };
    return agentState(agent as unknown as Agent, "1");
  };
  expect([state(), state("degraded"), state("degraded", "failed")]).toEqual([
    "healthy",
    "degraded",
    "failed",
  ]);
});

test("lists each command under its nearest shown ancestor", () => {
  const commands = [
    { command: "server", parent: null, ancestors: ["systemd"] },
    { command: "sh", parent: 0, ancestors: [] },
    { command: "id", parent: 0, ancestors: [] },
    { command: "helper", parent: 1, ancestors: [] },
    { command: "curl", parent: 3, ancestors: [] },
  ] as Command[];
  const rows = toRows(commands, ({ command }) => command !== "server" && command !== "helper");

  expect(rows.map(({ command, depth, ancestors }) => [command.command, depth, ancestors])).toEqual([
    ["sh", 0, ["systemd", "server"]],
    ["curl", 1, []],
    ["id", 0, ["systemd", "server"]],
  ]);
});

test("keeps the first alert near the top of the session", () => {
  const hidden = hiddenRuns([...Array(20).fill(false), true]);
  expect(hidden).toEqual([...Array(10).fill(10), ...Array(11).fill(0)]);
});

test.each(["unrelated", "server", "session_startup"] as const)(
  "folds a %s command unless it alerted",
  (relation) => {
    expect(isBackground({ relation, findings: [] })).toBe(true);
    expect(isBackground({ relation, findings: [0] })).toBe(false);
  },
);

test("collapses only the middle of a long run of commands without alerts", () => {
  const run = (length: number) => Array(length).fill(false);
  const hidden = hiddenRuns([true, ...run(30), true, ...run(31)]).slice(1);

  expect(hidden.slice(0, 39)).toEqual(Array(39).fill(0));
  expect(hidden.slice(39)).toEqual([...Array(15).fill(15), ...Array(8).fill(0)]);
});

test.each([
  [{}, [], "The cluster is healthy and can tolerate 1 member failure"],
  [{}, ["member 3 is quarantined"], "The cluster has 1 warning"],
  [{ up_to_date: false }, [], "1 member not up to date"],
  [{ reachable: false, up_to_date: false }, [], "1 member unavailable"],
])("cluster headline for member %j and warnings %j", (problem, warnings, expected) => {
  const healthy = { reachable: true, up_to_date: true };
  const members = [healthy, healthy, { ...healthy, ...problem }];
  const report = { members, warnings, voters: 3, quorum: 2 } as HealthReport;
  expect(headline(report, null)).toBe(expected);
});
