/** The "Stop alerting on this" form, which proposes a silence scoped to the incidents' origin. */
import { useLayoutEffect, useState } from "preact/hooks";
import { errorMessage, query, request, toSentence } from "../../api/client";
import { useData } from "../../api/data";
import { NO_END } from "../../api/silences";
import type { Preview, SilenceProposal } from "../../api/types";
import { count, plural, sanitize } from "../../format";
import { href, incidentUrl } from "../../url";
import type { Subject } from "./subject";

const DAY_MS = 86_400_000;
const DURATIONS_DAYS = [1, 7, 30, 90];
const PREVIEW_DAYS = 7;
/** Each proposal searches the history, so requests are debounced. */
const DEBOUNCE_MS = 250;

/** The request body for a silence, without the comment. */
export interface SilenceDraft {
  matchers: string[];
  endsAt: string;
}

/** The user's changes to the default proposal. */
interface Options {
  administration?: boolean;
  hosts?: string[] | undefined;
  addresses?: string[] | undefined;
}

/** Requests a proposed silence that covers the incidents, without creating it. */
export function proposeSilence(subject: Subject, options: Options = {}, abort?: AbortSignal) {
  const body = { incidents: subject.incidents.map(({ id }) => id), ...options };
  return request<SilenceProposal>("POST", "/v1/incidents/silence-proposal", body, abort);
}

/** Loads the proposal, keeping the previous one while a request is in flight or after it fails. */
function useProposal(subject: Subject, options: Options) {
  const [latest, setLatest] = useState<{ options: Options; proposal: SilenceProposal }>();
  const [error, setError] = useState("");

  useLayoutEffect(() => {
    const controller = new AbortController();
    const load = () =>
      proposeSilence(subject, options, controller.signal).then(
        (proposal) => setLatest({ options, proposal }),
        (failure) => controller.signal.aborted || setError(errorMessage(failure)),
      );

    setError("");
    const timer = setTimeout(load, latest ? DEBOUNCE_MS : 0);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [subject, options]);

  return { proposal: latest?.proposal, isCurrent: latest?.options === options, error };
}

interface Props {
  subject: Subject;
  /** Called with the displayed silence, or `null` while it's out of sync with the form. */
  onChange: (silence: SilenceDraft | null) => void;
}

/** Lets the user adjust and preview the silence. The surrounding dialog creates it. */
export function SilenceOffer({ subject, onChange }: Props) {
  const [options, setOptions] = useState<Options>({});
  const update = (changes: Options) => setOptions((old) => ({ ...old, ...changes }));
  const { proposal, isCurrent, error } = useProposal(subject, options);

  // Zero days means "until removed".
  const [selectedDays, setSelectedDays] = useState<number>();
  const days = selectedDays ?? proposal?.days ?? 0;

  useLayoutEffect(() => {
    const endsAt = days > 0 ? new Date(Date.now() + days * DAY_MS).toISOString() : NO_END;
    onChange(proposal && isCurrent ? { matchers: proposal.matchers, endsAt } : null);
    return () => onChange(null);
  }, [proposal, isCurrent, days]);

  return (
    <div class="silence-offer">
      <div class="choices">
        {typeof proposal?.administration === "boolean" && (
          <label>
            <span class="quiet">Activity</span>
            <select
              value={String(options.administration ?? proposal.administration)}
              onChange={(event) => update({ administration: event.currentTarget.value === "true" })}
            >
              <option value="true">Routine administration</option>
              <option value="false">Only the rules that fired</option>
            </select>
          </label>
        )}
        {proposal?.address && (
          <PatternSelect
            label="Addresses"
            defaultLabel={`Only ${sanitize(proposal.address)}`}
            example="192.0.2.10, 198.51.100.*"
            onChange={(addresses) => update({ addresses })}
          />
        )}
        {/* Shown even without a proposal, so that a pattern can fix a "too many hosts" error. */}
        {(!proposal || proposal.hosts) && (
          <PatternSelect
            label="Hosts"
            defaultLabel={proposal?.hosts?.length === 1 ? "Only this host" : "Only these hosts"}
            allLabel="All hosts"
            example="db-1, web-*"
            onChange={(hosts) => update({ hosts })}
          />
        )}
        {proposal && (
          <label>
            <span class="quiet">Duration</span>
            <select
              value={days}
              onChange={(event) => setSelectedDays(Number(event.currentTarget.value))}
            >
              {DURATIONS_DAYS.map((duration) => (
                <option key={duration} value={duration}>
                  {plural(duration, "day")}
                </option>
              ))}
              <option value={0}>Until removed</option>
            </select>
          </label>
        )}
      </div>
      <div role="status">
        {error && <p class="bad">{sanitize(error)}</p>}
        {!error && !proposal && <p class="dim">Loading…</p>}
        {!error && proposal && <Summary proposal={proposal} />}
      </div>
      {!error && proposal && (
        <div key={proposal.matchers.join()}>
          <HiddenAlerts matchers={proposal.matchers} subject={subject} />
          <CopyRuleFile text={proposal.rule_file} isCurrent={isCurrent} />
        </div>
      )}
    </div>
  );
}

interface PatternSelectProps {
  label: string;
  /** The label for the default option, which uses the values from the incidents. */
  defaultLabel: string;
  /** The label for the wildcard option, if any. */
  allLabel?: string;
  example: string;
  onChange: (patterns: string[] | undefined) => void;
}

function PatternSelect({ label, defaultLabel, allLabel, example, onChange }: PatternSelectProps) {
  const [isCustom, setCustom] = useState(false);
  const choose = (choice: string) => {
    setCustom(choice === "custom");
    if (choice === "default") onChange(undefined);
    else onChange(choice === "all" ? ["*"] : []);
  };

  return (
    <div>
      <label>
        <span class="quiet">{label}</span>
        <select onChange={(event) => choose(event.currentTarget.value)}>
          <option value="default">{defaultLabel}</option>
          {allLabel && <option value="all">{allLabel}</option>}
          <option value="custom">Custom…</option>
        </select>
      </label>
      {isCustom && (
        <input
          class="mono"
          aria-label={`Custom ${label.toLowerCase()}`}
          placeholder={example}
          spellcheck={false}
          onInput={(event) => onChange(event.currentTarget.value.split(/[\s,]+/).filter(Boolean))}
        />
      )}
    </div>
  );
}

function Summary({ proposal }: { proposal: SilenceProposal }) {
  return (
    <>
      <p>
        <b>{sanitize(proposal.description)}</b>
      </p>
      {proposal.warnings.map((warning) => (
        <p key={warning} class="warn">
          {sanitize(toSentence(warning))}
        </p>
      ))}
      {proposal.rules.length > 1 && (
        <ul class="silenced-rules quiet" aria-label="Silenced rules">
          {proposal.rules.map((rule) => (
            <li key={rule}>{sanitize(rule)}</li>
          ))}
        </ul>
      )}
      <details>
        <summary class="quiet">Conditions</summary>
        {proposal.matchers.map((matcher) => (
          <code key={matcher}>{sanitize(matcher)}</code>
        ))}
      </details>
    </>
  );
}

/** Previews the alerts that the silence would have hidden, and flags other affected incidents. */
function HiddenAlerts({ matchers, subject }: { matchers: string[]; subject: Subject }) {
  const search = { match: matchers, since: `${PREVIEW_DAYS}d` };
  const { value: preview, error } = useData<Preview>(query("/v1/silences/preview", search));
  if (error) return <p class="bad">Failed to load the preview: {errorMessage(error)}</p>;
  if (!preview) return <p class="dim">Searching the history…</p>;

  const subjectIds = new Set(subject.incidents.map(({ id }) => id));
  const otherIncidents = preview.top_incidents.filter(({ id }) => !subjectIds.has(id));
  const resources = preview.top_resources.map(({ resource }) => resource).join(", ");
  const omittedCount = preview.resources - preview.top_resources.length;

  return (
    <section class="hidden-alerts">
      <p>
        In the last {PREVIEW_DAYS} days, this would have hidden {!preview.complete && "at least "}
        {plural(preview.alerts, "alert")}
        {resources && ` on ${sanitize(resources)}`}
        {omittedCount > 0 && ` and ${count(omittedCount)} more`}.
      </p>
      <ul class="quiet">
        {preview.top_rules.map(({ rule, alerts }) => (
          <li key={rule}>
            {count(alerts)} × {sanitize(rule)}
          </li>
        ))}
      </ul>
      {otherIncidents.map(({ id, name }) => (
        <p key={id} class="warn">
          Also matches another open incident:{" "}
          <a href={href(incidentUrl(id))} target="_blank" rel="noreferrer">
            {sanitize(name)}
          </a>
        </p>
      ))}
    </section>
  );
}

function CopyRuleFile({
  text,
  isCurrent,
}: {
  text: SilenceProposal["rule_file"];
  isCurrent: boolean;
}) {
  const [result, setResult] = useState("");
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text ?? "");
      setResult("Copied.");
    } catch {
      setResult("The browser denied access to the clipboard.");
    }
  };

  return (
    <p class="quiet">
      Silenced alerts are kept in the history but don't send notifications. Only rule files affect
      the agents' local outputs and response policies.{" "}
      {text ? (
        <button type="button" class="link" disabled={!isCurrent} onClick={copy}>
          Copy as rule file
        </button>
      ) : (
        "A rule file can't be generated for correlations or internal alerts."
      )}{" "}
      <span role="status">{result}</span>
    </p>
  );
}
