import { expect, test } from "vitest";
import type { Assessment, IncidentDetails } from "../src/api/types";
import { buildGraph, type MapNode } from "../src/pages/incident/map-graph";
import { arrange, type Box } from "../src/pages/incident/map-layout";

/** Returns a function that picks integers below its argument, the same ones for the same seed. */
function generator(seed: number) {
  let state = seed + 1;
  return (limit: number) => {
    state = (state * 48_271) % 2_147_483_647;
    return state % limit;
  };
}

/** Builds a random attack. Command lines repeat and logins go both ways, so its graph has cycles. */
function randomAttack(seed: number, commandCount: number, hostCount: number) {
  const pick = generator(seed);
  const place = (hostname: string) => ({
    hostname,
    container: pick(4) === 0 ? { pod: `pod-${pick(2)}`, name: "app" } : null,
    command: ["__proto__", "constructor", `run ${pick(commandCount)}`][pick(3)],
    relation: "descendant",
  });
  const anyHost = () => `host-${pick(hostCount)}`;

  const commands = Array.from({ length: commandCount }, (_, index) => ({
    ...place("host-0"),
    pid: index,
    parent: index > 0 ? pick(index) : null,
    findings: [pick(20)],
    bytes_sent: {},
    connections: [`192.0.2.${pick(3)}:80`],
  }));
  const details = {
    incident: { hostnames: ["host-0"], origin: { kind: "login", address: "198.51.100.1" } },
    clients: [],
    related: [],
    timeline: Array.from({ length: 20 }, (_, index) => ({
      alert: { rule: `Rule ${index}`, priority: "Warning", output_fields: {} },
    })),
    activity: {
      commands,
      indicators: [0, 1, 2].map((last) => ({ kind: "address", value: `192.0.2.${last}` })),
    },
  };
  const assessment = {
    tracked: Array.from({ length: hostCount }, (_, index) => place(`host-${index}`)),
    others: [],
    effects: Array.from({ length: pick(12) }, (_, index) => {
      const login = { kind: "login", target: "10.0.0.1:22", destination: anyHost() };
      return { ...place(anyHost()), ...(pick(3) ? { kind: "job", target: `/${index}` } : login) };
    }),
  };
  return [details as unknown as IncidentDetails, assessment as unknown as Assessment] as const;
}

const overlaps = (a: Box, b: Box) =>
  a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;

test("there is no map for a single command that has exited", () => {
  const [details] = randomAttack(0, 1, 1);
  expect(buildGraph(details, null).isUseful).toBe(false);
});

test("a map of 5,000 commands on five hosts is small, and names every host", () => {
  const graph = buildGraph(...randomAttack(0, 5_000, 5));
  const running = graph.nodes.filter(({ kind }) => kind === "running");
  const hosts = new Set([...running.map(({ place }) => place?.hostname), ...graph.omittedHosts]);

  expect(graph.nodes.length).toBeLessThanOrEqual(15);
  expect(hosts.size).toBe(5);
});

test("no two nodes overlap, whatever the attack", () => {
  for (let seed = 0; seed < 100; seed++) {
    const graph = buildGraph(...randomAttack(seed, 1 + (seed % 30), 1 + (seed % 4)));
    const boxes = arrange(graph).nodes.map(({ box }) => box);

    expect(boxes.length, `seed ${seed}`).toBeGreaterThan(2);
    for (const box of boxes)
      expect(
        boxes.filter((other) => overlaps(box, other)),
        `seed ${seed}`,
      ).toEqual([box]);
  }
});

test("a tracked process that isn't drawn can still update an earlier drawing", () => {
  const [details, assessment] = randomAttack(0, 1, 1);
  const tracked = ["a", "b", "c"].map((command) => ({ hostname: "host-0", command }));
  const graph = buildGraph(details, { ...assessment, tracked } as Assessment);
  const running = (nodes: Iterable<MapNode>) => [...nodes].filter(({ kind }) => kind === "running");

  expect(running(graph.nodes)).toHaveLength(2);
  expect(running(graph.candidates.values())).toHaveLength(3);
});
