/** The condition field, with syntax highlighting, autocomplete, validation and URL syncing. */
import { useEffect, useRef, useState } from "preact/hooks";
import { get, query, request } from "../api/client";
import { useData } from "../api/data";
import type { Alerts, ConditionCheck, ConditionError, Facets, Field, Fields } from "../api/types";
import {
  type Completion,
  completionAt,
  operatorsFor,
  quote,
  type Token,
  tokenize,
} from "../condition";
import { count, sanitize } from "../format";
import { useKeys } from "../keys";
import { param, setParams, timeRange } from "../url";
import "./condition.css";

/** How long to wait after the last keystroke before validating and applying the condition. */
const DEBOUNCE_MS = 250;
/** The number of recent conditions to keep. Pressing Up in an empty field lists them. */
const RECENT_MAX = 50;
const SUGGESTIONS_MAX = 8;

interface Props {
  hint?: string;
  error?: string;
  /** Called when the user presses Enter on valid input or pastes it, but not while they type. */
  onSubmit: (text: string) => void;
}

interface Suggestion {
  text: string;
  insert: string;
  type?: string;
  description?: string;
}

/**
 * Edits the condition in the `q` URL parameter. `error` is the server's reason for rejecting the
 * search, as opposed to validation errors found while typing.
 *
 * An `<input>` can't color individual tokens, so the input is transparent and sits on top of a
 * highlighted copy of its text.
 */
export function ConditionField({ hint, error: requestError, onSubmit }: Props) {
  const input = useRef<HTMLInputElement>(null);
  const backdrop = useRef<HTMLDivElement>(null);
  const pasted = useRef("");
  const urlCondition = param("q");
  const [text, setText] = useState(urlCondition);
  const [errors, setErrors] = useState<ConditionError[]>([]);
  // The suggestion list is closed while `caret` is null.
  const [caret, setCaret] = useState<number | null>(null);
  // The index of the highlighted suggestion, or -1 if none is highlighted.
  const [selected, select] = useState(-1);
  // Field names are loaded lazily, on first focus.
  const [wasFocused, setWasFocused] = useState(false);
  const fields = useData<Fields>(wasFocused ? "/v1/fields" : null).value?.fields ?? [];
  const suggestions = useSuggestions(text, caret, fields);
  const isOpen = suggestions.length > 0;

  useEffect(() => setText(urlCondition), [urlCondition]);
  useEffect(() => {
    if (text === urlCondition) return setErrors([]);
    const timer = setTimeout(() => apply({ isFinal: false }), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [text, urlCondition]);
  useKeys({ "/": () => input.current?.focus() });

  // Writes the condition to the URL if it's valid. `isFinal` is set when the user presses Enter.
  const apply = async ({ isFinal }: { isFinal: boolean }) => {
    const newErrors = text.trim() ? await validate(text) : [];
    if (input.current?.value !== text) return; // The user kept typing during validation.
    setErrors(newErrors);
    if (newErrors.length > 0) return;

    if (isFinal || text.trim() === pasted.current) onSubmit(text);
    pasted.current = "";

    // Keep partially typed conditions out of the recent list and the browser history.
    if (isFinal) saveRecent(text.trim());
    const replaceHistory = !isFinal;
    if (text.trim() !== urlCondition) setParams({ q: text.trim() || null }, replaceHistory);
  };

  // Replaces the word before the caret with a suggestion.
  const accept = (suggestion: Suggestion) => {
    const { from } = completionAt(text, caret ?? text.length);
    const before = text.slice(0, from) + suggestion.insert;
    const after = text.slice(caret ?? text.length).replace(/^ /, "");
    setText(before + after);
    select(-1);
    requestAnimationFrame(() => {
      input.current?.setSelectionRange(before.length, before.length);
      setCaret(before.length);
    });
  };

  const onKeyDown = (event: KeyboardEvent) => {
    const chosen = suggestions[selected];
    if (isOpen && (event.key === "ArrowDown" || event.key === "ArrowUp")) {
      const previous = selected > 0 ? selected - 1 : suggestions.length - 1;
      select(event.key === "ArrowDown" ? (selected + 1) % suggestions.length : previous);
    } else if (isOpen && event.key === "Tab" && !event.shiftKey) {
      accept(chosen ?? (suggestions[0] as Suggestion));
    } else if (event.key === "Enter" && chosen) {
      accept(chosen);
    } else if (event.key === "Enter") {
      setCaret(null);
      apply({ isFinal: true });
    } else if (event.key === "Escape") {
      if (isOpen) setCaret(null);
      else input.current?.blur();
    } else if ((event.key === " " && event.ctrlKey) || (event.key === "ArrowUp" && !text)) {
      // Open the suggestion list.
      setCaret(input.current?.selectionStart ?? 0);
    } else {
      return;
    }
    event.preventDefault();
  };

  const error = errors[0];

  return (
    <div class={error || requestError ? "condition invalid" : "condition"}>
      <div class="highlighted" ref={backdrop} aria-hidden="true">
        {tokenize(text).map((token) => (
          <span
            key={token.from}
            class={error && overlaps(token, error) ? "invalid-token" : token.kind}
          >
            {token.text}
          </span>
        ))}
      </div>
      <input
        ref={input}
        role="combobox"
        aria-label="Condition"
        aria-expanded={isOpen}
        aria-controls="suggestions"
        aria-autocomplete="list"
        aria-activedescendant={isOpen && selected >= 0 ? `suggestion-${selected}` : undefined}
        aria-invalid={error !== undefined}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        placeholder="Search alerts and journals for text, or filter alerts with a condition such as k8s.ns.name = shop"
        value={text}
        onInput={(event) => {
          setText(event.currentTarget.value);
          setCaret(event.currentTarget.selectionStart);
          select(-1);
        }}
        onPaste={(event) => {
          pasted.current = paste(event, text === "");
        }}
        onKeyDown={onKeyDown}
        onScroll={(event) => backdrop.current?.scrollTo(event.currentTarget.scrollLeft, 0)}
        onFocus={() => setWasFocused(true)}
        onBlur={() => setCaret(null)}
      />
      <span class="hint">{hint ?? (text ? "" : <kbd>/</kbd>)}</span>
      {isOpen && <Suggestions items={suggestions} selected={selected} accept={accept} />}
      {error && !isOpen && <ValidationError error={error} text={text} setText={setText} />}
      {!error && requestError && !isOpen && <p class="error-message">{requestError}</p>}
    </div>
  );
}

function overlaps(token: Token, error: ConditionError): boolean {
  return token.from < error.to && token.from + token.text.length > error.from;
}

/**
 * Joins pasted lines with spaces, because conditions in rule files often span several lines, and
 * quotes a URL that would be mistaken for a condition. Returns the resulting text.
 */
function paste(event: ClipboardEvent, isFieldEmpty: boolean): string {
  const original = event.clipboardData?.getData("text/plain") ?? "";
  const line = original.replace(/\s*\n\s*/g, " ").trim();
  const text = isFieldEmpty && /^\w+:\/\/\S*=\S*$/.test(line) ? JSON.stringify(line) : line;

  if (original.includes("\n") || text !== line) {
    event.preventDefault();
    document.execCommand("insertText", false, text);
  }
  return text;
}

/**
 * The suggestion dropdown. It cancels `mousedown` to keep focus in the input, because a blur would
 * close the list before the click fires.
 */
function Suggestions({
  items,
  selected,
  accept,
}: {
  items: Suggestion[];
  selected: number;
  accept: (item: Suggestion) => void;
}) {
  return (
    <div class="suggestions">
      <ul role="listbox" id="suggestions" aria-label="Suggestions">
        {items.map((item, index) => (
          <li
            key={item.text}
            role="option"
            id={`suggestion-${index}`}
            aria-selected={index === selected}
            onMouseDown={(event) => event.preventDefault()}
            onClick={() => accept(item)}
          >
            <span class="mono">{sanitize(item.text)}</span>
            <span class="dim">{item.type}</span>
            <span class="quiet">{item.description}</span>
          </li>
        ))}
      </ul>
      <p>
        <span>
          <kbd>Tab</kbd> accept
        </span>
        <span>
          <kbd>Enter</kbd> search
        </span>
        <span>
          <kbd>Esc</kbd> close
        </span>
        <span class="only-wide">Same syntax as rule conditions</span>
      </p>
    </div>
  );
}

function ValidationError({
  error,
  text,
  setText,
}: {
  error: ConditionError;
  text: string;
  setText: (text: string) => void;
}) {
  const replace = (name: string) =>
    setText(text.slice(0, error.from) + name + text.slice(error.to));
  return (
    <p class="error-message" role="alert">
      <b>{sanitize(error.message)}</b> {sanitize(error.hint)}{" "}
      {error.suggestions.map((name) => (
        <button key={name} type="button" class="link" onClick={() => replace(name)}>
          {name}
        </button>
      ))}
    </p>
  );
}

async function validate(condition: string): Promise<ConditionError[]> {
  try {
    return (await request<ConditionCheck>("POST", "/v1/conditions/check", { condition })).errors;
  } catch {
    return []; // The search request will report the error.
  }
}

function loadRecent(): string[] {
  return JSON.parse(localStorage.getItem("conditions") ?? "[]");
}

function saveRecent(condition: string): void {
  if (!condition) return;
  const others = loadRecent().filter((entry) => entry !== condition);
  localStorage.setItem("conditions", JSON.stringify([condition, ...others].slice(0, RECENT_MAX)));
}

/** Returns the suggestions for the text at the caret, or none if `caret` is `null`. */
function useSuggestions(text: string, caret: number | null, fields: Field[]): Suggestion[] {
  const completion = caret === null ? null : completionAt(text, caret);
  const values = useValueSuggestions(completion?.kind === "value" ? completion : null);
  const recentAlerts = useData<Alerts>(completion && "/v1/alerts?limit=200").value?.alerts ?? [];

  if (!completion) return [];
  if (!text) return loadRecent().map((condition) => ({ text: condition, insert: condition }));
  if (completion.kind === "value") return values;
  if (completion.kind === "field" && completion.prefix.length < 2) return [];

  const candidates =
    completion.kind === "field"
      ? fields.map(fieldSuggestion)
      : syntaxSuggestions(completion, fields);
  const matching = candidates.filter(
    (item) => item.text.includes(completion.prefix) && item.text !== completion.prefix,
  );

  // Rank prefix matches first, then the fields that are most common in recent alerts.
  const startsWith = (item: Suggestion) => Number(item.text.startsWith(completion.prefix));
  const usage = ({ text }: Suggestion) =>
    recentAlerts.filter((alert) => text in alert || text in alert.output_fields).length;
  return matching
    .sort((left, right) => startsWith(right) - startsWith(left) || usage(right) - usage(left))
    .slice(0, SUGGESTIONS_MAX);
}

function fieldSuggestion({ name, type, description }: Field): Suggestion {
  return { text: name, insert: `${name} `, type, description };
}

/** Suggests operators for the field's type, or keywords that join two terms. */
function syntaxSuggestions({ kind, field }: Completion, fields: Field[]): Suggestion[] {
  const type = fields.find(({ name }) => name === field)?.type ?? "text";
  const names = kind === "operator" ? operatorsFor(type) : ["and", "or", "and not"];
  return names.map((name) => ({ text: name, insert: `${name} ` }));
}

/** Suggests the most frequent values of a field in the selected time range. */
function useValueSuggestions(completion: Completion | null): Suggestion[] {
  const [values, setValues] = useState<Suggestion[]>([]);

  // The value typed so far, without its opening quote.
  const prefix = completion?.prefix.replace(/^["']/, "") ?? "";

  useEffect(() => {
    setValues([]);
    if (!completion) return;

    const controller = new AbortController();
    const path = query("/v1/facets", {
      field: completion.field,
      prefix,
      top: SUGGESTIONS_MAX,
      ...timeRange(),
    });
    get<Facets>(path, controller.signal)
      .then(({ facets }) =>
        setValues(
          (facets[0]?.values ?? []).filter(({ value }) => value !== prefix).map(valueSuggestion),
        ),
      )
      .catch(() => undefined); // The user can still type the value.
    return () => controller.abort();
  }, [completion?.field, prefix]);

  return values;
}

function valueSuggestion({ value, alerts }: { value: string; alerts: number }): Suggestion {
  return { text: value, insert: `${quote(value)} `, type: count(alerts) };
}
