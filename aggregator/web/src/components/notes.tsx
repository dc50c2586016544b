import type { Data } from "../api/data";
import type { Notes as List } from "../api/types";
import { moment, visible } from "../format";
import { Loaded } from "./states";

const SHOWN_MAX = 20;

/** Notes of other operators, newest first. */
export function Notes({ data, empty }: { data: Data<List>; empty: string }) {
  return (
    <Loaded data={data} rows={2}>
      {({ notes }) => (
        <>
          {notes.length === 0 && <p class="dim">{empty}</p>}
          {notes.slice(0, SHOWN_MAX).map((note) => (
            <p key={note.id} class="note">
              <b>{visible(note.author)}</b> <span class="dim">{moment(note.at)}</span>{" "}
              {visible(note.text)}
            </p>
          ))}
        </>
      )}
    </Loaded>
  );
}
