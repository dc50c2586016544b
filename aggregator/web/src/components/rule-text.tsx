import { sanitize } from "../format";

/** Renders a rule description with bold headings, so that the next steps are easy to find. */
export function RuleText({ text }: { text: string }) {
  // The capture group keeps the headings in the result, at odd indexes.
  const parts = text.split(/(False positives:|What to do:)/);
  return <>{parts.map((part, index) => (index % 2 ? <b key={part}>{part}</b> : sanitize(part)))}</>;
}
