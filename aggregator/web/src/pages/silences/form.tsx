/**
 * The form for creating or editing a silence. Its values are stored in the URL, so that a user who
 * can't create silences can send the link to someone who can.
 */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { change, changeError, get, query, refreshCount } from "../../api/client";
import { useData } from "../../api/data";
import { can, missingPermission } from "../../api/session";
import { isIndefinite } from "../../api/silences";
import type { Preview as PreviewType, Silence } from "../../api/types";
import { Notice } from "../../components/states";
import { sanitize, shortTime } from "../../format";
import { navigate, param, params, replaceParams } from "../../url";
import { Preview } from "./preview";
import { ScheduleFields, selectedEnd, selectedSchedule } from "./schedule";

const RETRY_DELAY_MS = 1000;
/** Enough attempts to outlast a leader election. */
const ATTEMPTS_MAX = 60;

/**
 * Checks whether a failed request still created the silence, which happens if the connection or
 * leader fails just after the silence is stored. Returns `null` if every attempt to check fails.
 */
async function wasCreated({ endsAt }: { endsAt: string }): Promise<boolean | null> {
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    try {
      const silences = await get<Silence[]>("/v2/silences");
      return silences.some((silence) => Date.parse(silence.endsAt) === Date.parse(endsAt));
    } catch {
      await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY_MS));
    }
  }
  return null;
}

/** The `new` URL parameter holds the matchers, and `id` is set only when editing. */
export function SilenceForm() {
  const comment = useRef<HTMLInputElement>(null);
  const matchers = params.value.getAll("new");
  // The matcher being typed, which isn't in the list yet.
  const [draft, setDraft] = useState("");
  const [confirmed, setConfirmed] = useState(false);
  const [error, setError] = useState("");
  const deniedReason = missingPermission("silence");
  const preview = useData<PreviewType>(
    matchers.length ? query("/v1/silences/preview", { match: matchers, since: "24h" }) : null,
  );
  // A silence that matches nearly all alerts requires confirmation.
  const isBroad = preview.value?.selective === false;

  // If the matchers are prefilled, focus the comment, which is all that's left to enter.
  useLayoutEffect(() => {
    if (matchers.length > 0) comment.current?.focus();
  }, []);

  const addMatcher = () => {
    const matcher = draft.trim();
    if (!matcher) return;
    replaceParams({ new: [...matchers, matcher] });
    setDraft("");
  };

  const submit = async () => {
    const allMatchers = draft.trim() ? [...matchers, draft.trim()] : matchers;
    if (allMatchers.length === 0)
      return setError("Add at least one condition, such as hostname = web-3.");

    const silence = {
      id: param("id") || undefined,
      matchers: allMatchers,
      ...selectedSchedule(),
      comment: param("comment"),
    };
    const result = await change(
      `${silence.id ? "update" : "create"} the silence`,
      "POST",
      `/v2/silences${isBroad ? "?force=true" : ""}`,
      silence,
    );

    // A request that failed may still have been applied.
    if (!result) {
      setError("Checking whether the silence was created…");
      const isCreated = await wasCreated(silence);
      if (isCreated === null) return setError("Couldn't confirm whether the silence was created.");
      if (!isCreated) return setError("The silence was not created.");

      // The silence exists, so clear the error and refresh.
      changeError.value = "";
      refreshCount.value++;
    }

    setError("");
    setConfirmed(false);
    setDraft("");
    navigate("/silences");
  };

  return (
    <form
      class="silence-form"
      onSubmit={(event) => {
        event.preventDefault();
        submit();
      }}
    >
      <h2>{param("id") ? "Edit silence" : "New silence"}</h2>
      {deniedReason && (
        <Notice kind="notice">
          <p>
            <b>{deniedReason}</b> Share this page's link with someone who can submit the form.
          </p>
        </Notice>
      )}
      <fieldset class="field">
        <legend>Conditions (all must match)</legend>
        <ul class="editor">
          {matchers.map((matcher) => (
            <li key={matcher}>
              <span>{sanitize(matcher)}</span>
              <button
                type="button"
                class="link"
                onClick={() =>
                  replaceParams({ new: matchers.filter((other) => other !== matcher) })
                }
              >
                remove
              </button>
            </li>
          ))}
          <li>
            <input
              aria-label="New condition"
              placeholder="field = value"
              value={draft}
              spellcheck={false}
              onInput={(event) => setDraft(event.currentTarget.value)}
              onBlur={addMatcher}
              onKeyDown={(event) => {
                if (event.key !== "Enter" || !draft.trim()) return;
                event.preventDefault();
                addMatcher();
              }}
            />
          </li>
        </ul>
      </fieldset>
      <ScheduleFields />
      <label class="field">
        <span>Comment</span>
        <input
          ref={comment}
          value={param("comment")}
          placeholder="Reason and ticket"
          onChange={(event) => replaceParams({ comment: event.currentTarget.value })}
        />
      </label>
      {matchers.length > 0 && <Preview preview={preview} />}
      {isBroad && (
        <label class="field">
          <input type="checkbox" checked={confirmed} onChange={() => setConfirmed(!confirmed)} />{" "}
          Silence nearly all alerts. Attacks won't trigger notifications.
        </label>
      )}
      {error && (
        <p class="bad" role="alert">
          {error}
        </p>
      )}
      <div class="buttons">
        <button
          type="submit"
          class="main"
          disabled={!can("silence") || (isBroad && !confirmed)}
          title={deniedReason}
        >
          {param("id") ? "Save silence" : "Create silence"}
        </button>
        {matchers.length > 0 && (
          <button type="button" onClick={() => navigate("/silences")}>
            Cancel
          </button>
        )}
        <span class="dim">
          {isIndefinite(Date.parse(selectedEnd()))
            ? "lasts until removed"
            : `expires ${shortTime(selectedEnd())}`}
        </span>
      </div>
    </form>
  );
}
