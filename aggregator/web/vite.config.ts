import { defineConfig } from "vite";

export default defineConfig({
  // Relative URLs: the UI works below any path of a reverse proxy.
  base: "./",
  // `npm run dev` shows the pages with the data of this aggregator.
  server: {
    proxy: {
      "/api": { target: process.env.TIERCEL_SERVER ?? "https://127.0.0.1:2802", secure: false },
    },
  },
  build: {
    // The Content-Security-Policy permits no data: URLs.
    assetsInlineLimit: 0,
    modulePreload: false,
    reportCompressedSize: false,
  },
});
