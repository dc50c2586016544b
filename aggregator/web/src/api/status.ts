/** The cluster status, fetched by the header and shared with other components. */
import { signal } from "@preact/signals";
import type { Status } from "./types";

export const clusterStatus = signal<Status | null>(null);
