import "./secret.css";

/** A secret that the aggregator shows only once. */
export function Secret({ name, text }: { name: string; text: string }) {
  if (!text) return null;
  return (
    <p class="secret" role="status">
      {name} <code>{text}</code>{" "}
      <button type="button" class="link" onClick={() => navigator.clipboard.writeText(text)}>
        copy
      </button>
    </p>
  );
}
