/** Client-side navigation, link builders, and the page state that is stored in the URL. */
import { computed, signal } from "@preact/signals";

const scriptPath = new URL(import.meta.url).pathname;
/**
 * The path prefix that the UI is served under, without a trailing slash. Derived from the script
 * URL, `BASE/assets/...`.
 */
export const basePath = scriptPath.slice(0, Math.max(0, scriptPath.lastIndexOf("/assets/")));

export interface UrlState {
  /** Relative to the base path. */
  path: string;
  params: URLSearchParams;
}

function readLocation(): UrlState {
  return {
    path: decodeURI(location.pathname.slice(basePath.length)) || "/",
    params: new URLSearchParams(location.search),
  };
}

const current = signal<UrlState>(
  typeof location === "undefined" ? { path: "/", params: new URLSearchParams() } : readLocation(),
);

export const path = computed(() => current.value.path);
export const params = computed(() => current.value.params);

/** Returns a URL parameter, or "" if it's missing. */
export function param(name: string): string {
  return params.value.get(name) ?? "";
}

/** Navigates to a page. With `replace`, no browser history entry is added. */
export function navigate(to: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", basePath + to);
  current.value = readLocation();
}

export type ParamChanges = Record<string, string | string[] | null>;

/** Returns the current URL with updated parameters. An empty value removes the parameter. */
export function withParams(changes: ParamChanges, state: UrlState = current.value): string {
  const next = new URLSearchParams(state.params);
  for (const [name, value] of Object.entries(changes)) {
    next.delete(name);
    for (const item of Array.isArray(value) ? value : [value]) if (item) next.append(name, item);
  }
  return link(state.path, next);
}

export function setParams(changes: ParamChanges, replace = false): void {
  navigate(withParams(changes), replace);
}

/** Updates parameters without adding a browser history entry, such as while the user types. */
export function replaceParams(changes: ParamChanges): void {
  setParams(changes, true);
}

/** Builds a URL, leaving `/`, `,` and `:` unescaped for readability. */
export function link(path: string, params: URLSearchParams | Record<string, string>): string {
  const query = new URLSearchParams(params)
    .toString()
    .replaceAll("%2F", "/")
    .replaceAll("%2C", ",")
    .replaceAll("%3A", ":");
  return encodeURI(path) + (query && `?${query}`);
}

/** Returns the parameters that carry over between Overview, Incidents and Alerts. */
export function sharedParams(): Record<string, string> {
  const names = ["q", "since", "from", "to"];
  return Object.fromEntries(names.flatMap((name) => (param(name) ? [[name, param(name)]] : [])));
}

/** Returns the default time range, which is longer for incidents because they're rarer. */
export function defaultSince(): string {
  return path.value === "/incidents" ? "30days" : "24h";
}

export function timeRange(): { since: string; until: string } {
  return { since: param("from") || param("since") || defaultSince(), until: param("to") };
}

/** Prepends the base path for use in an `href` attribute. */
export function href(to: string): string {
  return basePath + to;
}

export function incidentUrl(id: string): string {
  return `/incidents/${id}`;
}

export function hostUrl(hostname: string): string {
  return link(`/hosts/${hostname}`, {});
}

/** Returns the URL of the activity around a journal entry. */
export function activityUrl(host: string, entry: string): string {
  return link("/activity", { host, entry });
}

/** Returns the URL of the silence form, prefilled with `matchers`. */
export function newSilenceUrl(matchers: string[]): string {
  const values = new URLSearchParams(matchers.map((matcher) => ["new", matcher]));
  return link("/silences", values);
}

/** Returns the URL that lists a finding's alerts. */
export function findingUrl(fingerprint: string): string {
  return link("/alerts", { by: "alert", since: "30days", q: `fingerprint = ${fingerprint}` });
}

/** Returns a link to the alerts that match condition `q` in a time range, oldest first. */
export function alertsHref(q: string, from: string, to = ""): string {
  return href(link("/alerts", { by: "alert", order: "oldest", q, from, ...(to && { to }) }));
}

/**
 * Returns the redirect target for a short or legacy URL, or `null` for any other URL. Handles
 * `/findings/FINGERPRINT`, `/#rule=...`, `/silences#match=...`, `/live`, `/outbox` and
 * `/notifications`.
 */
export function redirectTarget(path: string, hash: string): string | null {
  if (path.startsWith("/findings/")) return findingUrl(path.slice("/findings/".length));
  if (path === "/live") return link("/alerts", { ...sharedParams(), by: "alert", follow: "1" });
  if (path === "/outbox" || path === "/notifications") return "/receivers";

  const legacy = new URLSearchParams(hash.slice(1));
  if (path === "/silences" && legacy.has("match")) return newSilenceUrl(legacy.getAll("match"));

  if (path === "/" && [...legacy].length > 0 && !legacy.has("link")) {
    const terms = [...legacy].filter(
      ([name, value]) => value && !["since", "until", "text"].includes(name),
    );
    const condition = terms
      .map(([name, value]) => `${name} = ${JSON.stringify(value)}`)
      .join(" and ");
    return link("/alerts", { q: condition || (legacy.get("text") ?? "") });
  }

  return null;
}

/** Handles internal links without a full page load. */
export function interceptLinks(): void {
  // Handle the Back and Forward buttons.
  addEventListener("popstate", () => {
    current.value = readLocation();
  });

  document.addEventListener("click", (event) => {
    // Only intercept plain left clicks. Leave new tabs and downloads to the browser.
    const anchor = (event.target as Element).closest?.("a");
    const isPlainClick =
      event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
    if (
      !anchor ||
      !isPlainClick ||
      event.defaultPrevented ||
      anchor.target ||
      anchor.hasAttribute("download")
    )
      return;

    const url = new URL(anchor.href);
    const isInternal = url.origin === location.origin && url.pathname.startsWith(`${basePath}/`);
    if (!isInternal || url.pathname.startsWith(`${basePath}/api/`)) return;

    event.preventDefault();
    navigate(url.pathname.slice(basePath.length) + url.search);
  });
}
