import "./secret.css";

/** Displays a secret that can't be retrieved later, with a copy button. */
export function Secret({ label, text }: { label: string; text: string }) {
  if (!text) return null;
  return (
    <p class="secret" role="status">
      {label} <code>{text}</code>{" "}
      <button type="button" class="link" onClick={() => navigator.clipboard.writeText(text)}>
        copy
      </button>
    </p>
  );
}
