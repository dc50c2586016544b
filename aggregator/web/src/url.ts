/** The URL is the state of every page: condition, time range, columns and the opened alert. */
import { computed, signal } from "@preact/signals";

const script = new URL(import.meta.url).pathname;
/**
 * The path below which the UI is served, without a final slash. It is derived from the script's
 * URL, which is `BASE/assets/...`.
 */
export const basePath = script.slice(0, Math.max(0, script.lastIndexOf("/assets/")));

export interface Place {
  /** Path below the base path. */
  path: string;
  params: URLSearchParams;
}

function read(): Place {
  return {
    path: decodeURI(location.pathname.slice(basePath.length)) || "/",
    params: new URLSearchParams(location.search),
  };
}

const current = signal<Place>(
  typeof location === "undefined" ? { path: "/", params: new URLSearchParams() } : read(),
);

export const path = computed(() => current.value.path);
export const params = computed(() => current.value.params);

/** Returns a parameter of the URL, or an empty text. */
export function param(name: string): string {
  return params.value.get(name) ?? "";
}

/** Opens a page. `replace` changes the URL without a new step for the Back button. */
export function navigate(to: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", basePath + to);
  current.value = read();
}

export type Changes = Record<string, string | string[] | null>;

/** Returns the URL of the current page with changed parameters. An empty value removes one. */
export function withParams(changes: Changes, place: Place = current.value): string {
  const next = new URLSearchParams(place.params);
  for (const [name, value] of Object.entries(changes)) {
    next.delete(name);
    for (const item of Array.isArray(value) ? value : [value]) if (item) next.append(name, item);
  }
  return link(place.path, next);
}

export function setParams(changes: Changes, replace = false): void {
  navigate(withParams(changes), replace);
}

/** Changes parameters without a new step for the Back button, as inputs do while being edited. */
export function replaceParams(changes: Changes): void {
  setParams(changes, true);
}

/** Joins a path and parameters to a URL. `/`, `,` and `:` are not escaped, to keep it readable. */
export function link(path: string, params: URLSearchParams | Record<string, string>): string {
  const query = new URLSearchParams(params)
    .toString()
    .replaceAll("%2F", "/")
    .replaceAll("%2C", ",")
    .replaceAll("%3A", ":");
  return encodeURI(path) + (query && `?${query}`);
}

/** Parameters that stay when switching between Overview, Incidents and Alerts. */
export function sharedParams(): Record<string, string> {
  const names = ["q", "since", "from", "to"];
  return Object.fromEntries(names.flatMap((name) => (param(name) ? [[name, param(name)]] : [])));
}

/** Returns the time range of a page without parameters. Incidents are rarer than alerts. */
export function defaultSince(): string {
  return path.value === "/incidents" ? "30days" : "24h";
}

/** Returns the time range of the page. */
export function timeRange(): { since: string; until: string } {
  return { since: param("from") || param("since") || defaultSince(), until: param("to") };
}

/** Prepends the base path, as the `href` of a link needs it. */
export function href(to: string): string {
  return basePath + to;
}

export function incidentUrl(id: string): string {
  return `/incidents/${id}`;
}

/** Returns the URL of the form for a new silence, filled in with these values. */
export function newSilenceUrl(matchers: string[]): string {
  const values = new URLSearchParams(matchers.map((matcher) => ["new", matcher]));
  return link("/silences", values);
}

/** Returns the URL of the list with the alerts of one finding. */
export function findingUrl(fingerprint: string): string {
  return link("/alerts", { by: "alert", since: "30days", q: `fingerprint = ${fingerprint}` });
}

/** Returns a link to the alerts that match the condition `q` in a time range, the oldest first. */
export function alertsHref(q: string, from: string, to = ""): string {
  return href(link("/alerts", { by: "alert", order: "oldest", q, from, ...(to && { to }) }));
}

/**
 * Returns the target of a short or former URL, or `null` for any other URL. These URLs are
 * `/findings/FINGERPRINT`, `/#rule=...`, `/silences#match=...`, `/live`, `/outbox` and
 * `/notifications`.
 */
export function redirectOf(path: string, hash: string): string | null {
  if (path.startsWith("/findings/")) return findingUrl(path.slice("/findings/".length));
  if (path === "/live") return link("/alerts", { ...sharedParams(), by: "alert", follow: "1" });
  if (path === "/outbox" || path === "/notifications") return "/receivers";

  const old = new URLSearchParams(hash.slice(1));
  if (path === "/silences" && old.has("match")) return newSilenceUrl(old.getAll("match"));

  if (path === "/" && [...old].length > 0 && !old.has("link")) {
    const terms = [...old].filter(
      ([name, value]) => value && !["since", "until", "text"].includes(name),
    );
    const condition = terms
      .map(([name, value]) => `${name} = ${JSON.stringify(value)}`)
      .join(" and ");
    return link("/alerts", { q: condition || (old.get("text") ?? "") });
  }

  return null;
}

/** Follows links within the UI without loading a page. */
export function interceptLinks(): void {
  // The Back and Forward buttons change the URL, from which the current page is read.
  addEventListener("popstate", () => {
    current.value = read();
  });

  document.addEventListener("click", (event) => {
    // Only a plain left click is taken over. New tabs and downloads are left to the browser.
    const anchor = (event.target as Element).closest?.("a");
    const isPlain =
      event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
    if (
      !anchor ||
      !isPlain ||
      event.defaultPrevented ||
      anchor.target ||
      anchor.hasAttribute("download")
    )
      return;

    const url = new URL(anchor.href);
    const isOurs = url.origin === location.origin && url.pathname.startsWith(`${basePath}/`);
    if (!isOurs || url.pathname.startsWith(`${basePath}/api/`)) return;

    event.preventDefault();
    navigate(url.pathname.slice(basePath.length) + url.search);
  });
}
