/** Alerts: findings or single alerts that match a condition, and one of them opened. */
import {
  activityOf,
  CRITICAL_PRIORITIES,
  field,
  outcomeOf,
  priorityClass,
  resourceOf,
} from "../../api/alerts";
import { useData } from "../../api/data";
import { statusText } from "../../api/incidents";
import { type Pages, RECENT_ROWS, usePages } from "../../api/pages";
import type { Alerts, Alert as AlertType, Finding, Findings, Histogram } from "../../api/types";
import { Facets } from "../../components/facets";
import { type Column, List } from "../../components/list";
import { Menu } from "../../components/menu";
import { alertsPath, SearchBar, selectRange } from "../../components/search-bar";
import { Loaded, Message, Notice } from "../../components/states";
import { Timeline } from "../../components/timeline";
import { clock, count, day, plural, visible } from "../../format";
import { useKeys } from "../../keys";
import { href, incidentUrl, param, path, setParams } from "../../url";
import { Alert } from "./alert";
import "./alerts.css";

/** A row of the list: a finding with its latest alert, or a single alert. */
interface Row {
  id: string;
  finding: Finding | null;
  alert: AlertType | null;
}

/** Returns whether new rows appear at once. Opening an alert pauses that. */
const isFollowed = () => param("follow") !== "" && param("open") === "";
const isOldestFirst = () => param("by") === "alert" && param("order") === "oldest";

function toggleFollow() {
  setParams(
    param("follow")
      ? { follow: null }
      : { follow: "1", order: null, sort: null, to: null, open: null },
  );
}

export function AlertsPage() {
  return param("by") === "alert" ? <SingleAlerts /> : <FindingsList />;
}

/**
 * The list with one row for each finding. A row has the ID of the finding's latest alert, which a
 * click opens. Rows are keyed by fingerprint, because that ID changes with each new alert.
 */
function FindingsList() {
  const rowOf = (finding: Finding): Row => ({
    id: finding.latest?.id ?? "",
    finding,
    alert: finding.latest,
  });
  const rowsOf = (page: Findings) => page.findings.map(rowOf);

  const sort = param("sort") || "last_seen";
  const pages = usePages<Row, Findings>(
    alertsPath("/findings", { sort }),
    rowsOf,
    fingerprintOf,
    isFollowed(),
  );
  const total = pages.value && plural(pages.value.total, "finding");

  return (
    <Layout
      pages={pages}
      isByFinding
      total={total ?? ""}
      keyOf={fingerprintOf}
      columns={FINDING_COLUMNS}
    />
  );
}

const fingerprintOf = (row: Row) => row.finding?.fingerprint ?? row.id;
const idOf = (row: Row) => row.id;

function SingleAlerts() {
  const rowsOf = (page: Alerts) =>
    page.alerts.map((alert): Row => ({ id: alert.id, finding: null, alert }));
  const pages = usePages<Row, Alerts>(
    alertsPath("/alerts", { oldest_first: isOldestFirst() }),
    rowsOf,
    idOf,
    isFollowed(),
  );
  return <Layout pages={pages} isByFinding={false} total="" keyOf={idOf} columns={ALERT_COLUMNS} />;
}

const activity: Column<Row> = {
  title: "Activity",
  class: "mono quiet only-wide",
  cell: ({ alert }) => visible(activityOf(alert)),
  text: ({ alert }) => visible(activityOf(alert)),
};
const rule: Column<Row> = {
  title: "Rule",
  width: 268,
  class: "rule",
  cell: ({ finding, alert }) => (
    <>
      {visible(finding?.rule ?? alert?.rule ?? "")}
      <small class="quiet only-narrow">{visible(finding?.resource ?? alert?.hostname ?? "")}</small>
    </>
  ),
  text: ({ finding, alert }) => visible(finding?.rule ?? alert?.rule ?? ""),
};

/** Returns the origin of a finding. A finding without an incident has only its resource. */
function originOf({ finding }: Row): string {
  return visible(finding?.incident?.name ?? finding?.resource ?? "");
}

/** Links to the incident of a finding, with the status of that incident as its text. */
function IncidentLink({ finding: { incident, silence } }: { finding: Finding }) {
  if (!incident) return <>{silence && "silenced"}</>;

  const { id, status, classification, undelivered } = incident;
  return (
    <>
      <a href={href(incidentUrl(id))} tabIndex={-1}>
        {status ? statusText(status, classification) : "needs no decision"}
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
  rule,
  {
    title: "Origin",
    width: 240,
    class: "quiet only-wide",
    cell: originOf,
    text: originOf,
  },
  activity,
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
  rule,
  {
    title: "Host",
    width: 100,
    class: "quiet only-wide",
    cell: ({ alert }) => visible(alert?.hostname ?? ""),
  },
  {
    title: "Resource",
    width: 140,
    class: "quiet only-wide",
    cell: ({ alert }) =>
      alert && alert.hostname !== resourceOf(alert) && visible(resourceOf(alert)),
  },
  activity,
  {
    title: "Outcome",
    width: 104,
    class: "quiet only-wide",
    cell: ({ alert }) => alert && outcomeOf(alert),
  },
];

function customColumns(): Column<Row>[] {
  return param("columns")
    .split(",")
    .filter(Boolean)
    .map((name) => ({
      title: name,
      class: "mono custom",
      cell: ({ alert }) => visible(field(alert, name)),
      text: ({ alert }) => visible(field(alert, name)),
    }));
}

interface LayoutProps {
  pages: Pages<Row, Findings | Alerts>;
  isByFinding: boolean;
  total: string;
  keyOf: (row: Row) => string;
  columns: Column<Row>[];
}

/**
 * The page around the list of findings or of single alerts: search bar, timeline, facets, and the
 * opened alert. `pages.fresh` are rows that have arrived but are not in the list yet.
 */
function Layout({ pages, isByFinding, total, keyOf, columns }: LayoutProps) {
  // The chart has 180 bars. It is reloaded more often while the list follows new alerts.
  const histogram = useData<Histogram>(
    alertsPath("/histogram", { steps: 180 }),
    isFollowed() ? 5_000 : 30_000,
  );
  // Rows get headings with their day only if they are sorted by time.
  const isByTime = !isByFinding || ["", "last_seen"].includes(param("sort"));

  // The parameter `open` is the ID of the alert that is shown beside the list.
  const opened = param("open");
  const openedIndex = pages.rows.findIndex((row) => row.id === opened);
  const openedRow = pages.rows[openedIndex];

  // Only the first opened alert adds a step for the Back button, not each move to another one.
  const replacesHistory = opened !== "";
  const open = (row: Row) => setParams({ open: row.id }, replacesHistory);

  useKeys({
    Escape: () => opened && setParams({ open: null }),
    ".": pages.showNew,
    f: toggleFollow,
  });

  // Findings can be sorted by several columns, while single alerts can only be reversed. `null`
  // removes a parameter from the URL, which selects its default.
  const changeSort = (sort: string) => {
    if (isByFinding) setParams({ sort: sort === "last_seen" ? null : sort });
    else setParams({ order: isOldestFirst() ? null : "oldest", follow: null });
  };
  const hint = [total, histogram.value && describeTotal(histogram.value)];

  // The search bar shows why a search is invalid. `Loaded` shows other errors, or a placeholder.
  const invalid = pages.error?.status === 400 ? `${pages.error.message} ${pages.error.hint}` : "";

  return (
    <>
      <SearchBar hint={hint.filter(Boolean).join(" in ")} error={invalid}>
        <button
          type="button"
          aria-pressed={isByFinding}
          onClick={() => setParams({ by: isByFinding ? "alert" : null, open: null })}
        >
          {isByFinding ? "Findings" : "All alerts"}
        </button>
        <button
          type="button"
          role="switch"
          aria-checked={param("follow") !== ""}
          onClick={toggleFollow}
        >
          Follow <kbd>F</kbd>
        </button>
        <Export />
      </SearchBar>
      {histogram.value && (
        <section class="time" aria-label="Alerts over time">
          <Timeline histogram={histogram.value} height={44} onSelect={selectRange} />
        </section>
      )}
      <main class={opened ? "alerts-split opened" : "alerts-split"}>
        {!opened && <h1 class="vh">Alerts</h1>}
        {!opened && <Facets />}
        <div class="alerts-list">
          {pages.fresh.length > 0 && (
            <button type="button" class="new-rows" onClick={pages.showNew}>
              ↑ {describeNew(pages.fresh)} <kbd>.</kbd>
            </button>
          )}
          {histogram.value?.reason && (
            <Notice kind="notice">
              <p>Not all alerts are included: {histogram.value.reason}.</p>
            </Notice>
          )}
          {!invalid && (pages.error || !pages.value) && <Loaded data={pages}>{() => null}</Loaded>}
          {pages.rows.length === 0 && pages.value && !pages.isStale && <NoRows />}
          {pages.rows.length > 0 && (
            <List
              label={isByFinding ? "Findings" : "Alerts"}
              rows={pages.rows}
              // Beside an opened alert there is room for only five columns.
              columns={opened ? columns.slice(0, 5) : [...columns, ...customColumns()]}
              keyOf={keyOf}
              rowClass={(row) =>
                priorityClass(row.finding?.priority ?? row.alert?.priority ?? "debug")
              }
              groupOf={(row) =>
                isByTime ? day(row.finding?.last_seen ?? row.alert?.time ?? 0) : ""
              }
              firstGroup={isByTime ? day(Date.now()) : ""}
              sort={(isByFinding && param("sort")) || "last_seen"}
              isAscending={isOldestFirst()}
              onSort={changeSort}
              opened={openedRow ? keyOf(openedRow) : ""}
              onOpen={open}
              onEnd={pages.more}
              onIdleAtTop={() => pages.fresh.length > 0 && pages.showNew()}
            />
          )}
          {pages.rows.length > 0 && !opened && (
            <footer>
              <span>{plural(pages.rows.length, "row")} loaded</span>
              {pages.isComplete && (
                <span>Nothing {isOldestFirst() ? "newer" : "older"} in this time range</span>
              )}
            </footer>
          )}
        </div>
        {opened && (
          <div class="alerts-opened">
            <Alert
              id={opened}
              navigation={<Navigation rows={pages.rows} index={openedIndex} open={open} />}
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

function describeNew(fresh: Row[]): string {
  const critical = fresh.filter(({ finding, alert }) =>
    CRITICAL_PRIORITIES.includes((finding ?? alert)?.priority ?? ""),
  ).length;
  const least = fresh.length === RECENT_ROWS ? "At least " : "";
  return `${least}${count(fresh.length)} new${critical ? `, ${critical} critical` : ""}`;
}

/**
 * The buttons that move from the opened alert to its neighbours, or close it. `index` is its
 * position in `rows`, or -1 if it is not among them.
 */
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
        <span class="vh">Previous</span> <kbd>K</kbd>
      </button>
      <button
        type="button"
        class="plain"
        title="Next"
        disabled={!next}
        onClick={() => next && open(next)}
      >
        <span aria-hidden="true">↓</span>
        <span class="vh">Next</span> <kbd>J</kbd>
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
      <p>The condition excludes all alerts of the selected time range.</p>
      <div class="buttons">
        <button type="button" onClick={() => setParams({ q: null })}>
          Remove the condition
        </button>
        <button type="button" onClick={() => setParams({ since: "7days", from: null, to: null })}>
          Search the last 7 days
        </button>
      </div>
    </Message>
  );
}

function Export() {
  const columns = [
    "time",
    "priority",
    "rule",
    "hostname",
    ...param("columns").split(",").filter(Boolean),
  ].join(",");
  const target = (format: string) =>
    href(
      `/api${alertsPath("/alerts/export", { format, columns: format === "csv" ? columns : "" })}`,
    );

  return (
    <Menu label="Export">
      <a href={target("ndjson")} download="alerts.ndjson">
        All matching alerts as NDJSON
      </a>
      <a href={target("csv")} download="alerts.csv">
        Visible columns as CSV
      </a>
    </Menu>
  );
}

/** One alert as a page of its own. Notifications link here. */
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
