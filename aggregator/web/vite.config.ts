import { defineConfig } from "vite";

export default defineConfig({
  // Use relative URLs so that the UI works under any reverse proxy path.
  base: "./",
  // `npm run dev` proxies API requests to this aggregator.
  server: {
    proxy: {
      "/api": { target: process.env.TIERCEL_SERVER ?? "https://127.0.0.1:2802", secure: false },
    },
  },
  build: {
    // The Content Security Policy doesn't allow `data:` URLs.
    assetsInlineLimit: 0,
    modulePreload: false,
    reportCompressedSize: false,
  },
});
