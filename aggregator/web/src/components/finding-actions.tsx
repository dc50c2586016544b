/** Buttons, keys and dialogs that acknowledge, resolve, silence and annotate findings. */
import { signal } from "@preact/signals";
import { useRef, useState } from "preact/hooks";
import { field, knownField } from "../api/alerts";
import { change, changeError, get, query, reasonOf } from "../api/client";
import { may, missingPermission } from "../api/session";
import type { Alert, Finding, Findings } from "../api/types";
import { quote, withTerm } from "../condition";
import { plural, visible } from "../format";
import { useKeys } from "../keys";
import { link, navigate } from "../url";
import { Dialog } from "./dialog";
import { ExceptionOffer, type Proposals } from "./exception-offer";

/** What an action applies to: the findings that the page shows, and none that have arrived since. */
export interface Subject {
  name: string;
  findings: { fingerprint: string; rule: string }[];
  /** If set, a note is added to this incident instead of to each finding. */
  incident?: string;
  /** Incidents with more findings than are listed, and the condition with which the page shows them. */
  largeIncidents?: { id: string; last_seen: string; status?: string; condition?: string }[];
  /** The alert from which the matchers of a silence are derived. */
  latest?: Alert | null;
}

export function subjectOf(findings: Pick<Finding, "fingerprint" | "rule" | "latest">[]): Subject {
  const [first] = findings;
  const name = first && findings.length === 1 ? first.rule : plural(findings.length, "finding");
  return { name, findings, latest: first?.latest ?? null };
}

/** The most findings that the API changes in one request. */
const CHANGED_MAX = 1_000;

const dialog = signal<{ kind: "resolve" | "note"; subject: Subject } | null>(null);
let isSending = false;

/**
 * Returns the fingerprints of all findings of a subject. The page lists only some findings of a
 * large incident, so the rest are loaded, up to the last alert that the page knows. Resolved
 * findings are included only if the incident is resolved. `isComplete` is false if a part of the
 * history was not searched.
 */
async function fingerprintsOf({ findings, largeIncidents = [] }: Subject) {
  let isComplete = true;
  const all = [...findings];

  for (const { id, last_seen, status, condition = "" } of largeIncidents) {
    const search = {
      condition: withTerm(condition, `incident = ${id}`),
      // This means notice and worse. Less severe alerts add no findings to an incident.
      priority: "notice",
      // One millisecond is added so that the last alert of the incident is included.
      until: new Date(Date.parse(last_seen) + 1).toISOString(),
      limit: CHANGED_MAX,
    };

    // The cursor is empty for the first page, and null after the last page.
    for (let cursor: string | null = ""; cursor !== null; ) {
      const page: Findings = await get(query("/v1/findings", { ...search, cursor }));
      all.push(
        ...page.findings.filter(
          (finding) => finding.status !== "resolved" || status === "resolved",
        ),
      );
      isComplete &&= page.complete;
      cursor = page.next_cursor;
    }
  }

  return { all: [...new Set(all.map(({ fingerprint }) => fingerprint))], isComplete };
}

/**
 * Changes the status of all findings of a subject. `more` has further fields for the request, such
 * as a note. Returns false if a request failed.
 */
export async function setStatus(
  subject: Subject,
  status: string,
  more: Record<string, string> = {},
) {
  const found = await fingerprintsOf(subject).catch((error) => {
    changeError.value = `Failed to list the findings: ${reasonOf(error)}`;
  });
  if (!found) return false;

  const { all, isComplete } = found;

  // `what` completes the error text "Failed to ...". The API limits the findings per request.
  const verb = { acknowledged: "acknowledge", resolved: "resolve" }[status] ?? "reopen";
  const what = `${verb} ${plural(all.length, "finding")}`;
  for (let start = 0; start < all.length; start += CHANGED_MAX) {
    const body = {
      fingerprints: all.slice(start, start + CHANGED_MAX),
      status,
      // An acknowledgement ends only after its finding has had no alerts for 30 days.
      idle_timeout: "30days",
      ...more,
    };
    if (!(await change(what, "POST", "/v1/findings/status", body))) return false;
  }

  if (!isComplete)
    changeError.value = "Some findings may be unchanged: a part of the history was not searched.";
  return true;
}

/**
 * Returns the matchers that silence a finding: its rule, its place and its program. The place is
 * the Kubernetes namespace if there is one, and otherwise the host and the container.
 */
export function silenceMatchers({ rule, latest }: Pick<Finding, "rule" | "latest">): string[] {
  const namespace = knownField(latest, "k8s.ns.name");
  const container = knownField(latest, "container.name");
  const place = namespace
    ? { "k8s.ns.name": namespace }
    : { hostname: latest?.hostname, "container.name": container === "host" ? "" : container };

  const values = Object.entries({ rule, ...place, "proc.name": field(latest, "proc.name") });
  return values.flatMap(([name, value]) => (value ? [`${name} = ${quote(value)}`] : []));
}

function silence(latest: Alert) {
  const matchers = silenceMatchers({ rule: latest.rule, latest });
  navigate(link("/silences", new URLSearchParams(matchers.map((matcher) => ["new", matcher]))));
}

/** Binds the keys A, R, S and N to the actions on the selected findings. */
export function useFindingKeys(subject: Subject | null) {
  useKeys({
    a: () => subject && may("acknowledge") && setStatus(subject, "acknowledged"),
    r: () => subject?.findings[0] && may("acknowledge") && openDialog("resolve", subject),
    s: () => subject?.latest && may("silence") && silence(subject.latest),
    n: () => subject && may("acknowledge") && openDialog("note", subject),
  });
}

export function openDialog(kind: "resolve" | "note", subject: Subject) {
  dialog.value = { kind, subject };
}

/**
 * The buttons that act on the findings of a subject. Without the permission, a button is disabled
 * and its tooltip says why. The permission "acknowledge" also covers resolving and notes. A silence
 * is derived from the subject's latest alert, so it is offered only if there is one.
 */
export function FindingButtons({ subject, status }: { subject: Subject; status: string | null }) {
  const denied = missingPermission("acknowledge");
  const permissionProps = { disabled: denied !== undefined, title: denied };
  const { latest } = subject;

  return (
    <>
      {status === "acknowledged" || status === "resolved" ? (
        <button type="button" {...permissionProps} onClick={() => setStatus(subject, "open")}>
          Reopen
        </button>
      ) : (
        <button
          type="button"
          class="main"
          {...permissionProps}
          onClick={() => setStatus(subject, "acknowledged")}
        >
          Acknowledge <kbd>A</kbd>
        </button>
      )}
      <button type="button" {...permissionProps} onClick={() => openDialog("resolve", subject)}>
        Resolve… <kbd>R</kbd>
      </button>
      {latest && (
        <button
          type="button"
          disabled={!may("silence")}
          title={missingPermission("silence")}
          onClick={() => silence(latest)}
        >
          Silence… <kbd>S</kbd>
        </button>
      )}
      <button type="button" {...permissionProps} onClick={() => openDialog("note", subject)}>
        Note <kbd>N</kbd>
      </button>
    </>
  );
}

/** Renders the dialog that an action has opened. The app mounts this component once. */
export function FindingDialogs() {
  if (!dialog.value) return null;
  const { kind, subject } = dialog.value;
  return kind === "resolve" ? (
    <ResolveDialog subject={subject} />
  ) : (
    <NoteDialog subject={subject} />
  );
}

function close() {
  dialog.value = null;
}

/**
 * Returns the submit handler of a dialog. The dialog closes only if `send` succeeds, so that a
 * failure does not lose what the user wrote.
 */
function submitWith(send: (text: string, data: FormData) => Promise<unknown>) {
  return async (data: FormData) => {
    if (isSending) return;
    isSending = true;
    if (await send(String(data.get("text")), data)) close();
    isSending = false;
  };
}

function Buttons({ name }: { name: string }) {
  return (
    <div class="buttons">
      <button type="submit" class="main">
        {name}
      </button>
      <button type="button" onClick={close}>
        Cancel
      </button>
    </div>
  );
}

function NoteDialog({ subject: { name, findings, incident } }: { subject: Subject }) {
  const subjects = incident
    ? [["alert", incident]]
    : findings.map(({ fingerprint }) => ["finding", fingerprint]);

  const submit = submitWith(async (text) => {
    const notes = subjects.map(([about, subject]) =>
      change("add the note", "POST", "/v1/notes", { about, subject, text }),
    );
    return (await Promise.all(notes)).every(Boolean);
  });

  return (
    <Dialog title={`Note on ${visible(name)}`} onClose={close} onSubmit={submit}>
      <label class="field">
        <span>Note for other operators</span>
        <textarea name="text" rows={3} required maxLength={4000} />
      </label>
      <Buttons name="Add note" />
    </Dialog>
  );
}

const RESOLUTIONS = [
  [
    "true_positive",
    "As attack",
    "It is over. The pager's incident is closed; another alert opens it again.",
  ],
  [
    "benign",
    "As expected",
    "This is normal. No more notifications here, unless it gets more severe.",
  ],
] as const;

/**
 * Resolves the findings of a subject. For expected activity, the user can also propose an exception
 * to each rule involved.
 */
function ResolveDialog({ subject }: { subject: Subject }) {
  const [resolution, choose] = useState("");
  // The rules for which the user has ticked "Propose an exception".
  const [offered, setOffered] = useState<string[]>([]);

  // Each `ExceptionOffer` below keeps its current proposal in this map, by the name of its rule.
  const proposals = useRef<Proposals>(new Map()).current;
  const isExpected = resolution === "benign";
  const byRule = Map.groupBy(subject.findings, ({ rule }) => rule);

  // The status is set first, and then the exceptions are proposed. `false` keeps the dialog open.
  // "wrong" is the checkbox for a false positive.
  const submit = submitWith(async (note, data) => {
    const classification = isExpected && data.has("wrong") ? "false_positive" : resolution;
    if (!(await setStatus(subject, "resolved", { classification, note }))) return false;

    for (const [rule, proposal] of proposals) {
      const body = { ...proposal, reason: note };
      if (!(await change("propose the exception", "POST", "/v1/exceptions", body))) return false;
      // If a later proposal fails and the user submits again, this proposal is not sent twice.
      proposals.delete(rule);
    }
    return true;
  });

  const toggle = (rule: string) =>
    setOffered(
      offered.includes(rule) ? offered.filter((other) => other !== rule) : [...offered, rule],
    );
  const needsReason = isExpected && offered.length > 0;

  return (
    <Dialog title={`Resolve ${visible(subject.name)}`} onClose={close} onSubmit={submit}>
      <fieldset class="field resolutions">
        <legend class="vh">Resolution</legend>
        {RESOLUTIONS.map(([value, name, description]) => (
          <label key={value}>
            <input type="radio" name="resolution" required onChange={() => choose(value)} />{" "}
            <b>{name}</b>
            <span class="dim">{description}</span>
          </label>
        ))}
      </fieldset>
      {isExpected && (
        <div class="field">
          <label class="choice-row">
            <input type="checkbox" name="wrong" /> The rule is wrong (false positive)
          </label>
          {[...byRule].map(([rule, findings]) => (
            <div key={rule}>
              <label class="choice-row">
                <input
                  type="checkbox"
                  checked={offered.includes(rule)}
                  onChange={() => toggle(rule)}
                />{" "}
                Propose an exception{byRule.size > 1 && ` from "${visible(rule)}"`}
              </label>
              {offered.includes(rule) && (
                <ExceptionOffer rule={rule} findings={findings} proposals={proposals} />
              )}
            </div>
          ))}
        </div>
      )}
      <label class="field">
        <span>{needsReason ? "Reason" : "Note (optional)"}</span>
        <textarea name="text" rows={3} required={needsReason} maxLength={4000} />
        <span class="dim">
          Everybody who sees one of the findings or a message about it can read this.
        </span>
      </label>
      <Buttons name="Resolve" />
    </Dialog>
  );
}
