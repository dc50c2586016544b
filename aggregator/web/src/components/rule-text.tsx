import { visible } from "../format";

/** The description of a rule, with its headings in bold so that readers find the next steps. */
export function RuleText({ text }: { text: string }) {
  // The pattern has a group, so the headings remain in the result, at the odd positions.
  const parts = text.split(/(False positives:|What to do:)/);
  return <>{parts.map((part, index) => (index % 2 ? <b key={part}>{part}</b> : visible(part)))}</>;
}
