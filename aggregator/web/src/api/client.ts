/** The aggregator API client. */
import { signal } from "@preact/signals";
import { basePath } from "../url";
import type { ErrorResponse } from "./types";

/** A failed request, with the aggregator's error message and hint. */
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

/** Set when the aggregator rejects a request because the session is invalid. */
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
  throw parseError(response.status, text);
}

/** Saves a response as a file and returns its headers. Throws a `RequestError` if it fails. */
export async function download(path: string, fileName: string): Promise<Headers> {
  const response = await send(path, { cache: "no-store" });
  if (!response.ok) throw parseError(response.status, await response.text());

  const link = document.createElement("a");
  link.href = URL.createObjectURL(await response.blob());
  link.download = fileName;
  link.click();
  URL.revokeObjectURL(link.href);
  return response.headers;
}

/** Increment this to make all components refetch their data, such as after a write. */
export const refreshCount = signal(0);

/** The message to display after a user action fails, or "". */
export const changeError = signal("");

/**
 * Sends a write request, then refreshes the page's data. On failure, displays "Failed to {action}"
 * and returns `null`.
 */
export async function change<T>(
  action: string,
  method: string,
  path: string,
  body?: unknown,
): Promise<T | null> {
  try {
    const response = await request<T>(method, path, body);
    changeError.value = "";
    refreshCount.value++;
    return response ?? ({} as T);
  } catch (error) {
    changeError.value = `Failed to ${action}: ${errorMessage(error)}`;
    return null;
  }
}

/** Formats an error's message and hint for display. */
export function errorMessage(error: unknown): string {
  return error instanceof RequestError ? `${error.message} ${error.hint}` : String(error);
}

/** When the client last fell back to a stale read because no leader responded, or `null`. */
export const staleAt = signal<number | null>(null);

/**
 * Fetches a path. If the cluster has no leader, falls back to a stale read from the connected
 * member and shows a warning banner.
 */
export async function get<T>(path: string, abort?: AbortSignal): Promise<T> {
  try {
    return await request<T>("GET", path, undefined, abort);
  } catch (error) {
    if (!(error instanceof RequestError && error.code === "unavailable")) throw error;

    const stalePath = `${path}${path.includes("?") ? "&" : "?"}consistency=stale`;
    const response = await request<T>("GET", stalePath, undefined, abort).catch(() =>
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
    throw new RequestError(0, "The aggregator is not responding.", "Retrying automatically.");
  }
}

/** Capitalizes an aggregator message and adds a final period. */
export const toSentence = (text: string) =>
  text && text.charAt(0).toUpperCase() + text.slice(1) + (/[.?]$/.test(text) ? "" : ".");

/**
 * Parses an error response body. The REST API sends an `ErrorResponse`, the Alertmanager-compatible
 * API sends a JSON string, and a proxy may send anything.
 */
function parseError(status: number, text: string): RequestError {
  try {
    const body: ErrorResponse | string = JSON.parse(text);
    if (typeof body === "string") return new RequestError(status, toSentence(body), "");
    return new RequestError(
      status,
      toSentence(body.error.message),
      toSentence(body.error.hint),
      body.error.code,
    );
  } catch {
    return new RequestError(status, `The server responded with status ${status}.`, "");
  }
}

/** Appends a query string to `path`, omitting empty values and repeating the name for arrays. */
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
