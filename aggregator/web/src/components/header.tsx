/** The global header: navigation links with badges, the clock and the user menu. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useData } from "../api/data";
import { logOut, session } from "../api/session";
import { clusterStatus } from "../api/status";
import type { Agents, Silence, Status } from "../api/types";
import { dateTime, sanitize, toggleUtc, zoneName } from "../format";
import { areShortcutsEnabled, toggleShortcuts } from "../keys";
import { findPage, PAGES, type Page } from "../pages";
import { href, link, path, sharedParams } from "../url";
import { isCommandMenuOpen } from "./command-menu";
import { Menu } from "./menu";
import "./header.css";

const REFRESH_MS = 15_000;

export function pageLink(page: Page): string {
  return link(page.path, page.isSearch ? sharedParams() : {});
}

/** Returns a badge that counts unhealthy components, or `null` if there are none. */
function healthBadge(components: Status["components"]) {
  const unhealthy = components.filter(({ state }) => state !== "ok");
  if (unhealthy.length === 0) return null;

  const reasons = unhealthy.map(
    ({ name, state, since, reason }) => `${name}: ${state} since ${since}: ${reason}`,
  );
  const worst = unhealthy.some(({ state }) => state === "failed") ? "failed" : "degraded";
  return (
    <span class="badge bad" title={reasons.map(sanitize).join("\n")}>
      {unhealthy.length} {worst}
    </span>
  );
}

const isReceiver = ({ kind }: Status["components"][number]) => kind === "receiver";

export function Header() {
  // Only the counts are needed, not the agent list.
  const agents = useData<Agents>("/v1/agents?limit=1", REFRESH_MS).value;
  const silences = useData<Silence[]>("/v2/silences", REFRESH_MS).value;
  const status = useData<Status>("/v1/status", REFRESH_MS).value;

  // The header is on every page, so it fetches the status on behalf of other components.
  useLayoutEffect(() => {
    clusterStatus.value = status;
  }, [status]);

  const components = status?.components ?? [];
  // Count rejected agents as offline, since they can't deliver alerts either.
  const offline = (agents?.counts.offline ?? 0) + (agents?.counts.rejected ?? 0);
  const activeSilences = silences?.filter(({ status }) => status.state === "active").length ?? 0;
  // Keyed by page name.
  const badges: Record<string, preact.ComponentChild> = {
    Silences: activeSilences > 0 && <span class="badge">{activeSilences}</span>,
    Hosts: offline > 0 && <span class="badge bad">{offline} offline</span>,
    Receivers: healthBadge(components.filter(isReceiver)),
    Cluster: healthBadge(components.filter((component) => !isReceiver(component))),
  };

  const current = findPage(path.value)?.path;
  const nav = useRef<HTMLElement>(null);
  // The links overflow on phones, so scroll the current one into view.
  useEffect(() => {
    const link = nav.current?.querySelector<HTMLElement>("[aria-current]");
    if (link) nav.current?.scrollTo({ left: link.offsetLeft - innerWidth / 2 });
  }, [current]);

  return (
    <header class="bar">
      <a class="brand" href={href("/")}>
        <svg viewBox="0 0 15 16" aria-hidden="true">
          <path d="M0 0h15v3H0zM0 4.5h12v3H0zM0 9h8v3H0zM0 13.5h4V16H0z" />
        </svg>
        Tiercel
      </a>
      <nav ref={nav} aria-label="Pages">
        {PAGES.map((page) => (
          <a
            key={page.path}
            href={href(pageLink(page))}
            aria-current={page.path === current ? "page" : undefined}
          >
            {page.name} {badges[page.name]}
          </a>
        ))}
      </nav>
      <div class="end">
        <Clock />
        <button type="button" class="plain" onClick={() => (isCommandMenuOpen.value = true)}>
          Go to <kbd>Ctrl K</kbd>
        </button>
        <UserMenu />
      </div>
    </header>
  );
}

function Clock() {
  const [now, setNow] = useState(Date.now());
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return (
    <button
      type="button"
      class="plain clock"
      title={`${new Date(now).toUTCString()}. Click or press U to toggle UTC`}
      onClick={toggleUtc}
    >
      <time dateTime={new Date(now).toISOString()}>{dateTime(now)}</time> {zoneName()}
    </button>
  );
}

const THEMES = [
  ["", "System theme"],
  ["light", "Light theme"],
  ["dark", "Dark theme"],
] as const;

export function applyTheme(theme = localStorage.getItem("theme") ?? ""): void {
  localStorage.setItem("theme", theme);
  if (theme) document.documentElement.dataset.theme = theme;
  else delete document.documentElement.dataset.theme;
}

/** Omits the logout buttons for certificate and token sessions, which can't log out. */
function UserMenu() {
  const [theme, setTheme] = useState(localStorage.getItem("theme") ?? "");
  const { name, display_name, role, kind } = session.value ?? {
    name: "",
    display_name: "",
    role: "",
    kind: "",
  };

  return (
    <div class="user">
      <Menu label={sanitize(display_name)}>
        {name !== display_name && <p class="dim">User: {name}</p>}
        <p class="dim">Role: {role}</p>
        <a href={href("/admin")}>{role === "admin" ? "Users and tokens" : "Password and tokens"}</a>
        {THEMES.map(([value, label]) => (
          <button
            key={value}
            type="button"
            aria-pressed={theme === value}
            onClick={() => {
              applyTheme(value);
              setTheme(value);
            }}
          >
            {label}
          </button>
        ))}
        <button type="button" aria-pressed={areShortcutsEnabled.value} onClick={toggleShortcuts}>
          Single-key shortcuts
        </button>
        {kind === "user" && (
          <>
            <button type="button" data-close onClick={() => logOut({ everywhere: false })}>
              Log out
            </button>
            <button type="button" data-close onClick={() => logOut({ everywhere: true })}>
              Log out everywhere
            </button>
          </>
        )}
      </Menu>
    </div>
  );
}
