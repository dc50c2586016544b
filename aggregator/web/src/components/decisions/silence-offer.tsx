/** The "This is expected" form: one silence, scoped by the incidents' origin. */
import { useLayoutEffect, useState } from "preact/hooks";
import { query, reasonOf, request, sentence } from "../../api/client";
import { useData } from "../../api/data";
import { NO_END } from "../../api/silences";
import type { Preview, SilenceProposal } from "../../api/types";
import { count, plural, visible } from "../../format";
import { href, incidentUrl } from "../../url";
import type { Subject } from "./subject";

const DAY_MS = 86_400_000;
const DURATIONS_DAYS = [1, 7, 30, 90];
const PREVIEW_DAYS = 7;
/** A proposal searches the history, so it waits until the user stops typing. */
const TYPING_PAUSE_MS = 250;

/** A silence as the API takes it, without its comment. */
export interface OfferedSilence {
  matchers: string[];
  endsAt: string;
}

/** The user's changes to the default proposal. */
interface Options {
  administration?: boolean;
  hosts?: string[] | undefined;
  addresses?: string[] | undefined;
}

/** Asks the cluster for a silence that covers the incidents. This creates nothing. */
export function proposeSilence(subject: Subject, options: Options = {}, abort?: AbortSignal) {
  const body = { incidents: subject.incidents.map(({ id }) => id), ...options };
  return request<SilenceProposal>("POST", "/v1/incidents/silence-proposal", body, abort);
}

/** Loads the proposal. The previous one stays available while the next one loads or fails. */
function useProposal(subject: Subject, options: Options) {
  const [loaded, setLoaded] = useState<{ options: Options; proposal: SilenceProposal }>();
  const [error, setError] = useState("");

  useLayoutEffect(() => {
    const controller = new AbortController();
    const load = () =>
      proposeSilence(subject, options, controller.signal).then(
        (proposal) => setLoaded({ options, proposal }),
        (failure) => controller.signal.aborted || setError(reasonOf(failure)),
      );

    setError("");
    const timer = setTimeout(load, loaded ? TYPING_PAUSE_MS : 0);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [subject, options]);

  return { proposal: loaded?.proposal, isCurrent: loaded?.options === options, error };
}

interface Props {
  subject: Subject;
  /** Receives the silence on the screen, or `null` while it doesn't reflect the form. */
  onChange: (silence: OfferedSilence | null) => void;
}

/** Lets the user adjust and preview the silence. The surrounding dialog creates it. */
export function SilenceOffer({ subject, onChange }: Props) {
  const [options, setOptions] = useState<Options>({});
  const update = (changes: Options) => setOptions((old) => ({ ...old, ...changes }));
  const { proposal, isCurrent, error } = useProposal(subject, options);

  // Zero days means "until removed".
  const [chosenDays, chooseDays] = useState<number>();
  const days = chosenDays ?? proposal?.days ?? 0;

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
              <option value="false">Only the rules that alerted</option>
            </select>
          </label>
        )}
        {proposal?.address && (
          <PatternChoice
            label="Addresses"
            seen={`Only ${visible(proposal.address)}`}
            example="192.0.2.10, 198.51.100.*"
            onChange={(addresses) => update({ addresses })}
          />
        )}
        {/* If the first proposal fails because of too many hosts, a pattern fixes it. */}
        {(!proposal || proposal.hosts) && (
          <PatternChoice
            label="Hosts"
            seen={proposal?.hosts?.length === 1 ? "Only this host" : "Only these hosts"}
            all="All hosts"
            example="db-1, web-*"
            onChange={(hosts) => update({ hosts })}
          />
        )}
        {proposal && (
          <label>
            <span class="quiet">Duration</span>
            <select
              value={days}
              onChange={(event) => chooseDays(Number(event.currentTarget.value))}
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
        {error && <p class="bad">{visible(error)}</p>}
        {!error && !proposal && <p class="dim">Loading…</p>}
        {!error && proposal && <Summary proposal={proposal} />}
      </div>
      {!error && proposal && (
        <div key={proposal.matchers.join()}>
          <HiddenAlerts matchers={proposal.matchers} subject={subject} />
          <RuleFile text={proposal.rule_file} isCurrent={isCurrent} />
        </div>
      )}
    </div>
  );
}

interface PatternChoiceProps {
  label: string;
  /** The label of the default option, which keeps the incidents' own values. */
  seen: string;
  /** The label of the option that matches everything, if there is one. */
  all?: string;
  example: string;
  onChange: (patterns: string[] | undefined) => void;
}

function PatternChoice({ label, seen, all, example, onChange }: PatternChoiceProps) {
  const [isCustom, setCustom] = useState(false);
  const choose = (choice: string) => {
    setCustom(choice === "custom");
    if (choice === "seen") onChange(undefined);
    else onChange(choice === "all" ? ["*"] : []);
  };

  return (
    <div>
      <label>
        <span class="quiet">{label}</span>
        <select onChange={(event) => choose(event.currentTarget.value)}>
          <option value="seen">{seen}</option>
          {all && <option value="all">{all}</option>}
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
        <b>{visible(proposal.description)}</b>
      </p>
      {proposal.warnings.map((warning) => (
        <p key={warning} class="warn">
          {visible(sentence(warning))}
        </p>
      ))}
      {proposal.rules.length > 1 && (
        <ul class="silenced-rules quiet" aria-label="Silenced rules">
          {proposal.rules.map((rule) => (
            <li key={rule}>{visible(rule)}</li>
          ))}
        </ul>
      )}
      <details>
        <summary class="quiet">Matchers</summary>
        {proposal.matchers.map((matcher) => (
          <code key={matcher}>{visible(matcher)}</code>
        ))}
      </details>
    </>
  );
}

/** Previews what the silence would have hidden, especially outside of the resolved incidents. */
function HiddenAlerts({ matchers, subject }: { matchers: string[]; subject: Subject }) {
  const search = { match: matchers, since: `${PREVIEW_DAYS}d` };
  const { value: preview, error } = useData<Preview>(query("/v1/silences/preview", search));
  if (error) return <p class="bad">Failed to load the preview: {reasonOf(error)}</p>;
  if (!preview) return <p class="dim">Searching the history…</p>;

  const resolved = new Set(subject.incidents.map(({ id }) => id));
  const others = preview.top_incidents.filter(({ id }) => !resolved.has(id));
  const places = preview.top_resources.map(({ resource }) => resource).join(", ");
  const unlisted = preview.resources - preview.top_resources.length;

  return (
    <section class="hidden-alerts">
      <p>
        In the last {PREVIEW_DAYS} days, this would have hidden {!preview.complete && "at least "}
        {plural(preview.alerts, "alert")}
        {places && ` on ${visible(places)}`}
        {unlisted > 0 && ` and ${count(unlisted)} more`}.
      </p>
      <ul class="quiet">
        {preview.top_rules.map(({ rule, alerts }) => (
          <li key={rule}>
            {count(alerts)} × {visible(rule)}
          </li>
        ))}
      </ul>
      {others.map(({ id, name }) => (
        <p key={id} class="warn">
          Also matches another open incident:{" "}
          <a href={href(incidentUrl(id))} target="_blank" rel="noreferrer">
            {visible(name)}
          </a>
        </p>
      ))}
    </section>
  );
}

function RuleFile({ text, isCurrent }: { text: SilenceProposal["rule_file"]; isCurrent: boolean }) {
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
      Silenced alerts notify nobody, but stay in the history. Only rule files affect the agents'
      local outputs and response policies.{" "}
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
