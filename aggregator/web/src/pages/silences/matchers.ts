/** Splits a matcher into name, operator and value, so that each part can have its own colour. */

const PATTERN = /^\s*([\w.[\]]+)\s*(=~|!~|!=|<=|>=|=|<|>)\s*(.*?)\s*$/;

export interface Parts {
  name: string;
  operator: string;
  value: string;
}

export function parse(matcher: string): Parts | null {
  const match = PATTERN.exec(matcher);
  if (!match) return null;
  const [, name = "", operator = "", raw = ""] = match;
  const value = /^"(.*)"$/.exec(raw)?.[1]?.replace(/\\(.)/g, "$1") ?? raw;
  return { name, operator, value };
}
