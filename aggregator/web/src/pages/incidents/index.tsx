/** The Incidents page: current and past incidents, filtered by status, verdict and assignee. */
import { priorityClass } from "../../api/alerts";
import { describeRules, EXPIRED_EXPLANATION, statusText, VERDICTS } from "../../api/incidents";
import { usePages } from "../../api/pages";
import { session } from "../../api/session";
import type { Incident, Incidents } from "../../api/types";
import { type Column, List } from "../../components/list";
import { SearchBar, searchPath } from "../../components/search-bar";
import { Loader, Message } from "../../components/states";
import { count, day, hourMinute, humanize, plural, sanitize, shortTime } from "../../format";
import { useKeys } from "../../keys";
import { href, incidentUrl, navigate, param, setParams } from "../../url";
import "./incidents.css";

const STATUSES = ["open", "acknowledged", "resolved", "expired"];

/** The list is sorted by latest alert unless the URL specifies priority order. */
const isByTime = () => param("sort") !== "priority";

const COLUMNS: Column<Incident>[] = [
  {
    title: "Last alert",
    sort: "last_seen",
    width: 92,
    class: "quiet only-wide",
    cell: ({ last_seen }) => (isByTime() ? hourMinute(last_seen) : shortTime(last_seen)),
  },
  {
    title: "Priority",
    sort: "priority",
    width: 84,
    class: "quiet only-wide",
    cell: ({ priority }) => priority,
  },
  {
    title: "Where",
    width: 330,
    class: "rule",
    cell: (incident) => (
      <>
        <a href={href(incidentUrl(incident.id))} tabIndex={-1}>
          {sanitize(incident.name)}
        </a>
        <small class="quiet only-narrow">
          {shortTime(incident.last_seen)}, {statusText(incident.status, incident.classification)}:{" "}
          {describeRules(incident)}
        </small>
      </>
    ),
    tooltip: ({ name }) => sanitize(name),
  },
  { title: "Rules", class: "quiet only-wide", cell: describeRules, tooltip: describeRules },
  { title: "Alerts", width: 84, class: "num only-wide", cell: ({ alerts }) => count(alerts) },
  {
    title: "Status",
    width: 176,
    class: "quiet only-wide",
    cell: ({ status, classification }) => (
      <span class={classification === "true_positive" ? "bad" : ""}>
        {statusText(status, classification)}
      </span>
    ),
  },
  {
    title: "Assignee",
    width: 110,
    class: "quiet only-wide",
    cell: ({ assignee }) => sanitize(assignee ?? ""),
  },
];

/** The `status`, `verdict`, `assignee` and `group` filters are stored in the URL. */
export function IncidentsPage() {
  const filters = {
    status: param("status"),
    classification: param("verdict"),
    assignee: param("assignee"),
    group: param("group"),
    sort: param("sort"),
  };
  const getId = ({ id }: Incident) => id;
  const pages = usePages<Incident, Incidents>(
    searchPath("/incidents", filters),
    ({ incidents }) => incidents,
    getId,
    false,
  );
  useKeys({ ".": pages.showNew });

  // The search bar reports invalid searches. `Loader` handles other errors and the loading state.
  const searchError =
    pages.error?.status === 400 ? `${pages.error.message} ${pages.error.hint}` : "";

  return (
    <>
      <SearchBar error={searchError} />
      <main class="incidents-page">
        <div class="page-head">
          <h1>{pages.value ? plural(pages.value.total, "incident") : "Incidents"}</h1>
          {param("group") && (
            <span class="quiet">
              in this incident group{" "}
              <button type="button" class="link" onClick={() => setParams({ group: null })}>
                Show all
              </button>
            </span>
          )}
          {pages.value?.complete === false && (
            <span class="warn">Some alerts were deleted or not searched.</span>
          )}
          {pages.newRows.length > 0 && (
            <button type="button" class="link" onClick={pages.showNew}>
              Show {pages.newRows.length} new <kbd>.</kbd>
            </button>
          )}
          <Filters incidents={pages.rows} />
        </div>
        {pages.rows.some(({ status }) => status === "expired") && (
          <p class="quiet">{EXPIRED_EXPLANATION}</p>
        )}
        {!searchError && (pages.error || !pages.value) && (
          <Loader data={pages}>{() => null}</Loader>
        )}
        {pages.rows.length === 0 && pages.value?.total === 0 && <NoIncidents />}
        {pages.rows.length > 0 && (
          <List
            label="Incidents"
            rows={pages.rows}
            columns={COLUMNS}
            getKey={getId}
            getPriorityClass={({ priority }) => priorityClass(priority)}
            getHeading={({ last_seen }) => (isByTime() ? day(last_seen) : "")}
            topHeading={isByTime() ? day(Date.now()) : ""}
            sort={param("sort") || "last_seen"}
            isAscending={false}
            onSort={(sort) => setParams({ sort: sort === "last_seen" ? null : sort })}
            openKey=""
            onOpen={({ id }) => navigate(incidentUrl(id))}
            onNearEnd={pages.loadMore}
            onIdleAtTop={() => pages.newRows.length > 0 && pages.showNew()}
          />
        )}
      </main>
    </>
  );
}

/** The filter controls. The assignee input suggests the current user and existing assignees. */
function Filters({ incidents }: { incidents: Incident[] }) {
  const names = [session.value?.name, ...incidents.map(({ assignee }) => assignee)];
  const assignees = [...new Set(names.flatMap((name) => name ?? []))];

  return (
    <form class="end" onSubmit={(event) => event.preventDefault()}>
      <select
        aria-label="Status"
        value={param("status")}
        onChange={(event) => setParams({ status: event.currentTarget.value })}
      >
        <option value="">Any status</option>
        {STATUSES.map((status) => (
          <option key={status} value={status}>
            {humanize(status)}
          </option>
        ))}
      </select>
      <select
        aria-label="Verdict"
        value={param("verdict")}
        onChange={(event) => setParams({ verdict: event.currentTarget.value })}
      >
        <option value="">Any verdict</option>
        {Object.entries(VERDICTS).map(([classification, name]) => (
          <option key={classification} value={classification}>
            {humanize(name)}
          </option>
        ))}
      </select>
      <input
        key={param("assignee")}
        aria-label="Assignee"
        placeholder="Any assignee"
        list="assignees"
        defaultValue={param("assignee")}
        onChange={(event) => setParams({ assignee: event.currentTarget.value.trim() })}
      />
      <datalist id="assignees">
        {assignees.map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
    </form>
  );
}

function NoIncidents() {
  const filters = ["q", "status", "verdict", "assignee", "group"];
  if (filters.every((name) => !param(name))) {
    return (
      <Message title="No incidents in this time range">
        <p>Alerts with warning priority or higher open an incident.</p>
      </Message>
    );
  }

  const clearFilters = () => setParams(Object.fromEntries(filters.map((name) => [name, null])));
  return (
    <Message title={param("q") ? "No incidents with matching alerts" : "No matching incidents"}>
      <p>Try different filters or a wider time range.</p>
      <div class="buttons">
        <button type="button" onClick={clearFilters}>
          Clear all filters
        </button>
      </div>
    </Message>
  );
}
