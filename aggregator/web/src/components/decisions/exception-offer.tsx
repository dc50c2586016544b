/**
 * Offers the narrowest exception that covers the findings of one rule in some incidents. The user
 * can edit the exception, and sees after each change what it would match in the history.
 */
import { useLayoutEffect, useState } from "preact/hooks";
import { reasonOf, request } from "../../api/client";
import { findingsOf, statusText } from "../../api/incidents";
import type { ExceptionField, ExceptionPreview } from "../../api/types";
import { plural, visible } from "../../format";
import { alertsHref, href, incidentUrl } from "../../url";

/** An exception as the API takes it, without its reason. */
interface Proposal {
  fingerprints: string[];
  without: string[];
  edits: ExceptionField[];
  hosts: string[];
  expires_at: string | null;
}

/** The exceptions to propose, by rule. An exception is `null` if it has failed its test. */
export type Proposals = Map<string, Promise<Proposal | null>>;

/** What the user has changed in the narrowest exception. */
interface Changes {
  /** The fields that are left out, which makes the exception wider. */
  without: string[];
  /** The comparisons that are open for editing. Each line of the editor is one value. */
  edits: ExceptionField[];
  /** Names of hosts with commas or spaces between them, or `null` for all hosts. */
  hosts: string | null;
  /** The days until the exception expires, or 0 if it does not. */
  days: number;
}

const NO_CHANGES: Changes = { without: [], edits: [], hosts: null, days: 0 };
const OPERATORS = ["=", "startswith", "endswith"] as const;
const LENGTHS_DAYS = [1, 7, 30, 90];
const DAY_MS = 86_400_000;
/** A test searches the whole history, so it waits until the user has stopped typing. */
const TYPING_PAUSE_MS = 300;
/** The most findings that the API accepts for one exception. */
const FINDINGS_MAX = 200;

interface Props {
  rule: string;
  incidents: { id: string }[];
  proposals: Proposals;
}

/**
 * Shows the fields of a proposed exception, and what the exception would match in the history.
 * Stores the proposal in `proposals`; the surrounding dialog submits it.
 */
export function ExceptionOffer({ rule, incidents, proposals }: Props) {
  const [changes, setChanges] = useState(NO_CHANGES);
  const apply = (change: Partial<Changes>) => setChanges((old) => ({ ...old, ...change }));
  // The latest preview, and the changes for which it was made.
  const [tested, setTested] = useState<{ changes: Changes; preview: ExceptionPreview } | null>(
    null,
  );
  const [error, setError] = useState("");

  useLayoutEffect(() => {
    const controller = new AbortController();
    const abort = controller.signal;

    const test = async () => {
      // For the API, an empty list would mean all hosts.
      if (changes.hosts !== null && hostNames(changes.hosts).length === 0) {
        setError("The list of hosts is empty.");
        return null;
      }

      if (changes !== NO_CHANGES) await new Promise((done) => setTimeout(done, TYPING_PAUSE_MS));
      const { findings } = await findingsOf(incidents, { rule, limit: FINDINGS_MAX }, abort);
      const fingerprints = findings.map(({ fingerprint }) => fingerprint);
      const proposal = proposalFor(fingerprints, changes);
      const path = "/v1/exceptions/preview";
      const preview = await request<ExceptionPreview>("POST", path, proposal, abort);
      setTested({ changes, preview });
      return preview.rejection ? null : proposal;
    };

    // The proposal is registered before its test has ended, so that an early submit waits for the
    // test and does not lose the proposal.
    setError("");
    const proposal = test().catch((failure) => {
      if (!abort.aborted) setError(reasonOf(failure));
      return null;
    });
    proposals.set(rule, proposal);

    return () => {
      controller.abort();
      proposals.delete(rule);
    };
  }, [incidents, changes]);

  return (
    <div class="offer exception-offer">
      {tested?.preview.fields.map((field) => (
        <Comparison key={field.name} field={field} changes={changes} apply={apply} />
      ))}
      {tested && <Limits seenOn={tested.preview.seen_on} changes={changes} apply={apply} />}
      <div role="status">
        {error ? (
          <Rejection reason={error} />
        ) : tested?.changes === changes ? (
          <Result {...tested.preview} />
        ) : (
          <p class="dim">Searching the history…</p>
        )}
      </div>
    </div>
  );
}

function hostNames(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

function proposalFor(fingerprints: string[], { without, edits, hosts, days }: Changes): Proposal {
  return {
    fingerprints,
    without,
    edits: edits
      .filter(({ name }) => !without.includes(name))
      .map((edit) => ({ ...edit, values: edit.values.filter(Boolean) })),
    hosts: hostNames(hosts ?? ""),
    expires_at: days > 0 ? new Date(Date.now() + days * DAY_MS).toISOString() : null,
  };
}

interface EditorProps {
  changes: Changes;
  apply: (change: Partial<Changes>) => void;
}

/** One comparison of the exception, which the user can leave out or edit. */
function Comparison({ field, changes, apply }: EditorProps & { field: ExceptionField }) {
  const { name, operator, values, required } = field;
  const isUsed = !changes.without.includes(name);
  const toggle = () => {
    const others = changes.without.filter((other) => other !== name);
    apply({ without: isUsed ? [...others, name] : others });
  };

  const edit = changes.edits.find((edited) => edited.name === name);
  const otherEdits = changes.edits.filter((edited) => edited !== edit);
  const setEdit = (change: Partial<ExceptionField>) =>
    apply({ edits: [...otherEdits, { ...field, ...edit, ...change }] });

  return (
    <div class="comparison">
      <label class="mono">
        <input type="checkbox" checked={isUsed} disabled={required} onChange={toggle} />
        <span>
          <span class="quiet">
            {edit ? name : `${name} ${values.length > 1 ? "in" : operator}`}
          </span>{" "}
          {!edit && visible(values.join(", "))}
        </span>
      </label>
      {isUsed && (
        <button
          type="button"
          class="link"
          aria-label={`${edit ? "Reset" : "Edit"} ${name}`}
          onClick={() => (edit ? apply({ edits: otherEdits }) : setEdit({}))}
        >
          {edit ? "Reset" : "Edit"}
        </button>
      )}
      {isUsed && edit && (
        <div class="comparison-editor">
          <select
            aria-label={`Operator for ${name}`}
            value={edit.operator}
            onChange={({ currentTarget }) =>
              setEdit({ operator: OPERATORS[currentTarget.selectedIndex] ?? "=" })
            }
          >
            {OPERATORS.map((choice) => (
              <option key={choice}>{choice}</option>
            ))}
          </select>
          <textarea
            class="mono"
            aria-label={`Values of ${name}, one on each line`}
            wrap="off"
            rows={Math.max(2, edit.values.length)}
            spellcheck={false}
            value={edit.values.join("\n")}
            onInput={({ currentTarget }) => setEdit({ values: currentTarget.value.split("\n") })}
          />
        </div>
      )}
    </div>
  );
}

/** Where and for how long the exception applies. `seenOn` are the hosts of the findings. */
function Limits({ seenOn, changes, apply }: EditorProps & { seenOn: string[] }) {
  return (
    <div class="choices">
      <label>
        <span class="quiet">Hosts</span>
        <select
          onChange={({ currentTarget }) =>
            apply({ hosts: currentTarget.value === "all" ? null : seenOn.join(", ") })
          }
        >
          <option value="all">On all hosts</option>
          <option value="some">Only on some hosts</option>
        </select>
      </label>
      <label>
        <span class="quiet">Ends</span>
        <select onChange={({ currentTarget }) => apply({ days: Number(currentTarget.value) })}>
          <option value={0}>Never</option>
          {LENGTHS_DAYS.map((length) => (
            <option key={length} value={length}>
              After {plural(length, "day")}
            </option>
          ))}
        </select>
      </label>
      {changes.hosts !== null && (
        <input
          class="mono hosts"
          aria-label="Names of the hosts"
          spellcheck={false}
          value={changes.hosts}
          onInput={({ currentTarget }) => apply({ hosts: currentTarget.value })}
        />
      )}
    </div>
  );
}

function Rejection({ reason }: { reason: string }) {
  return (
    <p class="bad">
      <b>It will not be proposed:</b> {visible(reason)}
    </p>
  );
}

/**
 * Shows what an exception would remove, and why it is rejected if it is. `conflicts` are incidents
 * with alerts that the exception must not hide.
 */
function Result({ condition, alerts, findings, conflicts, rejection }: ExceptionPreview) {
  const startOfHistory = new Date(0).toISOString();

  return (
    <>
      {condition && (
        <p>
          Removes{" "}
          <a href={alertsHref(condition, startOfHistory)} target="_blank" rel="noreferrer">
            {plural(alerts, "alert")}
          </a>{" "}
          of {plural(findings, "finding")} in the history.{" "}
          {!rejection && "No other incident that is undecided or an attack matches."}
        </p>
      )}
      {rejection && <Rejection reason={`${rejection}.`} />}
      {conflicts.map(({ id, name, status, classification }) => (
        <p key={id}>
          <a href={href(incidentUrl(id))} target="_blank" rel="noreferrer">
            {visible(name)}
          </a>
          : {statusText(status, classification)}
        </p>
      ))}
    </>
  );
}
