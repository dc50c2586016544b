/** The form fields for choosing which of an attack's indicators to watch. */
import { useEffect, useState } from "preact/hooks";
import { change, changeError, errorMessage, get } from "../../api/client";
import type { WatchCandidate, WatchCandidates, Watches } from "../../api/types";
import { plural, sanitize } from "../../format";
import { DecisionDialog } from "./dialog";
import type { Subject } from "./subject";

/** Each incident requires several history searches. */
const INCIDENTS_MAX = 10;
const NAMED_HOSTS_MAX = 3;
const DAYS = [1, 7, 14, 30, 90];
const DEFAULT_DAYS = 14;

interface Offer {
  candidates: (WatchCandidate & { incident: string })[];
  problem: string;
}

/** Returns `null` while the candidates are loading. */
export function useWatchOffer(subject: Subject | null): Offer | null {
  const [offer, setOffer] = useState<Offer | null>(null);
  useEffect(() => {
    let isCurrent = true;
    setOffer(null);
    if (subject) void loadOffer(subject).then((loaded) => isCurrent && setOffer(loaded));
    return () => {
      isCurrent = false;
    };
  }, [subject]);
  return offer;
}

async function loadOffer({ incidents }: Subject): Promise<Offer> {
  const offer: Offer = { candidates: [], problem: "" };
  if (incidents.length > INCIDENTS_MAX)
    offer.problem = `Only the indicators of the first ${INCIDENTS_MAX} incidents are listed.`;

  for (const { id } of incidents.slice(0, INCIDENTS_MAX)) {
    try {
      const { candidates } = await get<WatchCandidates>(`/v1/incidents/${id}/watch-candidates`);
      for (const candidate of candidates)
        if (!offer.candidates.some(({ value }) => value === candidate.value))
          offer.candidates.push({ ...candidate, incident: id });
    } catch (error) {
      offer.problem = `Failed to load indicators: ${errorMessage(error)}`;
    }
  }
  return offer;
}

export function WatchOffer({ offer }: { offer: Offer | null }) {
  const [days, setDays] = useState(DEFAULT_DAYS);
  if (!offer) return <p class="field quiet">Loading indicators…</p>;
  if (offer.candidates.length === 0)
    return (
      <p class="field quiet">{sanitize(offer.problem) || "There are no indicators to watch."}</p>
    );

  return (
    <div class="field watch-offer">
      <label>
        Alert if any of these is seen again within{" "}
        <select
          name="watch-days"
          value={days}
          onChange={(event) => setDays(Number(event.currentTarget.value))}
        >
          {DAYS.map((option) => (
            <option key={option} value={option}>
              {plural(option, "day")}
            </option>
          ))}
        </select>
      </label>
      <div class="candidates">
        {offer.candidates.map(({ incident, value, source, caution }) => (
          <label key={value} class="choice-row">
            <input
              type="checkbox"
              name={`watch-${incident}`}
              value={value}
              defaultChecked={!caution}
            />{" "}
            <code>{sanitize(value)}</code>{" "}
            <span class="dim">
              from {sanitize(source)}
              {caution && `; ${caution}`}
            </span>
          </label>
        ))}
      </div>
      {offer.problem && <p class="warn">{sanitize(offer.problem)}</p>}
    </div>
  );
}

/** Starts the watches that are selected in a `WatchOffer`, and returns true on success. */
export async function startWatches(subject: Subject, data: FormData): Promise<boolean> {
  const duration = `${data.get("watch-days")}days`;
  for (const { id } of subject.incidents) {
    const values = data.getAll(`watch-${id}`);
    if (values.length === 0) continue;

    const result = await change<Watches>(
      "start the watches",
      "POST",
      `/v1/incidents/${id}/watches`,
      { values, duration },
    );
    if (!result) return false;
    warnAboutMissingHosts(result);
  }
  return true;
}

function warnAboutMissingHosts({ missing }: Watches) {
  if (missing.length === 0) return;
  const named = missing
    .slice(0, NAMED_HOSTS_MAX)
    .map(({ hostname, reason }) => `${hostname} (${reason})`);
  if (missing.length > named.length) named.push(plural(missing.length - named.length, "more host"));
  changeError.value = `The watches have started, but not yet on ${sanitize(named.join(", "))}.`;
}

export function WatchDialog({ subject, onClose }: { subject: Subject; onClose: () => void }) {
  const offer = useWatchOffer(subject);
  return (
    <DecisionDialog
      title={`Watch indicators from ${sanitize(subject.name)}`}
      submitLabel="Watch"
      isDisabled={!offer?.candidates.length}
      send={(data) => startWatches(subject, data)}
      onClose={onClose}
    >
      <WatchOffer offer={offer} />
    </DecisionDialog>
  );
}
