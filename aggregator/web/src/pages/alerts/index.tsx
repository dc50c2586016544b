/** The Alerts page: findings or individual alerts that match a condition, and a details panel. */
import {
  CRITICAL_PRIORITIES,
  describeActivity,
  describeOutcome,
  field,
  priorityClass,
  resourceName,
} from "../../api/alerts";
import { useData } from "../../api/data";
import { statusText } from "../../api/incidents";
import { type Pages, RECENT_ROWS, usePages } from "../../api/pages";
import type { Alerts, Alert as AlertType, Finding, Findings, Histogram } from "../../api/types";
import { Facets } from "../../components/facets";
import { type Column, List } from "../../components/list";
import { Menu } from "../../components/menu";
import { SearchBar, searchPath, selectRange } from "../../components/search-bar";
import { Loader, Message, Notice } from "../../components/states";
import { Timeline } from "../../components/timeline";
import { clock, count, day, plural, sanitize } from "../../format";
import { useKeys } from "../../keys";
import { href, incidentUrl, param, path, setParams } from "../../url";
import { Alert } from "./alert";
import "./alerts.css";

/** A finding with its latest alert, or an individual alert. */
interface Row {
  id: string;
  finding: Finding | null;
  alert: AlertType | null;
}

/** Returns whether new rows appear immediately. Opening an alert pauses follow mode. */
const isFollowing = () => param("follow") !== "" && param("open") === "";
const isOldestFirst = () => param("by") === "alert" && param("order") === "oldest";

function toggleFollow() {
  setParams(
    param("follow")
      ? { follow: null }
      : { follow: "1", order: null, sort: null, to: null, open: null },
  );
}

export function AlertsPage() {
  return param("by") === "alert" ? <AlertsList /> : <FindingsList />;
}

/**
 * Lists one row per finding. Clicking a row opens the finding's latest alert. That alert's ID keeps
 * changing, so rows are keyed by fingerprint.
 */
function FindingsList() {
  const toRow = (finding: Finding): Row => ({
    id: finding.latest?.id ?? "",
    finding,
    alert: finding.latest,
  });
  const getRows = (page: Findings) => page.findings.map(toRow);

  const sort = param("sort") || "last_seen";
  const pages = usePages<Row, Findings>(
    searchPath("/findings", { sort }),
    getRows,
    getFingerprint,
    isFollowing(),
  );
  const total = pages.value && plural(pages.value.total, "distinct alert");

  return (
    <Layout
      pages={pages}
      isByFinding
      total={total ?? ""}
      getKey={getFingerprint}
      columns={FINDING_COLUMNS}
    />
  );
}

const getFingerprint = (row: Row) => row.finding?.fingerprint ?? row.id;
const getId = (row: Row) => row.id;

function AlertsList() {
  const getRows = (page: Alerts) =>
    page.alerts.map((alert): Row => ({ id: alert.id, finding: null, alert }));
  const pages = usePages<Row, Alerts>(
    searchPath("/alerts", { oldest_first: isOldestFirst() }),
    getRows,
    getId,
    isFollowing(),
  );
  return (
    <Layout pages={pages} isByFinding={false} total="" getKey={getId} columns={ALERT_COLUMNS} />
  );
}

const ACTIVITY_COLUMN: Column<Row> = {
  title: "Activity",
  class: "mono quiet only-wide",
  cell: ({ alert }) => sanitize(describeActivity(alert)),
  tooltip: ({ alert }) => sanitize(describeActivity(alert)),
};
const RULE_COLUMN: Column<Row> = {
  title: "Rule",
  width: 268,
  class: "rule",
  cell: ({ finding, alert }) => (
    <>
      {sanitize(finding?.rule ?? alert?.rule ?? "")}
      <small class="quiet only-narrow">
        {sanitize(finding?.resource ?? alert?.hostname ?? "")}
      </small>
    </>
  ),
  tooltip: ({ finding, alert }) => sanitize(finding?.rule ?? alert?.rule ?? ""),
};

/** Returns a finding's origin, or its resource if it has no incident. */
function originName({ finding }: Row): string {
  return sanitize(finding?.incident?.name ?? finding?.resource ?? "");
}

/** Shows the status of a finding's incident as a link. */
function IncidentLink({ finding: { incident, silence } }: { finding: Finding }) {
  if (!incident) return <>{silence && "silenced"}</>;

  const { id, status, classification, undelivered } = incident;
  return (
    <>
      <a href={href(incidentUrl(id))} tabIndex={-1}>
        {status ? statusText(status, classification) : "no triage needed"}
      </a>
      {undelivered.length > 0 && (
        <span class="bad" title={`Not delivered: ${undelivered.join(", ")}`}>
          , not delivered
        </span>
      )}
    </>
  );
}

const FINDING_COLUMNS: Column<Row>[] = [
  {
    title: "Last seen",
    sort: "last_seen",
    width: 78,
    class: "quiet",
    cell: ({ finding }) => finding && clock(finding.last_seen),
  },
  RULE_COLUMN,
  {
    title: "Where",
    width: 240,
    class: "quiet only-wide",
    cell: originName,
    tooltip: originName,
  },
  ACTIVITY_COLUMN,
  {
    title: "Count",
    sort: "alerts",
    width: 52,
    class: "num",
    cell: ({ finding }) => finding && finding.alerts > 1 && count(finding.alerts),
  },
  {
    title: "Incident",
    width: 140,
    class: "quiet only-wide",
    cell: ({ finding }) => finding && <IncidentLink finding={finding} />,
  },
];
const ALERT_COLUMNS: Column<Row>[] = [
  {
    title: "Time",
    sort: "last_seen",
    width: 100,
    class: "quiet",
    cell: ({ alert }) =>
      alert && <span title={alert.time}>{clock(alert.time) + alert.time.slice(19, 23)}</span>,
  },
  RULE_COLUMN,
  {
    title: "Host",
    width: 100,
    class: "quiet only-wide",
    cell: ({ alert }) => sanitize(alert?.hostname ?? ""),
  },
  {
    title: "Resource",
    width: 140,
    class: "quiet only-wide",
    cell: ({ alert }) =>
      alert && alert.hostname !== resourceName(alert) && sanitize(resourceName(alert)),
  },
  ACTIVITY_COLUMN,
  {
    title: "Outcome",
    width: 104,
    class: "quiet only-wide",
    cell: ({ alert }) => alert && describeOutcome(alert),
  },
];

function customColumns(): Column<Row>[] {
  return param("columns")
    .split(",")
    .filter(Boolean)
    .map((name) => ({
      title: name,
      class: "mono custom",
      cell: ({ alert }) => sanitize(field(alert, name)),
      tooltip: ({ alert }) => sanitize(field(alert, name)),
    }));
}

interface LayoutProps {
  pages: Pages<Row, Findings | Alerts>;
  isByFinding: boolean;
  total: string;
  getKey: (row: Row) => string;
  columns: Column<Row>[];
}

/** The layout shared by both lists: search bar, timeline, facets and details panel. */
function Layout({ pages, isByFinding, total, getKey, columns }: LayoutProps) {
  const histogram = useData<Histogram>(
    searchPath("/histogram", { steps: 180 }),
    isFollowing() ? 5_000 : 30_000,
  );
  // Date headings only make sense when sorting by time.
  const isByTime = !isByFinding || ["", "last_seen"].includes(param("sort"));

  // The `open` parameter is the ID of the alert in the details panel.
  const openId = param("open");
  const openIndex = pages.rows.findIndex((row) => row.id === openId);
  const openRow = pages.rows[openIndex];

  // Opening the panel adds a browser history entry, but moving between alerts doesn't.
  const replaceHistory = openId !== "";
  const open = (row: Row) => setParams({ open: row.id }, replaceHistory);

  useKeys({
    Escape: () => openId && setParams({ open: null }),
    ".": pages.showNew,
    f: toggleFollow,
  });

  // Findings can be sorted by several columns, but individual alerts only by time. Defaults are
  // omitted from the URL.
  const changeSort = (sort: string) => {
    if (isByFinding) setParams({ sort: sort === "last_seen" ? null : sort });
    else setParams({ order: isOldestFirst() ? null : "oldest", follow: null });
  };
  const hint = [total, histogram.value && describeTotal(histogram.value)];

  // The search bar reports invalid searches. `Loader` handles other errors and the loading state.
  const searchError =
    pages.error?.status === 400 ? `${pages.error.message} ${pages.error.hint}` : "";

  return (
    <>
      <SearchBar hint={hint.filter(Boolean).join(" in ")} error={searchError}>
        <button
          type="button"
          aria-pressed={isByFinding}
          onClick={() => setParams({ by: isByFinding ? "alert" : null, open: null })}
        >
          {isByFinding ? "Repeats combined" : "All alerts"}
        </button>
        <button
          type="button"
          role="switch"
          aria-checked={param("follow") !== ""}
          onClick={toggleFollow}
        >
          Follow <kbd>F</kbd>
        </button>
        <ExportMenu />
      </SearchBar>
      {histogram.value && (
        <section class="time" aria-label="Alerts over time">
          <Timeline histogram={histogram.value} height={44} onSelect={selectRange} />
        </section>
      )}
      <main class={openId ? "alerts-split has-panel" : "alerts-split"}>
        {!openId && <h1 class="sr-only">Alerts</h1>}
        {!openId && <Facets />}
        <div class="alerts-list">
          {pages.newRows.length > 0 && (
            <button type="button" class="new-rows" onClick={pages.showNew}>
              ↑ {describeNewRows(pages.newRows)} <kbd>.</kbd>
            </button>
          )}
          {histogram.value?.reason && (
            <Notice kind="notice">
              <p>Some alerts are missing: {histogram.value.reason}.</p>
            </Notice>
          )}
          {!searchError && (pages.error || !pages.value) && (
            <Loader data={pages}>{() => null}</Loader>
          )}
          {pages.rows.length === 0 && pages.value && !pages.isStale && <NoRows />}
          {pages.rows.length > 0 && (
            <List
              label={isByFinding ? "Distinct alerts" : "Alerts"}
              rows={pages.rows}
              // Only five columns fit next to the details panel.
              columns={openId ? columns.slice(0, 5) : [...columns, ...customColumns()]}
              getKey={getKey}
              getPriorityClass={(row) =>
                priorityClass(row.finding?.priority ?? row.alert?.priority ?? "debug")
              }
              getHeading={(row) =>
                isByTime ? day(row.finding?.last_seen ?? row.alert?.time ?? 0) : ""
              }
              topHeading={isByTime ? day(Date.now()) : ""}
              sort={(isByFinding && param("sort")) || "last_seen"}
              isAscending={isOldestFirst()}
              onSort={changeSort}
              openKey={openRow ? getKey(openRow) : ""}
              onOpen={open}
              onNearEnd={pages.loadMore}
              onIdleAtTop={() => pages.newRows.length > 0 && pages.showNew()}
            />
          )}
          {pages.rows.length > 0 && !openId && (
            <footer>
              <span>{plural(pages.rows.length, "row")} loaded</span>
              {pages.isComplete && (
                <span>Nothing {isOldestFirst() ? "newer" : "older"} in this time range</span>
              )}
            </footer>
          )}
        </div>
        {openId && (
          <div class="alerts-panel">
            <Alert
              id={openId}
              navigation={<Navigation rows={pages.rows} index={openIndex} open={open} />}
            />
          </div>
        )}
      </main>
    </>
  );
}

function describeTotal({ alerts, complete }: Histogram): string {
  const counts = Object.values(alerts).flat();
  const total = counts.reduce((sum, value) => sum + value, 0);
  return `${complete ? "" : "at least "}${plural(total, "alert")}`;
}

function describeNewRows(newRows: Row[]): string {
  const critical = newRows.filter(({ finding, alert }) =>
    CRITICAL_PRIORITIES.includes((finding ?? alert)?.priority ?? ""),
  ).length;
  const prefix = newRows.length === RECENT_ROWS ? "At least " : "";
  return `${prefix}${count(newRows.length)} new${critical ? `, ${critical} critical` : ""}`;
}

/** The previous, next and close buttons. `index` is -1 if the open alert isn't in `rows`. */
function Navigation({
  rows,
  index,
  open,
}: {
  rows: Row[];
  index: number;
  open: (row: Row) => void;
}) {
  const previous = rows[index - 1];
  const next = rows[index + 1];

  return (
    <>
      {index >= 0 && <span class="dim only-wide">{`${index + 1} of ${count(rows.length)}`}</span>}
      <button
        type="button"
        class="plain"
        title="Previous"
        disabled={!previous}
        onClick={() => previous && open(previous)}
      >
        <span aria-hidden="true">↑</span>
        <span class="sr-only">Previous</span> <kbd>K</kbd>
      </button>
      <button
        type="button"
        class="plain"
        title="Next"
        disabled={!next}
        onClick={() => next && open(next)}
      >
        <span aria-hidden="true">↓</span>
        <span class="sr-only">Next</span> <kbd>J</kbd>
      </button>
      <button
        type="button"
        class="plain"
        aria-label="Close"
        onClick={() => setParams({ open: null })}
      >
        ✕
      </button>
    </>
  );
}

function NoRows() {
  const condition = param("q");
  if (!condition) {
    return (
      <Message title="No alerts in this time range">
        <p>To trigger a test alert, run this on a monitored node:</p>
        <code>cat /etc/shadow</code>
      </Message>
    );
  }
  return (
    <Message title="No alerts match this condition">
      <p>Try a different condition or a wider time range.</p>
      <div class="buttons">
        <button type="button" onClick={() => setParams({ q: null })}>
          Clear condition
        </button>
        <button type="button" onClick={() => setParams({ since: "7days", from: null, to: null })}>
          Search the last 7 days
        </button>
      </div>
    </Message>
  );
}

function ExportMenu() {
  const columns = [
    "time",
    "priority",
    "rule",
    "hostname",
    ...param("columns").split(",").filter(Boolean),
  ].join(",");
  const exportUrl = (format: string) =>
    href(
      `/api${searchPath("/alerts/export", { format, columns: format === "csv" ? columns : "" })}`,
    );

  return (
    <Menu label="Export">
      <a href={exportUrl("ndjson")} download="alerts.ndjson">
        All matching alerts as NDJSON
      </a>
      <a href={exportUrl("csv")} download="alerts.csv">
        Basic and added columns as CSV
      </a>
    </Menu>
  );
}

/** The standalone alert page, which notifications link to. */
export function AlertPage() {
  const id = path.value.slice("/alerts/".length);
  const back = (
    <a class="button" href={href("/alerts")}>
      All alerts
    </a>
  );
  return (
    <main class="alert-page">
      <Alert id={param("open") || id} navigation={back} />
    </main>
  );
}
