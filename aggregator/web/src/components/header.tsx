/** The header of every page: links to the pages with their counts, the clock, and the user's menu. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useData } from "../api/data";
import { logOut, session } from "../api/session";
import { clusterStatus } from "../api/status";
import type { Agents, Silence, Status } from "../api/types";
import { dayClock, toggleUtc, visible, zoneName } from "../format";
import { areKeysActive, toggleKeys } from "../keys";
import { PAGES, type Page, pageOf } from "../pages";
import { href, link, path, sharedParams } from "../url";
import { isCommandMenuOpen } from "./command-menu";
import { Menu } from "./menu";
import "./header.css";

const REFRESH_MS = 15_000;

export function pageLink(page: Page): string {
  return link(page.path, page.isSearch ? sharedParams() : {});
}

/** Returns a badge with the number of components that are not healthy, or `null` if all are. */
function healthBadge(components: Status["components"]) {
  const unhealthy = components.filter(({ state }) => state !== "ok");
  if (unhealthy.length === 0) return null;

  const reasons = unhealthy.map(
    ({ name, state, since, reason }) => `${name}: ${state} since ${since}: ${reason}`,
  );
  const worst = unhealthy.some(({ state }) => state === "failed") ? "failed" : "degraded";
  return (
    <span class="n bad" title={reasons.map(visible).join("\n")}>
      {unhealthy.length} {worst}
    </span>
  );
}

/** A user with a scope gets only the part of the name before the slash. */
const isReceiver = ({ name }: Status["components"][number]) => name.split("/")[0] === "receiver";

/** The bar at the top of every page: links with badges, the clock, and the menus. */
export function Header() {
  // Only the counts of the agents are needed, not their list.
  const agents = useData<Agents>("/v1/agents?limit=1", REFRESH_MS).value;
  const silences = useData<Silence[]>("/v2/silences", REFRESH_MS).value;
  const status = useData<Status>("/v1/status", REFRESH_MS).value;

  // The header is on every page, so it loads the status for all other components too.
  useLayoutEffect(() => {
    clusterStatus.value = status;
  }, [status]);

  const components = status?.components ?? [];
  // A rejected agent delivers no alerts either.
  const offline = (agents?.counts.offline ?? 0) + (agents?.counts.rejected ?? 0);
  const active = silences?.filter(({ status }) => status.state === "active").length ?? 0;
  // The badges next to the links, by the name of the page.
  const badges: Record<string, preact.ComponentChild> = {
    Silences: active > 0 && <span class="n">{active}</span>,
    Agents: offline > 0 && <span class="n bad">{offline} offline</span>,
    Receivers: healthBadge(components.filter(isReceiver)),
    Cluster: healthBadge(components.filter((component) => !isReceiver(component))),
  };

  const current = pageOf(path.value)?.path;
  const pages = useRef<HTMLElement>(null);
  // On a phone not all links fit, so the link of the current page is scrolled into view.
  useEffect(() => {
    const link = pages.current?.querySelector<HTMLElement>("[aria-current]");
    if (link) pages.current?.scrollTo({ left: link.offsetLeft - innerWidth / 2 });
  }, [current]);

  return (
    <header class="bar">
      <a class="brand" href={href("/")}>
        <svg viewBox="0 0 15 16" aria-hidden="true">
          <path d="M0 0h15v3H0zM0 4.5h12v3H0zM0 9h8v3H0zM0 13.5h4V16H0z" />
        </svg>
        Tiercel
      </a>
      <nav ref={pages} aria-label="Pages">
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
      title={`${new Date(now).toUTCString()}. Click or press U to switch to UTC`}
      onClick={toggleUtc}
    >
      <time dateTime={new Date(now).toISOString()}>{dayClock(now)}</time> {zoneName()}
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

/**
 * The menu with the user's name, settings and logout. Only a session of the kind "user" can be
 * ended, not one from a certificate or token. A click on a `data-close` button closes the menu.
 */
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
      <Menu label={visible(display_name)}>
        {name !== display_name && <p class="dim">User {name}</p>}
        <p class="dim">Role {role}</p>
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
        <button type="button" aria-pressed={areKeysActive.value} onClick={toggleKeys}>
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
