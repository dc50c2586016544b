/**
 * The Resolve dialog. A decision doesn't carry over to future incidents, so the dialog offers to
 * silence expected activity, or to watch for an attack's indicators.
 */
import { useState } from "preact/hooks";
import {
  change,
  changeError,
  errorMessage,
  RequestError,
  refreshCount,
  request,
} from "../../api/client";
import { can } from "../../api/session";
import type { Classification } from "../../api/types";
import { count, plural, sanitize } from "../../format";
import { DecisionDialog, NOTE_LENGTH_MAX } from "./dialog";
import { Leftovers } from "./leftovers";
import { type SilenceDraft, SilenceOffer } from "./silence-offer";
import { DECISIONS_PATH, decisionRequest, type Subject } from "./subject";
import { loadUnseenFindings, type UnseenFindings, UnseenFindingsNotice } from "./unseen-findings";
import { startWatches, useWatchOffer, WatchOffer } from "./watch-offer";

const RESOLUTIONS = [
  ["true_positive", "Confirmed attack", "The attack is over and has been cleaned up."],
  ["benign", "Not an attack", "Alert me if it happens again."],
  ["silence", "Stop alerting on this", "It isn't an attack. Silence it from now on."],
] as const;

type Resolution = (typeof RESOLUTIONS)[number][0];

export function ResolveDialog(props: { subject: Subject; onClose: () => void }) {
  // Findings that arrived after the subject's snapshot. Once shown, they become part of the
  // subject.
  const [unseen, setUnseen] = useState<UnseenFindings | null>(null);
  const subject = unseen?.subject ?? props.subject;

  const [resolution, setResolution] = useState<Resolution | null>(null);
  const resolutions = RESOLUTIONS.filter(([value]) => value !== "silence" || can("silence"));
  const hasSilence = resolution === "silence";
  const [silence, setSilence] = useState<SilenceDraft | null>(null);
  const isAttack = resolution === "true_positive";
  const watchOffer = useWatchOffer(isAttack ? subject : null);

  // Also clears the resolution, because the user chose it before seeing the new findings.
  const showUnseen = (findings: UnseenFindings) => {
    setUnseen(findings);
    setResolution(null);
  };

  // Resolve first, so that nothing is silenced if the decision is rejected. Resolving is
  // idempotent, so the user can safely resubmit if creating the silence fails.
  const send = async (data: FormData) => {
    const note = String(data.get("note"));
    const verdict = hasSilence ? "benign" : resolution;
    const classification = data.has("false_positive") ? "false_positive" : verdict;
    if (!classification || !(await resolve(subject, { classification, note }, showUnseen)))
      return false;
    if (isAttack) return startWatches(subject, data);

    const action = "create the silence for the resolved incident";
    return !hasSilence || change(action, "POST", "/v2/silences", { ...silence, comment: note });
  };

  const omittedCount = (subject.group?.total ?? 0) - subject.incidents.length;

  return (
    <DecisionDialog
      title={`Resolve ${sanitize(subject.name)}`}
      submitLabel={hasSilence ? "Resolve and silence" : "Resolve"}
      isDisabled={(hasSilence && silence === null) || (isAttack && watchOffer === null)}
      send={send}
      onClose={props.onClose}
    >
      {unseen && <UnseenFindingsNotice unseen={unseen} />}
      <Leftovers subject={subject} />
      <p class="field quiet">
        Resolving doesn't suppress future alerts. The next unsilenced alert opens a new incident.
        {omittedCount > 0 &&
          ` This resolves ${plural(subject.incidents.length, "incident")} in the group. The other ${count(omittedCount)} will remain in the queue.`}
      </p>
      <fieldset class="field resolutions">
        <legend class="sr-only">Resolution</legend>
        {resolutions.map(([value, name, description]) => (
          <label key={value} class="choice-row">
            <input
              type="radio"
              name="resolution"
              required
              checked={resolution === value}
              onChange={() => setResolution(value)}
            />{" "}
            <b>{name}</b> <span class="dim">{description}</span>
          </label>
        ))}
      </fieldset>
      {isAttack && <WatchOffer offer={watchOffer} />}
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
 * Resolves the incidents and returns true on success. If the cluster rejects the decision because
 * of unseen findings, passes them to `showUnseen`.
 */
async function resolve(
  subject: Subject,
  verdict: { classification: Classification; note: string },
  showUnseen: (unseen: UnseenFindings) => void,
): Promise<boolean> {
  changeError.value = "";
  try {
    await request(
      "POST",
      DECISIONS_PATH,
      decisionRequest(subject, { action: "resolve", ...verdict }),
    );
    return true;
  } catch (error) {
    const hasUnseen = error instanceof RequestError && error.code === "unseen_findings";
    const unseen = hasUnseen && (await loadUnseenFindings(subject).catch(() => null));
    if (unseen) showUnseen(unseen);
    else changeError.value = `Failed to resolve: ${errorMessage(error)}`;
    return false;
  } finally {
    // Refresh the page behind the dialog to show the result or the new findings.
    refreshCount.value++;
  }
}
