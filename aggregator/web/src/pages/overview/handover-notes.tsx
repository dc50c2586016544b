/** Notes of the previous shift. */
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { may } from "../../api/session";
import type { Notes as List } from "../../api/types";
import { Notes } from "../../components/notes";
import { REFRESH_MS } from "./refresh";

/** The notes for the next shift. Nothing is shown if the server does not offer notes. */
export function HandoverNotes() {
  const notes = useData<List>("/v1/notes?about=shift", REFRESH_MS);
  if (notes.error?.status === 404) return null;

  return (
    <section>
      <h2>Handover notes</h2>
      <Notes data={notes} empty="No notes yet." />
      {may("acknowledge") && (
        <form
          class="new-note"
          onSubmit={async (event) => {
            event.preventDefault();
            const form = event.currentTarget;
            const text = new FormData(form).get("text");
            if (await change("add the note", "POST", "/v1/notes", { about: "shift", text }))
              form.reset();
          }}
        >
          <input
            name="text"
            aria-label="Note for the next shift"
            placeholder="Note for the next shift"
            required
            maxLength={4000}
          />
          <button type="submit">Add</button>
        </form>
      )}
    </section>
  );
}
