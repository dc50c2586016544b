import { defineConfig } from "vitest/config";

/** Browser tests need a cluster. `tests/operations/web.rs` starts one and sets this variable. */
const hasCluster = process.env.TIERCEL_MEMBERS !== undefined;

export default defineConfig({
  test: {
    include: [hasCluster ? "tests/browser/*.test.ts" : "tests/*.test.ts"],
    setupFiles: hasCluster ? [] : "tests/globals.ts",
    testTimeout: 120_000,
    hookTimeout: 60_000,
  },
});
