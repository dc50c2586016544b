/** The dialog that lists all keyboard shortcuts. The key `?` opens it. */
import { signal } from "@preact/signals";
import { Dialog } from "./dialog";

export const areShortcutsShown = signal(false);

const SHORTCUTS: [string, string][] = [
  ["/", "Condition field"],
  ["Ctrl K", "Go to a page, host or rule"],
  [
    "G, then O I A S G R U C",
    "Overview, Incidents, Alerts, Silences, Agents, Receivers, Rules, Cluster",
  ],
  ["J K or arrows", "Next, previous"],
  ["Enter, Esc", "Open, close"],
  ["A R S N", "Acknowledge, resolve, silence, note"],
  ["I", "Open the incident of an alert"],
  ["L C", "Copy link, copy as JSON"],
  [".", "Show new rows"],
  ["[ ] Z", "Earlier, later, zoom out"],
  ["F", "Follow new alerts"],
  ["U", "Switch between UTC and local time"],
];

export function Shortcuts() {
  const close = () => {
    areShortcutsShown.value = false;
  };
  if (!areShortcutsShown.value) return null;
  return (
    <Dialog title="Keyboard shortcuts" onClose={close} onSubmit={close}>
      <dl class="shortcuts">
        {SHORTCUTS.map(([keys, action]) => (
          <div key={keys}>
            <dt>
              <kbd>{keys}</kbd>
            </dt>
            <dd>{action}</dd>
          </div>
        ))}
      </dl>
      <button type="submit">Close</button>
    </Dialog>
  );
}
