import { defineConfig } from "vitest/config";

/** Browser tests need an aggregator. `tests/operations/web.rs` starts one and sets its address. */
const isInBrowser = process.env.TIERCEL_MEMBERS !== undefined;

export default defineConfig({
  test: {
    include: [isInBrowser ? "tests/browser/*.test.ts" : "tests/*.test.ts"],
    setupFiles: isInBrowser ? [] : "tests/globals.ts",
    testTimeout: 120_000,
    hookTimeout: 60_000,
  },
});
