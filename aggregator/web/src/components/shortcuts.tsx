/** The keyboard shortcut help dialog, opened with `?`. */
import { signal } from "@preact/signals";
import { Dialog } from "./dialog";

export const isHelpOpen = signal(false);

const SHORTCUTS: [string, string][] = [
  ["/", "Focus the search bar"],
  ["Ctrl K", "Go to a page, host or rule"],
  [
    "G, then O I A H S R U C",
    "Overview, Incidents, Alerts, Hosts, Silences, Receivers, Rules, Cluster",
  ],
  ["J K or arrows", "Next, previous"],
  ["Enter, Esc", "Open, close"],
  ["A R S N", "Acknowledge, resolve, silence, note"],
  ["I", "Open the alert's incident"],
  ["L C", "Copy link, copy as JSON"],
  [".", "Show new rows"],
  ["[ ] Z", "Earlier, later, zoom out"],
  ["F", "Follow new alerts"],
  ["U", "Switch between UTC and local time"],
];

export function Shortcuts() {
  const close = () => {
    isHelpOpen.value = false;
  };
  if (!isHelpOpen.value) return null;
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
