/** Helpers for tokenizing, autocompleting and editing conditions. */

export type TokenKind = "field" | "operator" | "keyword" | "value" | "space";
export interface Token {
  kind: TokenKind;
  text: string;
  from: number;
}

const OPERATORS = [
  "=",
  "!=",
  "<",
  "<=",
  ">",
  ">=",
  "contains",
  "icontains",
  "bcontains",
  "startswith",
  "bstartswith",
  "endswith",
  "in",
  "intersects",
  "pmatch",
  "regex",
  "glob",
  "iglob",
  "exists",
];
const KEYWORDS = ["and", "or", "not"];
/** Top-level alert fields. Event fields are recognized by the dot in their name. */
const ALERT_FIELDS = new Set([
  "rule",
  "priority",
  "source",
  "hostname",
  "tags",
  "notified",
  "outcome",
  "status",
  "assignee",
  "fingerprint",
  "incident",
  "tactic",
]);
/** Capture groups: whitespace, quoted string, comparison operator, parenthesis or comma, word. */
const TOKEN_PATTERN =
  /(\s+)|("(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?)|(!=|<=|>=|[=<>])|([(),])|([^\s"'(),=<>!]+|!)/g;

/** Splits a condition into tokens. The condition may be incomplete or invalid. */
export function tokenize(text: string): Token[] {
  const tokens: Token[] = [];
  let expectsValue = false;

  for (const match of text.matchAll(TOKEN_PATTERN)) {
    const [word, space, quoted, symbol, punctuation] = match;
    const isOperator = symbol !== undefined || (!expectsValue && OPERATORS.includes(word));

    let kind: TokenKind = "value";
    if (space !== undefined) kind = "space";
    else if (isOperator || punctuation !== undefined) kind = "operator";
    else if (quoted === undefined && KEYWORDS.includes(word)) kind = "keyword";
    else if (quoted === undefined && !expectsValue && isField(word)) kind = "field";
    tokens.push({ kind, text: word, from: match.index });

    if (isOperator) expectsValue = word !== "exists";
    else if (kind === "keyword") expectsValue = false;
  }
  return tokens;
}

function isField(word: string): boolean {
  return ALERT_FIELDS.has(word) || /^[a-z0-9]+(\.[a-z0-9_]+)+(\[.*)?$/.test(word);
}

/** The autocomplete context at the caret. */
export interface Completion {
  kind: "field" | "operator" | "value" | "keyword";
  /** Start of the text that the completion replaces. */
  from: number;
  /** The part of the current word before the caret. */
  prefix: string;
  /** The field that the operator or value applies to. */
  field: string;
}

/** Determines which kind of token belongs at the caret and how much of it has been typed. */
export function completionAt(text: string, caret: number): Completion {
  // The last token is the word being typed, unless it is a space or punctuation.
  const before = tokenize(text.slice(0, caret));
  const last = before.at(-1);
  const isWord = last !== undefined && last.kind !== "space" && !/^[(),=<>!]/.test(last.text);
  const prefix = isWord ? last.text : "";
  const from = caret - prefix.length;

  // The previous token determines what can come next.
  const earlier = before
    .filter((token) => token.kind !== "space")
    .slice(0, isWord ? -1 : undefined);
  const previous = earlier.at(-1);
  const field = earlier.findLast((token) => token.kind === "field")?.text ?? "";
  if (previous?.kind === "field") return { kind: "operator", from, prefix, field };

  // A value follows a comparison operator, or the `(` or a `,` of an open `in (...)`.
  const isInList =
    previous !== undefined &&
    /^[(,]$/.test(previous.text) &&
    /\bin\s*\([^)]*$/.test(text.slice(0, from));

  // Parentheses, commas and `exists` are also operator tokens, but they don't take a value.
  const isComparison = previous?.kind === "operator" && !/^([(),]|exists)$/.test(previous.text);
  if (field && (isComparison || isInList)) return { kind: "value", from, prefix, field };

  // Expect a keyword such as `and` after a complete comparison, and a field anywhere else.
  const isComplete =
    previous?.kind === "value" || previous?.text === ")" || previous?.text === "exists";
  return { kind: isComplete ? "keyword" : "field", from, prefix, field };
}

export const operatorsFor = (type: string): string[] =>
  type === "number" || type === "priority"
    ? ["=", "!=", "<", "<=", ">", ">=", "in", "exists"]
    : [
        "=",
        "!=",
        "in",
        "contains",
        "icontains",
        "startswith",
        "endswith",
        "regex",
        "glob",
        "exists",
      ];

/** Quotes a value unless it is a plain word. */
export function quote(value: string): string {
  const isPlain =
    /^[\w./:-]+$/.test(value) && !KEYWORDS.includes(value) && !OPERATORS.includes(value);
  return isPlain ? value : `"${value.replaceAll("\\", "\\\\").replaceAll('"', '\\"')}"`;
}

/** Appends a term with `and`, parenthesizing the condition if it contains `or`. */
export function withTerm(condition: string, term: string): string {
  const existing = condition.trim();
  if (!existing) return term;

  const tokens = tokenize(existing);
  if (tokens.some(({ kind, text }) => kind === "keyword" && text === "or"))
    return `(${existing}) and ${term}`;
  if (existing === term || existing.endsWith(` and ${term}`)) return existing;

  // A condition made up of bare words is a text search. Quote the words to preserve that meaning
  // once the term is added.
  const hasSyntax = /[=<>"(]|^'/.test(existing) || tokens.some(({ kind }) => kind === "keyword");
  if (hasSyntax || (tokens[0]?.kind === "field" && tokens[2]?.kind === "operator"))
    return `${existing} and ${term}`;
  return [...existing.split(/\s+/).map((word) => JSON.stringify(word)), term].join(" and ");
}

export function equals(field: string, value: string): string {
  return `${field} = ${quote(value)}`;
}

export function excludes(field: string, value: string): string {
  return `not ${equals(field, value)}`;
}

/** Returns the text to search activity for, or "" if `input` is a condition or is too short. */
export function activityTerm(input: string): string {
  const text = input.trim();
  const quoted = /^"((?:[^"\\]|\\.)*)"$/.exec(text)?.[1]?.replace(/\\(["\\])/g, "$1");
  const isCondition =
    /[=<>"(]|(^|\s)(and|or|not)\s/.test(text) || OPERATORS.includes(text.split(/\s+/)[1] ?? "");

  const term = quoted ?? (isCondition ? "" : text);
  return term.length >= 3 ? term : "";
}
