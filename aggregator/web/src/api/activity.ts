/** Activity requests. They're expensive and most are audited, so none of them is ever polled. */
import { effect, signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { errorMessage, request } from "./client";
import { can, session } from "./session";
import type { ActivitySearch, Command, Container, RunningProcess } from "./types";

/** Both properties are missing while the request is in flight. */
export interface Reply<T> {
  value?: T;
  error?: string;
}

export function postActivity<T>(
  path: string,
  body: object,
  abort?: AbortSignal,
): Promise<Reply<T>> {
  return request<T>("POST", `/v1/activity/${path}`, body, abort).then(
    (value) => ({ value }),
    (error) => ({ error: errorMessage(error) }),
  );
}

/** Sends a request once, when the component mounts. Use a `key` to send another. */
export function useActivity<T>(path: string, body: object): Reply<T> {
  const [reply, setReply] = useState<Reply<T>>({});
  useEffect(() => {
    const controller = new AbortController();
    postActivity<T>(path, body, controller.signal).then(setReply);
    return () => controller.abort();
  }, []);
  return reply;
}

/** The search bar's last journal search. It outlives the page, so that Back doesn't repeat it. */
export const lastSearch = signal<({ text: string; at: string } & Reply<ActivitySearch>) | null>(
  null,
);

effect(() => {
  if (!session.value) lastSearch.value = null;
});

export async function searchJournals(text: string): Promise<void> {
  const last = lastSearch.value;
  const isInFlight = last?.text === text && !last.value && !last.error;
  if (!text || isInFlight || !can("search_activity")) return;

  const search = { text, at: new Date().toISOString() };
  lastSearch.value = search;
  const reply = await postActivity<ActivitySearch>("search", { text });
  if (lastSearch.value === search) lastSearch.value = { ...search, ...reply };
}

/** Returns `in POD/CONTAINER`, or an empty string for a process on the host. */
export function inContainer(container: Container | null): string {
  return container ? `in ${[container.pod, container.name].filter(Boolean).join("/")}` : "";
}

/** How much a process's start time can differ between the journal and the process table. */
const START_SKEW_MS = 1_000;

/** Returns the row of a process's current program. A row of several runs has only the last PID. */
export function findCommand(commands: Command[], process: RunningProcess): Command | undefined {
  const earliest = Date.parse(process.started_at) - START_SKEW_MS;
  return commands.findLast(
    ({ hostname, pid, runs, command, last_time }) =>
      hostname === process.hostname &&
      (pid === process.pid || (runs > 1 && command === process.command)) &&
      Date.parse(last_time) >= earliest,
  );
}
