/**
 * The dialog that resolves incidents. A decision ends with its incident, so for expected activity
 * the dialog offers a silence.
 */
import { useState } from "preact/hooks";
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
  ["benign", "As expected once", "Alert again if it comes back."],
  ["silence", "This is expected", "Silence this activity from this origin."],
] as const;

type Resolution = (typeof RESOLUTIONS)[number][0];

export function ResolveDialog(props: { subject: Subject; onClose: () => void }) {
  // The findings that have arrived since the user opened the dialog. Once the dialog shows them,
  // they are part of the subject.
  const [news, setNews] = useState<News | null>(null);
  const subject = news?.subject ?? props.subject;

  const [resolution, choose] = useState<Resolution | null>(null);
  const resolutions = RESOLUTIONS.filter(([value]) => value !== "silence" || may("silence"));
  const hasSilence = resolution === "silence";
  const [silence, setSilence] = useState<OfferedSilence | null>(null);

  // What the user has chosen was meant for fewer findings, so the user must choose again.
  const showNews = (arrived: News) => {
    setNews(arrived);
    choose(null);
  };

  // The decision comes first: if it is rejected, nothing is silenced. After a later
  // failure the user can submit again, because repeating the decision changes nothing.
  const send = async (data: FormData) => {
    const note = String(data.get("note"));
    const verdict = hasSilence ? "benign" : resolution;
    const classification = data.has("false_positive") ? "false_positive" : verdict;
    if (!classification || !(await resolve(subject, { classification, note }, showNews)))
      return false;

    const what = "create the silence for the resolved incident";
    return !hasSilence || change(what, "POST", "/v2/silences", { ...silence, comment: note });
  };

  const unlisted = (subject.group?.total ?? 0) - subject.incidents.length;

  return (
    <DecisionDialog
      title={`Resolve ${visible(subject.name)}`}
      submitLabel={hasSilence ? "Resolve and silence" : "Resolve"}
      isWaiting={hasSilence && silence === null}
      send={send}
      onClose={props.onClose}
    >
      {news && <NewsNotice news={news} />}
      <StillRunning subject={subject} />
      <p class="field quiet">
        A decision ends with its incident: the next unsilenced alert begins a new one.
        {unlisted > 0 &&
          ` This decision covers ${count(subject.incidents.length)} incidents of the group, and the other ${count(unlisted)} stay in the queue.`}
      </p>
      <fieldset class="field resolutions">
        <legend class="vh">Resolution</legend>
        {resolutions.map(([value, name, description]) => (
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
      {hasSilence && <SilenceOffer subject={subject} onChange={setSilence} />}
      {(hasSilence || resolution === "benign") && (
        <label class="field choice-row">
          <input type="checkbox" name="false_positive" /> The rule is wrong (false positive)
        </label>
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
