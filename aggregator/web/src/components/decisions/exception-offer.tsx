/**
 * Offers the narrowest exception that covers the findings of one rule in some incidents. The user
 * can widen the exception, and sees after each change what it would match in the history.
 */
import { useEffect, useState } from "preact/hooks";
import { reasonOf, request } from "../../api/client";
import { findingsOf, statusText } from "../../api/incidents";
import type { ExceptionPreview } from "../../api/types";
import { plural, visible } from "../../format";
import { alertsHref, href, incidentUrl } from "../../url";

/** The exceptions to propose, by rule. An exception is `null` if it has failed its test. */
export type Proposals = Map<string, Promise<{ fingerprints: string[]; without: string[] } | null>>;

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
  // The fields that the user has removed from the exception, which makes it wider.
  const [without, setWithout] = useState<string[]>([]);
  // The latest preview, and the value of `without` for which it was made.
  const [tested, setTested] = useState<{ without: string[]; preview: ExceptionPreview } | null>(
    null,
  );
  const [error, setError] = useState("");

  useEffect(() => {
    const controller = new AbortController();
    const abort = controller.signal;

    const test = async () => {
      const { findings } = await findingsOf(incidents, { rule, limit: FINDINGS_MAX }, abort);
      const proposal = { fingerprints: findings.map(({ fingerprint }) => fingerprint), without };
      const path = "/v1/exceptions/preview";
      const preview = await request<ExceptionPreview>("POST", path, proposal, abort);
      setTested({ without, preview });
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
  }, [incidents, without]);

  const toggle = (name: string) =>
    setWithout(
      without.includes(name) ? without.filter((other) => other !== name) : [...without, name],
    );

  return (
    <div class="offer exception-offer">
      {tested?.preview.fields.map(({ name, operator, value, required }) => (
        <label key={name} class="mono">
          <input
            type="checkbox"
            checked={!without.includes(name)}
            disabled={required}
            onChange={() => toggle(name)}
          />
          <span>
            <span class="quiet">{`${name} ${operator}`}</span> {visible(value)}
          </span>
        </label>
      ))}
      <div role="status">
        {error ? (
          <p class="bad">{error}</p>
        ) : tested?.without === without ? (
          <Result {...tested.preview} />
        ) : (
          <p class="dim">Searching the history…</p>
        )}
      </div>
    </div>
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
      {rejection && (
        <p class="bad">
          <b>It will not be proposed:</b> {visible(rejection)}.
        </p>
      )}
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
