/**
 * Offers the narrowest exception that covers some findings. The user can widen the exception, and
 * sees after each change what it would match in the history.
 */
import { useEffect, useState } from "preact/hooks";
import { reasonOf, request } from "../api/client";
import type { ExceptionPreview } from "../api/types";
import { plural, visible } from "../format";
import { alertsHref, findingUrl, href } from "../url";
import "./exception-offer.css";

/** The exceptions to propose when the dialog is submitted, by rule. Rejected ones are removed. */
export type Proposals = Map<string, { fingerprints: string[]; without: string[] }>;

/** The most findings that the API accepts for one exception. */
const FINDINGS_MAX = 200;

interface Props {
  rule: string;
  findings: { fingerprint: string }[];
  proposals: Proposals;
}

/**
 * Shows the fields of a proposed exception, and what the exception would match in the history.
 * Stores the proposal in `proposals`; the surrounding dialog submits it.
 */
export function ExceptionOffer({ rule, findings, proposals }: Props) {
  // The fields that the user has removed from the exception, which makes it wider.
  const [without, setWithout] = useState<string[]>([]);
  // The latest preview, and the value of `without` for which it was made.
  const [tested, setTested] = useState<{ without: string[]; preview: ExceptionPreview } | null>(
    null,
  );
  const [error, setError] = useState("");

  useEffect(() => {
    const proposal = {
      fingerprints: findings.slice(0, FINDINGS_MAX).map(({ fingerprint }) => fingerprint),
      without,
    };
    const controller = new AbortController();

    // The proposal is registered before its preview arrives, so that an early submit does not lose
    // it. That is safe, because the server tests each submitted proposal again.
    proposals.set(rule, proposal);
    setError("");
    request<ExceptionPreview>("POST", "/v1/exceptions/preview", proposal, controller.signal).then(
      (preview) => {
        if (preview.rejection) proposals.delete(rule);
        setTested({ without, preview });
      },
      (failure) => {
        if (controller.signal.aborted) return;
        proposals.delete(rule);
        setError(reasonOf(failure));
      },
    );

    return () => {
      controller.abort();
      proposals.delete(rule);
    };
  }, [without]);

  const toggle = (name: string) =>
    setWithout(
      without.includes(name) ? without.filter((other) => other !== name) : [...without, name],
    );

  return (
    <div class="exception-offer">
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
 * Shows what an exception would remove, and why it is rejected if it is. `conflicts` are findings
 * that it must not hide. Such a finding has a classification only if it was resolved as an attack,
 * and it lacks a status only if it is minor and matters because of its incident.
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
          {!rejection && "No other finding that is open or resolved as attack matches."}
        </p>
      )}
      {rejection && (
        <p class="bad">
          <b>It will not be proposed:</b> {visible(rejection)}.
        </p>
      )}
      {conflicts.map(({ fingerprint, resource, status, classification }) => (
        <p key={fingerprint}>
          <a href={href(findingUrl(fingerprint))} target="_blank" rel="noreferrer">
            {visible(resource)}
          </a>
          :{" "}
          {classification
            ? "resolved as attack"
            : (status ?? "part of an open incident or an attack")}
        </p>
      ))}
    </>
  );
}
