/** A table that renders only its visible rows and is used with pointer or keyboard. */
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useKeys } from "../keys";

export interface Column<T> {
  title: string;
  /** The width in pixels. A column without a width takes the remaining space. */
  width?: number;
  class?: string;
  /** The sort order that a click on the title selects. */
  sort?: string;
  cell: (row: T) => ComponentChildren;
  /** Returns the whole value for the tooltip of a cell, whose text may be cut off. */
  text?: (row: T) => string;
}

interface Props<T> {
  label: string;
  rows: T[];
  columns: Column<T>[];
  keyOf: (row: T) => string;
  rowClass: (row: T) => string;
  /** Heading above a row, such as its day. Rows with the same heading share it. */
  groupOf: (row: T) => string;
  /** The heading that is left out if the list begins with it, such as today's date. */
  firstGroup: string;
  sort: string;
  isAscending: boolean;
  onSort: (sort: string) => void;
  /** Key of the opened row. */
  opened: string;
  onOpen: (row: T) => void;
  /** Called when the end comes into view. */
  onEnd: () => void;
  /** Called when new rows can be added without moving others under the pointer. */
  onIdleAtTop?: () => void;
}

type Item<T> = { row: T; index: number } | { heading: string };

/** Rows that are rendered above and below the visible ones. */
const OVERSCAN = 12;

/** More rows are requested when fewer than this many are left below the view. */
const PRELOAD_ROWS = 40;

/**
 * A table for long lists, with keyboard navigation. Only the rows near the view are rendered.
 * `opened` is the key of the row whose details are shown, or empty. The narrow first column (class
 * `g`) draws the priority, whose name only screen readers get (class `vh`).
 */
export function List<T>(props: Props<T>) {
  const { rows, columns, keyOf, opened, onOpen } = props;
  const box = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, height: 800 });
  // The keyboard cursor is the key of a row, because positions change when rows are added.
  const [cursor, setCursor] = useState("");

  // Only the items from `first` to `last` are rendered. Spacers take the place of the others.
  // An item is a row or a heading. All have the same height in pixels, which is larger on phones.
  const rowHeight = matchMedia("(max-width: 700px)").matches ? 40 : 28;
  const items = withHeadings(rows, props.groupOf, props.firstGroup);
  const first = Math.max(0, Math.floor(view.top / rowHeight) - OVERSCAN);
  const last = Math.min(items.length, Math.ceil((view.top + view.height) / rowHeight) + OVERSCAN);

  // Records the visible part, and requests more rows when the end is near.
  const measure = () => {
    const element = box.current;
    if (!element) return;
    setView({ top: element.scrollTop, height: element.clientHeight });
    const pixelsBelowView = element.scrollHeight - element.scrollTop - element.clientHeight;
    if (pixelsBelowView < PRELOAD_ROWS * rowHeight) props.onEnd();
  };
  useEffect(measure, [rows.length]);

  // After each render, tells the page if new rows can be added without disturbing the user.
  useEffect(() => {
    // Test the parent, so that hovering over the "new rows" button also counts as use.
    const isUsed = box.current?.parentElement?.matches(":hover, :focus-within");
    const isIdle = box.current?.scrollTop === 0 && !isUsed;
    if (isIdle && !opened) props.onIdleAtTop?.();
  });

  // Moves the cursor to a row and scrolls it into view. If details are open, they follow the
  // cursor.
  const moveTo = (index: number) => {
    const target = Math.max(0, Math.min(rows.length - 1, index));
    const row = rows[target];
    if (!row || !box.current) return;
    setCursor(keyOf(row));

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
    if (opened) onOpen(row);
  };

  // The index of the opened row, or else of the row with the cursor, or else 0.
  const current = Math.max(
    0,
    rows.findIndex((row) => keyOf(row) === (opened || cursor)),
  );

  // Returns the handler for a key that moves the cursor.
  const step = (by: number) => () => {
    // If the focus is outside the list, the first key press only focuses the current row.
    const isEntering = !opened && !box.current?.contains(document.activeElement);
    moveTo(isEntering ? current : current + by);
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
    const key = keyOf(row);
    const priority = props.rowClass(row);

    return (
      <tr
        key={key}
        class={priority}
        data-index={index}
        tabIndex={index === current ? 0 : -1}
        aria-rowindex={index + 2} // ARIA counts from 1, and row 1 is the header.
        aria-selected={key === opened}
        onClick={(event) => {
          if ((event.target as Element).closest("a")) return; // the link has its own target
          if (getSelection()?.toString()) return; // the click ended a selection of text
          setCursor(key);
          onOpen(row);
        }}
        onKeyDown={(event) => {
          if (event.key !== "Enter" || event.target !== event.currentTarget) return;
          event.preventDefault();
          onOpen(row);
        }}
      >
        <td class="g" title={priority}>
          <span class="vh">{priority}</span>
        </td>
        {columns.map((column) => (
          <td key={column.title} class={column.class} title={column.text?.(row)}>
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
            <th class="g">
              <span class="vh">Priority</span>
            </th>
            {columns.map((column) => (
              <th
                key={column.title}
                class={column.class}
                aria-sort={column.sort === props.sort ? direction : undefined}
                style={column.width ? { width: `${column.width}px` } : {}}
              >
                <Title column={column} {...props} />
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

/** The title of a column. It is a button if the list can be sorted by the column. */
function Title<T>({ column, sort, isAscending, onSort }: Props<T> & { column: Column<T> }) {
  const { title, sort: own } = column;
  if (!own) return <>{title}</>;
  return (
    <button type="button" class="link" onClick={() => onSort(own)}>
      {title}
      {own === sort && (isAscending ? " ↑" : " ↓")}
    </button>
  );
}

function withHeadings<T>(rows: T[], groupOf: (row: T) => string, firstGroup: string): Item<T>[] {
  const items: Item<T>[] = [];
  let group = firstGroup;
  for (const [index, row] of rows.entries()) {
    const next = groupOf(row);
    if (next !== group) items.push({ heading: next });
    group = next;
    items.push({ row, index });
  }
  return items;
}
