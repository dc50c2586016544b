/** Maps URL paths to pages. */
import type { ComponentType } from "preact";
import { ActivityPage } from "./activity";
import { AdminPage } from "./admin";
import { AlertPage, AlertsPage } from "./alerts";
import { AuditPage } from "./audit";
import { ClusterPage } from "./cluster";
import { HostsPage } from "./hosts";
import { HostPage } from "./hosts/host";
import { IncidentPage } from "./incident";
import { IncidentsPage } from "./incidents";
import { OverviewPage } from "./overview";
import { ReceiversPage } from "./receivers";
import { RulesPage } from "./rules";
import { SilencesPage } from "./silences";

export interface Page {
  name: string;
  path: string;
  /** The shortcut key that opens the page when pressed after `G`. */
  key: string;
  component: ComponentType;
  /** Whether the condition and time range carry over when the user switches to this page. */
  isSearch?: boolean;
}

/** The pages in the navigation bar, in display order. */
export const PAGES: Page[] = [
  { name: "Overview", path: "/", key: "o", component: OverviewPage, isSearch: true },
  { name: "Incidents", path: "/incidents", key: "i", component: IncidentsPage, isSearch: true },
  { name: "Alerts", path: "/alerts", key: "a", component: AlertsPage, isSearch: true },
  { name: "Hosts", path: "/hosts", key: "h", component: HostsPage },
  { name: "Silences", path: "/silences", key: "s", component: SilencesPage },
  { name: "Receivers", path: "/receivers", key: "r", component: ReceiversPage },
  { name: "Rules", path: "/rules", key: "u", component: RulesPage },
  { name: "Cluster", path: "/cluster", key: "c", component: ClusterPage },
];

/** Returns the page that handles a path. */
export function findPage(path: string): Page | undefined {
  if (path.startsWith("/alerts/"))
    return { name: "Alert", path: "/alerts", key: "", component: AlertPage };
  if (path.startsWith("/incidents/"))
    return { name: "Incident", path: "/incidents", key: "", component: IncidentPage };
  if (path.startsWith("/hosts/"))
    return { name: "Host", path: "/hosts", key: "", component: HostPage };
  if (path === "/activity") return { name: "Activity", path, key: "", component: ActivityPage };
  if (path === "/audit") return { name: "Audit log", path, key: "", component: AuditPage };
  if (path === "/admin") return { name: "Admin", path, key: "", component: AdminPage };
  return PAGES.find(
    (page) => page.path === path || (page.path !== "/" && path.startsWith(`${page.path}/`)),
  );
}
