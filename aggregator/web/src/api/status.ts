/** The status of the cluster, which the header loads for all parts of a page. */
import { signal } from "@preact/signals";
import type { Status } from "./types";

export const clusterStatus = signal<Status | null>(null);
