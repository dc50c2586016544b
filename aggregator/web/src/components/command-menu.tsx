/** The `Ctrl K` command menu, which searches pages, hosts, rules and commands by name. */
import { signal } from "@preact/signals";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useData } from "../api/data";
import type { Facets } from "../api/types";
import { equals } from "../condition";
import { sanitize, toggleUtc } from "../format";
import { PAGES } from "../pages";
import { link, navigate } from "../url";
import { isHelpOpen } from "./shortcuts";
import "./command-menu.css";

export const isCommandMenuOpen = signal(false);

interface Command {
  kind: string;
  name: string;
  run: () => void;
}

const RESULTS_MAX = 12;

export function CommandMenu() {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent) => {
      if (!(event.ctrlKey || event.metaKey) || event.key.toLowerCase() !== "k") return;
      event.preventDefault();
      isCommandMenuOpen.value = true;
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  return isCommandMenuOpen.value ? <CommandDialog /> : null;
}

/** The "Go to" dialog, which lists the commands that match every search term. */
function CommandDialog() {
  const dialog = useRef<HTMLDialogElement>(null);
  const [text, setText] = useState("");
  const [selected, select] = useState(0);
  useLayoutEffect(() => dialog.current?.showModal(), []);

  const words = text.toLowerCase().split(/\s+/);
  const commands = useCommands().filter(({ name, kind }) =>
    words.every((word) => `${kind} ${name}`.toLowerCase().includes(word)),
  );
  const results = commands.slice(0, RESULTS_MAX);

  const close = () => {
    dialog.current?.close();
    isCommandMenuOpen.value = false;
  };
  const run = (command: Command | undefined) => {
    close();
    command?.run();
  };

  return (
    <dialog ref={dialog} class="command-menu" aria-label="Go to" onCancel={close}>
      <input
        role="combobox"
        aria-label="Page, host, rule or command"
        aria-expanded="true"
        aria-controls="commands"
        aria-activedescendant={results.length > 0 ? `command-${selected}` : undefined}
        placeholder="Page, host, rule or command"
        value={text}
        onInput={(event) => {
          setText(event.currentTarget.value);
          select(0);
        }}
        onKeyDown={(event) => {
          const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
          if (step) select((selected + step + results.length) % Math.max(1, results.length));
          else if (event.key === "Enter") run(results[selected]);
          else return;
          event.preventDefault();
        }}
      />
      <ul role="listbox" id="commands" aria-label="Results">
        {results.map((command, index) => (
          <li
            key={command.kind + command.name}
            role="option"
            id={`command-${index}`}
            aria-selected={index === selected}
            onClick={() => run(command)}
          >
            {sanitize(command.name)} <span class="dim">{command.kind}</span>
          </li>
        ))}
      </ul>
      {results.length === 0 && <p class="dim">No results</p>}
    </dialog>
  );
}

function linkCommand(kind: string, name: string, url: string): Command {
  return { kind, name, run: () => navigate(url) };
}

function useCommands(): Command[] {
  const facets =
    useData<Facets>("/v1/facets?field=hostname&field=rule&since=7days&top=100").value?.facets ?? [];

  return [
    ...PAGES.map(({ name, path }) => linkCommand("page", name, path)),
    ...facets.flatMap(({ field, values }) =>
      values.map(({ value }) =>
        linkCommand(`alerts by ${field}`, value, link("/alerts", { q: equals(field, value) })),
      ),
    ),
    { kind: "command", name: "Switch between UTC and local time", run: toggleUtc },
    {
      kind: "command",
      name: "Show keyboard shortcuts",
      run: () => {
        isHelpOpen.value = true;
      },
    },
    linkCommand("command", "New silence", "/silences"),
  ];
}
