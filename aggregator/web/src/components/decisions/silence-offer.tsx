/** Offers silences for the rules of incidents, limited to the origin of these incidents. */
import { useLayoutEffect, useState } from "preact/hooks";
import { reasonOf, request, sentence } from "../../api/client";
import type { SilenceProposal } from "../../api/types";
import { plural, visible } from "../../format";
import type { Subject } from "./subject";

const DAY_MS = 86_400_000;
/** The lengths that the user can choose, in addition to the one that the cluster proposes. */
const LENGTHS_DAYS = [1, 7, 30, 90];

/** A silence as the API takes it, without its comment. */
export interface OfferedSilence {
  matchers: string[];
  endsAt: string;
}

/** Asks the cluster which silences cover the incidents. This creates nothing. */
export function proposeSilences(
  subject: Subject,
  { isForAllHosts, abort }: { isForAllHosts: boolean; abort?: AbortSignal },
): Promise<SilenceProposal> {
  const body = { incidents: subject.incidents.map(({ id }) => id), all_hosts: isForAllHosts };
  return request("POST", "/v1/incidents/silence-proposal", body, abort);
}

interface Props {
  subject: Subject;
  /** Gets the silences that are on the screen, or `null` while there are none to show. */
  onChange: (silences: OfferedSilence[] | null) => void;
}

/** Shows each silence in words and as matchers. The surrounding dialog creates the silences. */
export function SilenceOffer({ subject, onChange }: Props) {
  const [isForAllHosts, setForAllHosts] = useState(false);
  const [proposal, setProposal] = useState<SilenceProposal | null>(null);
  const [error, setError] = useState("");

  useLayoutEffect(() => {
    const controller = new AbortController();
    setProposal(null);
    setError("");
    proposeSilences(subject, { isForAllHosts, abort: controller.signal }).then(
      setProposal,
      (failure) => controller.signal.aborted || setError(reasonOf(failure)),
    );
    return () => controller.abort();
  }, [subject, isForAllHosts]);

  const [chosenDays, chooseDays] = useState<number | null>(null);
  const proposedDays = proposal && Math.round((Date.parse(proposal.ends_at) - Date.now()) / DAY_MS);
  const days = chosenDays ?? Math.max(1, proposedDays ?? 1);
  const lengths = [...new Set([...LENGTHS_DAYS, days])].sort((left, right) => left - right);

  useLayoutEffect(() => {
    const endsAt = new Date(Date.now() + days * DAY_MS).toISOString();
    onChange(proposal?.silences.map(({ matchers }) => ({ matchers, endsAt })) ?? null);
    return () => onChange(null);
  }, [proposal, days]);

  // The origin of a workload or a Kubernetes user has no host, so there is nothing to choose.
  const matchers = proposal?.silences.flatMap((silence) => silence.matchers);
  const isWithoutHost =
    !isForAllHosts && matchers?.every((matcher) => !matcher.startsWith("hostname"));

  return (
    <div class="offer silence-offer">
      <div class="choices">
        <label hidden={isWithoutHost}>
          <span class="quiet">Where</span>
          <select onChange={(event) => setForAllHosts(event.currentTarget.value === "all")}>
            <option value="same">
              {subject.incidents.length > 1 ? "Only on these hosts" : "Only on this host"}
            </option>
            <option value="all">On all hosts</option>
          </select>
        </label>
        <label>
          <span class="quiet">Expires after</span>
          <select
            value={days}
            disabled={!proposal}
            onChange={(event) => chooseDays(Number(event.currentTarget.value))}
          >
            {lengths.map((length) => (
              <option key={length} value={length}>
                {plural(length, "day")}
              </option>
            ))}
          </select>
        </label>
      </div>
      <div role="status">
        {error && <p class="bad">{error}</p>}
        {!error && !proposal && <p class="dim">Loading…</p>}
        {proposal && <Silences proposal={proposal} />}
      </div>
    </div>
  );
}

function Silences({ proposal: { silences, omissions } }: { proposal: SilenceProposal }) {
  return (
    <>
      {silences.map(({ description, matchers }) => (
        <div key={matchers.join()} class="silence">
          <p>Silences {visible(description)}.</p>
          {matchers.map((matcher) => (
            <code key={matcher} class="quiet">
              {visible(matcher)}
            </code>
          ))}
        </div>
      ))}
      {omissions.map((omission) => (
        <p key={omission} class="warn">
          {visible(sentence(omission))}
        </p>
      ))}
      {silences.length > 0 && (
        <p class="dim">
          Silenced alerts stay in the history, but begin no incident and notify nobody. The same
          activity from another origin still does.
        </p>
      )}
    </>
  );
}
