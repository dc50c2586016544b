/** Lists that load page by page. New rows are held back, so nothing moves under the pointer. */
import { useEffect, useRef, useState } from "preact/hooks";
import { get } from "./client";
import { type Data, useData } from "./data";

interface Page {
  next_cursor: string | null;
}

export interface Pages<T, P> extends Data<P> {
  rows: T[];
  /** Rows that arrived after the list was loaded. They are held back until `showNew` is called. */
  fresh: T[];
  showNew: () => void;
  /** Loads the next page. */
  more: () => void;
  /** Whether all rows of the time range are loaded. */
  isComplete: boolean;
}

const PAGE_ROWS = 200;
/** The number of newest rows that each refresh loads. If all are new, they replace the list. */
export const RECENT_ROWS = 50;
const REFRESH_MS = 10_000;
const FOLLOW_MS = 1_000;
/** The most rows that the browser keeps. To see further rows, the user narrows the time range. */
const ROWS_MAX = 100_000;

interface List<T> {
  path: string;
  rows: T[];
  cursor: string | null;
}

/**
 * Loads a list page by page and refreshes its newest rows. `path` must already have a query. With
 * `isFollowed`, new rows are shown at once. Otherwise they wait in `fresh` until `showNew` is
 * called.
 */
export function usePages<T, P extends Page>(
  path: string,
  rowsOf: (page: P) => T[],
  keyOf: (row: T) => string,
  isFollowed: boolean,
): Pages<T, P> {
  const pagePath = `${path}&limit=${PAGE_ROWS}`;
  const first = useData<P>(pagePath);
  const [list, setList] = useState<List<T>>({ path: "", rows: [], cursor: null });
  const isLoading = useRef(false);

  // A second request polls the newest rows, once the first page of this path is in the list.
  const recentPath = list.path === path ? `${path}&limit=${RECENT_ROWS}` : null;
  const recent = useData<P>(recentPath, isFollowed ? FOLLOW_MS : REFRESH_MS);
  const latest =
    recentPath && recent.value && recent.loadedPath === recentPath ? rowsOf(recent.value) : [];

  // The first page of a new path replaces the list. All other responses update rows in place.
  useEffect(() => {
    if (!first.value || first.loadedPath !== pagePath) return;
    const { next_cursor } = first.value;
    const rows = rowsOf(first.value);
    setList((old) =>
      old.path === path ? update(old, rows, keyOf) : { path, rows, cursor: next_cursor },
    );
  }, [first.value, path]);
  useEffect(() => setList((old) => update(old, latest, keyOf)), [recent.value]);

  // Fresh rows are the newest rows that are not in the list yet. `showNew` adds them at the top.
  const known = new Set(list.rows.map(keyOf));
  const fresh = latest.filter((row) => !known.has(keyOf(row)));
  const showNew = () => {
    // If all polled rows are new, further new rows may lie between them and the list.
    const mayHaveGap = fresh.length >= RECENT_ROWS;
    const isFull = list.rows.length >= ROWS_MAX;
    if (!mayHaveGap && !isFull)
      return setList((old) => ({ ...old, rows: [...fresh, ...old.rows] }));
    // Start a new list with only the fresh rows.
    setList({ path, rows: fresh, cursor: recent.value?.next_cursor ?? null });
  };

  // Fresh rows are shown without being asked for if the list is followed or empty.
  const showsNewAtOnce =
    recentPath !== null && (isFollowed || list.rows.length === 0) && fresh.length > 0;
  useEffect(() => {
    if (showsNewAtOnce) showNew();
  }, [showsNewAtOnce]);

  // Appends the next page. The page is discarded if the cursor has changed during the request.
  const more = async () => {
    const { cursor } = list;
    if (isLoading.current || !cursor || list.path !== path || list.rows.length >= ROWS_MAX) return;

    isLoading.current = true;
    try {
      const page = await get<P>(`${pagePath}&cursor=${encodeURIComponent(cursor)}`);
      const added = rowsOf(page).filter((row) => !known.has(keyOf(row)));
      setList((old) =>
        old.cursor === cursor
          ? { path, rows: [...old.rows, ...added], cursor: page.next_cursor }
          : old,
      );
    } catch {
      // The next scroll tries again, and a banner says that the aggregator does not respond.
    } finally {
      isLoading.current = false;
    }
  };

  return {
    ...first,
    value: recent.value ?? first.value,
    rows: list.rows,
    fresh,
    showNew,
    more,
    isComplete: list.cursor === null,
  };
}

/** Replaces changed rows in place. */
function update<T>(list: List<T>, changed: T[], keyOf: (row: T) => string): List<T> {
  if (changed.length === 0) return list;
  const rows = new Map(changed.map((row) => [keyOf(row), row]));
  return { ...list, rows: list.rows.map((row) => rows.get(keyOf(row)) ?? row) };
}
