/** Requests to the aggregator. */
import { signal } from "@preact/signals";
import { basePath } from "../url";
import type { ErrorResponse } from "./types";

/** Reason why a request failed, as the aggregator describes it. */
export class RequestError extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly hint: string,
    readonly code = "",
  ) {
    super(message);
  }
}

/** When the aggregator stopped responding, or `null`. */
export const unavailableSince = signal<number | null>(null);

/** Becomes true when the aggregator rejects a request because the session is not valid. */
export const isSessionExpired = signal(false);

/** Sends a request and returns the parsed response. Throws a `RequestError` if it fails. */
export async function request<T>(
  method: string,
  path: string,
  body?: unknown,
  abort?: AbortSignal,
): Promise<T> {
  const options: RequestInit = { method, cache: "no-store", signal: abort ?? null };
  if (body !== undefined) {
    options.headers = { "Content-Type": "application/json" };
    options.body = JSON.stringify(body);
  }

  const response = await send(path, options);
  const text = await response.text();
  if (response.ok) return (text ? JSON.parse(text) : null) as T;

  if (response.status === 401) isSessionExpired.value = true;
  throw errorOf(response.status, text);
}

/** Counts the changes made in this tab. Incrementing it makes all components reload their data. */
export const revision = signal(0);

/** Why the last change failed. */
export const changeError = signal("");

/** Sends a change. Returns `null` if it failed; the page then shows the reason. */
export async function change<T>(
  what: string,
  method: string,
  path: string,
  body?: unknown,
): Promise<T | null> {
  try {
    const response = await request<T>(method, path, body);
    changeError.value = "";
    revision.value++;
    return response ?? ({} as T);
  } catch (error) {
    changeError.value = `Failed to ${what}: ${reasonOf(error)}`;
    return null;
  }
}

/** Returns why a request failed, and what to do. */
export function reasonOf(error: unknown): string {
  return error instanceof RequestError ? `${error.message} ${error.hint}` : String(error);
}

/** When possibly stale data was last loaded because no leader responded, or `null`. */
export const staleAt = signal<number | null>(null);

/**
 * Loads a path. If the cluster has no leader, it repeats the request and accepts the possibly stale
 * state of the node that responds. A banner then warns of that.
 */
export async function get<T>(path: string, abort?: AbortSignal): Promise<T> {
  try {
    return await request<T>("GET", path, undefined, abort);
  } catch (error) {
    if (!(error instanceof RequestError && error.code === "unavailable")) throw error;

    const stale = `${path}${path.includes("?") ? "&" : "?"}consistency=stale`;
    const response = await request<T>("GET", stale, undefined, abort).catch(() =>
      Promise.reject(error),
    );
    staleAt.value = Date.now();
    return response;
  }
}

async function send(path: string, options: RequestInit): Promise<Response> {
  try {
    const response = await fetch(`${basePath}/api${path}`, options);
    unavailableSince.value = null;
    return response;
  } catch (error) {
    if (options.signal?.aborted) throw error;
    unavailableSince.value ??= Date.now();
    throw new RequestError(
      0,
      "The aggregator does not respond.",
      "The page retries automatically.",
    );
  }
}

/** Turns a message of the aggregator, which has no capital and no period, into a sentence. */
export const sentence = (text: string) =>
  text && text.charAt(0).toUpperCase() + text.slice(1) + (/[.?]$/.test(text) ? "" : ".");

/**
 * Converts the body of a failed response. The REST API sends an `ErrorResponse`, the
 * Alertmanager-compatible API sends a JSON string, and a proxy may send anything.
 */
function errorOf(status: number, text: string): RequestError {
  try {
    const document: ErrorResponse | string = JSON.parse(text);
    if (typeof document === "string") return new RequestError(status, sentence(document), "");
    return new RequestError(
      status,
      sentence(document.error.message),
      sentence(document.error.hint),
      document.error.code,
    );
  } catch {
    return new RequestError(status, `The server responded with status ${status}.`, "");
  }
}

/** Builds a query. Empty parameters are left out, lists are repeated. */
export function query(
  path: string,
  params: Record<string, string | number | boolean | string[] | undefined>,
): string {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    for (const item of Array.isArray(value) ? value : [value])
      if (item || item === 0) search.append(name, String(item));
  }
  return `${path}?${search}`;
}
