/** Paginated lists. New rows are held back so that nothing moves under the pointer. */
import { useEffect, useRef, useState } from "preact/hooks";
import { get } from "./client";
import { type Data, useData } from "./data";

interface Page {
  next_cursor: string | null;
}

export interface Pages<T, P> extends Data<P> {
  rows: T[];
  /** Rows that arrived after the list was loaded. They are held back until `showNew` is called. */
  newRows: T[];
  showNew: () => void;
  loadMore: () => void;
  /** Whether all rows in the time range are loaded. */
  isComplete: boolean;
}

const PAGE_SIZE = 200;
/**
 * The number of recent rows fetched per poll. If all of them are new, `showNew` replaces the list
 * with them.
 */
export const RECENT_ROWS = 50;
const REFRESH_MS = 10_000;
const FOLLOW_REFRESH_MS = 1_000;
/** The maximum number of rows kept in memory. To see more, the user must narrow the time range. */
const ROWS_MAX = 100_000;

interface List<T> {
  path: string;
  rows: T[];
  cursor: string | null;
}

/**
 * Loads a paginated list and polls for its newest rows. `path` must include a query string. New
 * rows appear immediately if `isFollowing` is set or the list is empty, and are held in `newRows`
 * otherwise.
 */
export function usePages<T, P extends Page>(
  path: string,
  getRows: (page: P) => T[],
  getKey: (row: T) => string,
  isFollowing: boolean,
): Pages<T, P> {
  const pagePath = `${path}&limit=${PAGE_SIZE}`;
  const first = useData<P>(pagePath);
  const [list, setList] = useState<List<T>>({ path: "", rows: [], cursor: null });
  const isLoadingMore = useRef(false);

  // Start polling once the first page for this path has loaded.
  const recentPath = list.path === path ? `${path}&limit=${RECENT_ROWS}` : null;
  const recent = useData<P>(recentPath, isFollowing ? FOLLOW_REFRESH_MS : REFRESH_MS);
  const latest =
    recentPath && recent.value && recent.loadedPath === recentPath ? getRows(recent.value) : [];

  // The first page of a new path replaces the list. Reloads and polls update rows in place.
  useEffect(() => {
    if (!first.value || first.loadedPath !== pagePath) return;
    const { next_cursor } = first.value;
    const rows = getRows(first.value);
    setList((old) =>
      old.path === path ? updateRows(old, rows, getKey) : { path, rows, cursor: next_cursor },
    );
  }, [first.value, path]);
  useEffect(() => setList((old) => updateRows(old, latest, getKey)), [recent.value]);

  const loadedKeys = new Set(list.rows.map(getKey));
  const newRows = latest.filter((row) => !loadedKeys.has(getKey(row)));
  const showNew = () => {
    // If every polled row is new, there may be a gap between them and the existing rows.
    const mayHaveGap = newRows.length >= RECENT_ROWS;
    const isFull = list.rows.length >= ROWS_MAX;
    if (!mayHaveGap && !isFull)
      return setList((old) => ({ ...old, rows: [...newRows, ...old.rows] }));
    // Start over to avoid leaving a gap or exceeding `ROWS_MAX`.
    setList({ path, rows: newRows, cursor: recent.value?.next_cursor ?? null });
  };

  const shouldShowNew =
    recentPath !== null && (isFollowing || list.rows.length === 0) && newRows.length > 0;
  useEffect(() => {
    if (shouldShowNew) showNew();
  }, [shouldShowNew]);

  // Appends the next page, unless the cursor changed while the request was in flight.
  const loadMore = async () => {
    const { cursor } = list;
    if (isLoadingMore.current || !cursor || list.path !== path || list.rows.length >= ROWS_MAX)
      return;

    isLoadingMore.current = true;
    try {
      const page = await get<P>(`${pagePath}&cursor=${encodeURIComponent(cursor)}`);
      const added = getRows(page).filter((row) => !loadedKeys.has(getKey(row)));
      setList((old) =>
        old.cursor === cursor
          ? { path, rows: [...old.rows, ...added], cursor: page.next_cursor }
          : old,
      );
    } catch {
      // The next scroll retries, and a banner already reports an unreachable aggregator.
    } finally {
      isLoadingMore.current = false;
    }
  };

  return {
    ...first,
    value: recent.value ?? first.value,
    rows: list.rows,
    newRows,
    showNew,
    loadMore,
    isComplete: list.cursor === null,
  };
}

/** Returns `list` with its rows replaced by their versions in `changed`, without adding any. */
function updateRows<T>(list: List<T>, changed: T[], getKey: (row: T) => string): List<T> {
  if (changed.length === 0) return list;
  const rows = new Map(changed.map((row) => [getKey(row), row]));
  return { ...list, rows: list.rows.map((row) => rows.get(getKey(row)) ?? row) };
}
