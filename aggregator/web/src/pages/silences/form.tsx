/**
 * The form that creates or edits a silence. Its values are kept in the URL, so that a user without
 * the permission can send the link to somebody who has it.
 */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { change, changeError, get, query, revision } from "../../api/client";
import { useData } from "../../api/data";
import { may, missingPermission } from "../../api/session";
import { isEndless } from "../../api/silences";
import type { Preview as PreviewType, Silence } from "../../api/types";
import { Notice } from "../../components/states";
import { moment, visible } from "../../format";
import { navigate, param, params, replaceParams } from "../../url";
import { chosenEnd, chosenTimes, Duration } from "./duration";
import { Preview } from "./preview";

const CHECK_MS = 1000;
/** How often `exists` asks the aggregator. It is enough to outlast the election of a leader. */
const CHECKS_MAX = 60;

/**
 * Checks whether a silence was created although its request failed, which happens if the connection
 * or the leader fails just afterwards. Returns `null` if the aggregator never responds.
 */
async function exists({ endsAt }: { endsAt: string }): Promise<boolean | null> {
  for (let check = 0; check < CHECKS_MAX; check++) {
    try {
      const silences = await get<Silence[]>("/v2/silences");
      return silences.some((silence) => Date.parse(silence.endsAt) === Date.parse(endsAt));
    } catch {
      await new Promise((resolve) => setTimeout(resolve, CHECK_MS));
    }
  }
  return null;
}

/**
 * Creates or edits a silence. The values are in the URL, so that a link can fill the form. The
 * parameter `new` holds the matchers, and `id` is set only for an edit.
 */
export function SilenceForm() {
  const comment = useRef<HTMLInputElement>(null);
  const matchers = params.value.getAll("new");
  // The matcher that is being typed and is not yet in the list.
  const [added, setAdded] = useState("");
  const [confirmed, confirm] = useState(false);
  const [error, setError] = useState("");
  const denied = missingPermission("silence");
  const preview = useData<PreviewType>(
    matchers.length ? query("/v1/silences/preview", { match: matchers, since: "24h" }) : null,
  );
  // A silence that matches nearly all alerts needs a confirmation.
  const isBroad = preview.value?.selective === false;

  // A form that is already filled needs only a reason.
  useLayoutEffect(() => {
    if (matchers.length > 0) comment.current?.focus();
  }, []);

  const add = () => {
    const matcher = added.trim();
    if (!matcher) return;
    replaceParams({ new: [...matchers, matcher] });
    setAdded("");
  };

  const submit = async () => {
    const all = added.trim() ? [...matchers, added.trim()] : matchers;
    if (all.length === 0) return setError("Add at least one matcher, such as hostname = web-3.");

    const silence = {
      id: param("id") || undefined,
      matchers: all,
      ...chosenTimes(),
      comment: param("comment"),
    };
    const result = await change(
      `${silence.id ? "change" : "create"} the silence`,
      "POST",
      `/v2/silences${isBroad ? "?force=true" : ""}`,
      silence,
    );

    // A request that failed may still have been applied.
    if (!result) {
      setError("Checking whether the silence was created.");
      const isCreated = await exists(silence);
      if (isCreated === null) return setError("It is unknown whether the silence was created.");
      if (!isCreated) return setError("The silence was not created.");

      // The silence exists, so the error is withdrawn and all data is loaded again.
      changeError.value = "";
      revision.value++;
    }

    setError("");
    confirm(false);
    setAdded("");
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
      {denied && (
        <Notice kind="notice">
          <p>
            <b>{denied}</b> Somebody with this role can submit the form: copy the link to this page.
          </p>
        </Notice>
      )}
      <fieldset class="field">
        <legend>Matchers (all must match)</legend>
        <ul class="editor">
          {matchers.map((matcher) => (
            <li key={matcher}>
              <span>{visible(matcher)}</span>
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
              aria-label="New matcher"
              placeholder="field = value"
              value={added}
              spellcheck={false}
              onInput={(event) => setAdded(event.currentTarget.value)}
              onBlur={add}
              onKeyDown={(event) => {
                if (event.key !== "Enter" || !added.trim()) return;
                event.preventDefault();
                add();
              }}
            />
          </li>
        </ul>
      </fieldset>
      <Duration />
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
          <input type="checkbox" checked={confirmed} onChange={() => confirm(!confirmed)} /> Silence
          nearly all alerts. Attacks will not be notified.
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
          disabled={!may("silence") || (isBroad && !confirmed)}
          title={denied}
        >
          {param("id") ? "Save silence" : "Create silence"}
        </button>
        {matchers.length > 0 && (
          <button type="button" onClick={() => navigate("/silences")}>
            Cancel
          </button>
        )}
        <span class="dim">
          {isEndless(Date.parse(chosenEnd()))
            ? "lasts until removed"
            : `expires ${moment(chosenEnd())}`}
        </span>
      </div>
    </form>
  );
}
