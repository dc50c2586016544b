/**
 * The dialog that resolves incidents. A decision ends with its incident, so for expected activity
 * the dialog offers a silence.
 */
import { useRef, useState } from "preact/hooks";
import { change, changeError, RequestError, reasonOf, request, revision } from "../../api/client";
import { may } from "../../api/session";
import type { Classification } from "../../api/types";
import { count, visible } from "../../format";
import { DecisionDialog, NOTE_LENGTH_MAX } from "./dialog";
import { loadNews, type News, NewsNotice } from "./news";
import { type OfferedSilence, SilenceOffer } from "./silence-offer";
import { StillRunning } from "./still-running";
import { DECISIONS_PATH, requestFor, type Subject } from "./subject";

const RESOLUTIONS = [
  ["true_positive", "As attack", "The attack is over, and has been cleaned up."],
  ["benign", "As expected", "This activity is permitted."],
] as const;

export function ResolveDialog(props: { subject: Subject; onClose: () => void }) {
  // The findings that have arrived since the user opened the dialog. Once the dialog shows them,
  // they are part of the subject.
  const [news, setNews] = useState<News | null>(null);
  const subject = news?.subject ?? props.subject;

  const [resolution, choose] = useState<Classification | null>(null);
  const isExpected = resolution === "benign";

  // `silences` is `null` until `SilenceOffer` shows what it would create.
  const [wantsSilence, setWantsSilence] = useState(false);
  const [silences, setSilences] = useState<OfferedSilence[] | null>(null);
  const createdSilences = useRef(new Set<string>()).current;
  const hasSilence = isExpected && wantsSilence;

  // What the user has chosen was meant for fewer findings, so the user must choose again.
  const showNews = (arrived: News) => {
    setNews(arrived);
    choose(null);
    setWantsSilence(false);
  };

  // The decision comes first: if it is rejected, nothing is silenced. After a later
  // failure the user can submit again, because repeating the decision changes nothing.
  const send = async (data: FormData) => {
    const note = String(data.get("note"));
    const classification = data.has("false_positive") ? "false_positive" : resolution;

    return (
      classification !== null &&
      (await resolve(subject, { classification, note }, showNews)) &&
      (await createSilences(hasSilence ? (silences ?? []) : [], note, createdSilences))
    );
  };

  const unlisted = (subject.row?.total ?? 0) - subject.incidents.length;

  return (
    <DecisionDialog
      title={`Resolve ${visible(subject.name)}`}
      submitLabel="Resolve"
      isWaiting={hasSilence && silences === null}
      send={send}
      onClose={props.onClose}
    >
      {news && <NewsNotice news={news} />}
      <StillRunning subject={subject} />
      <p class="field quiet">
        A decision ends with its incident: the next alert from this origin begins a new incident.
        {unlisted > 0 &&
          ` This decision covers ${count(subject.incidents.length)} incidents of the row, and the other ${count(unlisted)} stay in the queue.`}
      </p>
      <fieldset class="field resolutions">
        <legend class="vh">Resolution</legend>
        {RESOLUTIONS.map(([value, name, description]) => (
          <label key={value} class="choice-row">
            <input
              type="radio"
              name="resolution"
              required
              checked={resolution === value}
              onChange={() => choose(value)}
            />{" "}
            <b>{name}</b> <span class="dim">{description}</span>
          </label>
        ))}
      </fieldset>
      {isExpected && (
        <div class="field">
          <label class="choice-row">
            <input type="checkbox" name="false_positive" /> The rule is wrong (false positive)
          </label>
          {may("silence") && (
            <label class="choice-row">
              <input
                type="checkbox"
                checked={wantsSilence}
                onChange={() => setWantsSilence(!wantsSilence)}
              />{" "}
              It will happen again: silence {subject.rules.length > 1 ? "these rules" : "this rule"}{" "}
              from this origin
            </label>
          )}
          {wantsSilence && <SilenceOffer subject={subject} onChange={setSilences} />}
        </div>
      )}
      <label class="field">
        <span>{hasSilence ? "Reason" : "Note (optional)"}</span>
        <textarea name="note" rows={2} required={hasSilence} maxLength={NOTE_LENGTH_MAX} />
      </label>
    </DecisionDialog>
  );
}

/**
 * Resolves the incidents, and returns whether that has succeeded. If the cluster rejects the
 * decision because of findings that the user has not seen, `showNews` gets these findings.
 */
async function resolve(
  subject: Subject,
  verdict: { classification: Classification; note: string },
  showNews: (news: News) => void,
): Promise<boolean> {
  changeError.value = "";
  try {
    await request("POST", DECISIONS_PATH, requestFor(subject, { action: "resolve", ...verdict }));
    return true;
  } catch (error) {
    const hasNews = error instanceof RequestError && error.code === "unseen_findings";
    const news = hasNews && (await loadNews(subject).catch(() => null));
    if (news) showNews(news);
    else changeError.value = `Failed to resolve: ${reasonOf(error)}`;
    return false;
  } finally {
    // The page behind the dialog loads the result, or the new findings.
    revision.value++;
  }
}

/** Creates the silences. `created` has the matchers of those that an earlier attempt has created. */
async function createSilences(silences: OfferedSilence[], comment: string, created: Set<string>) {
  for (const silence of silences) {
    const key = JSON.stringify(silence.matchers);
    if (created.has(key)) continue;

    const what = "create the silence for the resolved incident";
    if (!(await change(what, "POST", "/v2/silences", { ...silence, comment }))) return false;
    created.add(key);
  }
  return true;
}
