/** Incidents: the current and the past ones, by status, verdict and assignee. */
import { priorityClass } from "../../api/alerts";
import { EXPIRED_EXPLANATION, ruleChainOf, statusText, VERDICTS } from "../../api/incidents";
import { usePages } from "../../api/pages";
import { session } from "../../api/session";
import type { Incident, Incidents } from "../../api/types";
import { type Column, List } from "../../components/list";
import { alertsPath, SearchBar } from "../../components/search-bar";
import { Loaded, Message } from "../../components/states";
import { count, day, hourMinute, moment, plural, title, visible } from "../../format";
import { useKeys } from "../../keys";
import { href, incidentUrl, navigate, param, setParams } from "../../url";
import "./incidents.css";

const STATUSES = ["open", "acknowledged", "resolved", "expired"];

/** The list is sorted by the latest alert, unless the URL asks for the order of the queue. */
const isByTime = () => param("sort") !== "priority";

const COLUMNS: Column<Incident>[] = [
  {
    title: "Last alert",
    sort: "last_seen",
    width: 92,
    class: "quiet only-wide",
    cell: ({ last_seen }) => (isByTime() ? hourMinute(last_seen) : moment(last_seen)),
  },
  {
    title: "Priority",
    sort: "priority",
    width: 84,
    class: "quiet only-wide",
    cell: ({ priority }) => priority,
  },
  {
    title: "Origin",
    width: 330,
    class: "rule",
    cell: (incident) => (
      <>
        <a href={href(incidentUrl(incident.id))} tabIndex={-1}>
          {visible(incident.name)}
        </a>
        <small class="quiet only-narrow">
          {moment(incident.last_seen)}, {statusText(incident.status, incident.classification)}:{" "}
          {ruleChainOf(incident)}
        </small>
      </>
    ),
    text: ({ name }) => visible(name),
  },
  { title: "Rules", class: "quiet only-wide", cell: ruleChainOf, text: ruleChainOf },
  { title: "Findings", width: 68, class: "num only-wide", cell: ({ findings }) => count(findings) },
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
    cell: ({ assignee }) => visible(assignee ?? ""),
  },
];

/** The filters are in the URL: `status`, `verdict`, `assignee`, and `group` for an incident group. */
export function IncidentsPage() {
  const filters = {
    status: param("status"),
    classification: param("verdict"),
    assignee: param("assignee"),
    group: param("group"),
    sort: param("sort"),
  };
  const idOf = ({ id }: Incident) => id;
  const pages = usePages<Incident, Incidents>(
    alertsPath("/incidents", filters),
    ({ incidents }) => incidents,
    idOf,
    false,
  );
  useKeys({ ".": pages.showNew });

  // The search bar shows why a search is invalid. `Loaded` shows other errors, or a placeholder.
  const invalid = pages.error?.status === 400 ? `${pages.error.message} ${pages.error.hint}` : "";

  return (
    <>
      <SearchBar error={invalid} />
      <main class="incidents-page">
        <div class="page-head">
          <h1>{pages.value ? plural(pages.value.total, "incident") : "Incidents"}</h1>
          {param("group") && (
            <span class="quiet">
              of one incident group{" "}
              <button type="button" class="link" onClick={() => setParams({ group: null })}>
                Show all
              </button>
            </span>
          )}
          {pages.value?.complete === false && (
            <span class="warn">A part of the history was not searched.</span>
          )}
          {pages.fresh.length > 0 && (
            <button type="button" class="link" onClick={pages.showNew}>
              {pages.fresh.length} new: show <kbd>.</kbd>
            </button>
          )}
          <Filters incidents={pages.rows} />
        </div>
        {pages.rows.some(({ status }) => status === "expired") && (
          <p class="quiet">{EXPIRED_EXPLANATION}</p>
        )}
        {!invalid && (pages.error || !pages.value) && <Loaded data={pages}>{() => null}</Loaded>}
        {pages.rows.length === 0 && pages.value?.total === 0 && <NoIncidents />}
        {pages.rows.length > 0 && (
          <List
            label="Incidents"
            rows={pages.rows}
            columns={COLUMNS}
            keyOf={idOf}
            rowClass={({ priority }) => priorityClass(priority)}
            groupOf={({ last_seen }) => (isByTime() ? day(last_seen) : "")}
            firstGroup={isByTime() ? day(Date.now()) : ""}
            sort={param("sort") || "last_seen"}
            isAscending={false}
            onSort={(sort) => setParams({ sort: sort === "last_seen" ? null : sort })}
            opened=""
            onOpen={({ id }) => navigate(incidentUrl(id))}
            onEnd={pages.more}
            onIdleAtTop={() => pages.fresh.length > 0 && pages.showNew()}
          />
        )}
      </main>
    </>
  );
}

/** The inputs for the filters. The user and the assignees of `incidents` are suggested. */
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
            {title(status)}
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
            {title(name)}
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
        <p>An alert with the priority warning or higher begins an incident.</p>
      </Message>
    );
  }

  const removeFilters = () => setParams(Object.fromEntries(filters.map((name) => [name, null])));
  return (
    <Message title="No incidents match">
      <p>The condition and the filters exclude all incidents of the selected time range.</p>
      <div class="buttons">
        <button type="button" onClick={removeFilters}>
          Remove the condition and the filters
        </button>
      </div>
    </Message>
  );
}
