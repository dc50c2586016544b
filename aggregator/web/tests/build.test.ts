import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { expect, test } from "vitest";

function readFiles(directory: string): Map<string, Buffer> {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true }).filter((entry) =>
    entry.isFile(),
  );
  return new Map(files.map(({ name, parentPath }) => [name, readFileSync(join(parentPath, name))]));
}

test("the committed build matches the sources", async () => {
  const directory = await mkdtemp(join(tmpdir(), "tiercel-web-"));
  try {
    const env = { ...process.env, NODE_ENV: "production" };
    execFileSync("node_modules/.bin/vite", ["build", "--logLevel", "warn", "--outDir", directory], {
      env,
    });
    const [built, committed] = [readFiles(directory), readFiles("dist")];
    const hint = "run `npm run build` in aggregator/web and commit dist";
    expect([...committed.keys()].sort(), hint).toEqual([...built.keys()].sort());
    for (const [name, content] of built)
      expect(committed.get(name)?.equals(content), `${name}: ${hint}`).toBe(true);
  } finally {
    await rm(directory, { recursive: true });
  }
});

test("the bundle is within its size budget", () => {
  const files = [...readFiles("dist")];
  const size = (isIncluded: (name: string) => boolean, measure: (content: Buffer) => number) =>
    files
      .filter(([name]) => isIncluded(name))
      .reduce((sum, [, content]) => sum + measure(content), 0);
  expect(
    size(
      (name) => name.endsWith(".woff2"),
      (content) => content.length,
    ),
  ).toBeLessThan(62_000);
  expect(
    size(
      (name) => !name.endsWith(".woff2"),
      (content) => gzipSync(content).length,
    ),
  ).toBeLessThan(100_000);
});
