/** Splits a matcher into name, operator and value for syntax highlighting. */

const PATTERN = /^\s*([\w.[\]]+)\s*(=~|!~|!=|<=|>=|=|<|>)\s*(.*?)\s*$/;

export interface MatcherParts {
  name: string;
  operator: string;
  value: string;
}

export function parseMatcher(matcher: string): MatcherParts | null {
  const match = PATTERN.exec(matcher);
  if (!match) return null;
  const [, name = "", operator = "", raw = ""] = match;
  const value = /^"(.*)"$/.exec(raw)?.[1]?.replace(/\\(.)/g, "$1") ?? raw;
  return { name, operator, value };
}
