/** A virtualized table with pointer and keyboard navigation. */
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useKeys } from "../keys";

export interface Column<T> {
  title: string;
  /** The width in pixels. A column without a width takes the remaining space. */
  width?: number;
  class?: string;
  /** The sort key to apply when the header is clicked. */
  sort?: string;
  cell: (row: T) => ComponentChildren;
  /** Returns the full value for the cell's tooltip, since the cell may be truncated. */
  tooltip?: (row: T) => string;
}

interface Props<T> {
  label: string;
  rows: T[];
  columns: Column<T>[];
  getKey: (row: T) => string;
  getPriorityClass: (row: T) => string;
  /** Returns a row's heading, such as its date. A heading is shown wherever the value changes. */
  getHeading: (row: T) => string;
  /** A heading to omit at the top of the list, such as today's date. */
  topHeading: string;
  sort: string;
  isAscending: boolean;
  onSort: (sort: string) => void;
  /** The key of the row whose details are open, or "". */
  openKey: string;
  onOpen: (row: T) => void;
  /** Called when the user scrolls near the end of the list. */
  onNearEnd: () => void;
  /** Called when new rows can be added without shifting the list under the pointer. */
  onIdleAtTop?: () => void;
}

type Item<T> = { row: T; index: number } | { heading: string };

/** The number of extra rows to render above and below the viewport. */
const OVERSCAN = 12;

/** More rows are requested when fewer than this many remain below the viewport. */
const PRELOAD_ROWS = 40;

/**
 * Renders only the rows near the viewport. The narrow first column shows the priority as a bar,
 * with a visually hidden label for screen readers.
 */
export function List<T>(props: Props<T>) {
  const { rows, columns, getKey, openKey, onOpen } = props;
  const box = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, height: 800 });
  // Track the keyboard cursor by row key, because indexes shift when rows are added.
  const [cursor, setCursor] = useState("");

  // Spacers stand in for the items outside `first..last`. Rows and headings have the same height.
  const rowHeight = matchMedia("(max-width: 700px)").matches ? 40 : 28;
  const items = withHeadings(rows, props.getHeading, props.topHeading);
  const first = Math.max(0, Math.floor(view.top / rowHeight) - OVERSCAN);
  const last = Math.min(items.length, Math.ceil((view.top + view.height) / rowHeight) + OVERSCAN);

  // Records the viewport and requests more rows near the end of the list.
  const measure = () => {
    const element = box.current;
    if (!element) return;
    setView({ top: element.scrollTop, height: element.clientHeight });
    const pixelsBelowView = element.scrollHeight - element.scrollTop - element.clientHeight;
    if (pixelsBelowView < PRELOAD_ROWS * rowHeight) props.onNearEnd();
  };
  useEffect(measure, [rows.length]);

  // After each render, notify the page if rows can be added without disturbing the user.
  useEffect(() => {
    // Check the parent, so that hovering over the "new rows" button also counts as interaction.
    const isInteracting = box.current?.parentElement?.matches(":hover, :focus-within");
    const isIdle = box.current?.scrollTop === 0 && !isInteracting;
    if (isIdle && !openKey) props.onIdleAtTop?.();
  });

  // Moves the cursor to a row and scrolls it into view. An open details panel follows the cursor.
  const moveTo = (index: number) => {
    const target = Math.max(0, Math.min(rows.length - 1, index));
    const row = rows[target];
    if (!row || !box.current) return;
    setCursor(getKey(row));

    const item = items.findIndex((candidate) => "row" in candidate && candidate.index === target);
    // The row is visible while `scrollTop` is between these limits. The lower limit also leaves
    // room for one more row below it.
    const headerHeight = 26;
    const maxScrollTop = item * rowHeight;
    const minScrollTop = maxScrollTop + 2 * rowHeight - box.current.clientHeight + headerHeight;
    if (box.current.scrollTop > maxScrollTop) box.current.scrollTop = maxScrollTop;
    else if (box.current.scrollTop < minScrollTop) box.current.scrollTop = minScrollTop;

    requestAnimationFrame(() =>
      box.current?.querySelector<HTMLElement>(`[data-index="${target}"]`)?.focus(),
    );
    if (openKey) onOpen(row);
  };

  // Prefer the open row, then the cursor row, then the first row.
  const current = Math.max(
    0,
    rows.findIndex((row) => getKey(row) === (openKey || cursor)),
  );

  // Returns the handler for a key that moves the cursor.
  const step = (delta: number) => () => {
    // If no row is open and focus is outside the list, the first keystroke only focuses the current
    // row.
    const isEntering = !openKey && !box.current?.contains(document.activeElement);
    moveTo(isEntering ? current : current + delta);
  };
  useKeys({
    j: step(1),
    k: step(-1),
    ArrowDown: step(1),
    ArrowUp: step(-1),
    Home: () => moveTo(0),
    End: () => moveTo(rows.length - 1),
  });

  const renderItem = (item: Item<T>) => {
    if ("heading" in item) {
      return (
        <tr key={item.heading} class="heading">
          <td colSpan={columns.length + 1}>{item.heading}</td>
        </tr>
      );
    }
    const { row, index } = item;
    const key = getKey(row);
    const priority = props.getPriorityClass(row);

    return (
      <tr
        key={key}
        class={priority}
        data-index={index}
        tabIndex={index === current ? 0 : -1}
        aria-rowindex={index + 2} // ARIA counts from 1, and row 1 is the header.
        aria-selected={key === openKey}
        onClick={(event) => {
          if ((event.target as Element).closest("a")) return; // Let the link handle the click.
          if (getSelection()?.toString()) return; // The user was selecting text.
          setCursor(key);
          onOpen(row);
        }}
        onKeyDown={(event) => {
          if (event.key !== "Enter" || event.target !== event.currentTarget) return;
          event.preventDefault();
          onOpen(row);
        }}
      >
        <td class="priority-bar" title={priority}>
          <span class="sr-only">{priority}</span>
        </td>
        {columns.map((column) => (
          <td key={column.title} class={column.class} title={column.tooltip?.(row)}>
            {column.cell(row)}
          </td>
        ))}
      </tr>
    );
  };

  const direction = props.isAscending ? "ascending" : "descending";
  const spacer = (count: number) =>
    count > 0 ? (
      <tr aria-hidden="true" class="spacer" style={{ height: `${count * rowHeight}px` }} />
    ) : null;

  return (
    <div class="list" ref={box} onScroll={measure}>
      <table role="grid" aria-label={props.label} aria-rowcount={rows.length + 1}>
        <thead>
          <tr aria-rowindex={1}>
            <th class="priority-bar">
              <span class="sr-only">Priority</span>
            </th>
            {columns.map((column) => (
              <th
                key={column.title}
                class={column.class}
                aria-sort={column.sort === props.sort ? direction : undefined}
                style={column.width ? { width: `${column.width}px` } : {}}
              >
                <ColumnTitle column={column} {...props} />
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {spacer(first)}
          {items.slice(first, last).map(renderItem)}
          {spacer(items.length - last)}
        </tbody>
      </table>
    </div>
  );
}

function ColumnTitle<T>({ column, sort, isAscending, onSort }: Props<T> & { column: Column<T> }) {
  const { title, sort: sortKey } = column;
  if (!sortKey) return <>{title}</>;
  return (
    <button type="button" class="link" onClick={() => onSort(sortKey)}>
      {title}
      {sortKey === sort && (isAscending ? " ↑" : " ↓")}
    </button>
  );
}

function withHeadings<T>(rows: T[], getHeading: (row: T) => string, topHeading: string): Item<T>[] {
  const items: Item<T>[] = [];
  let previous = topHeading;
  for (const [index, row] of rows.entries()) {
    const heading = getHeading(row);
    if (heading !== previous) items.push({ heading });
    previous = heading;
    items.push({ row, index });
  }
  return items;
}
