import type { AgentState } from "./state";

const SHAPES: Record<AgentState, string> = {
  offline: "M0 0h10v10H0z",
  rejected: "M0 0h10v10H0zM4 2h2v6H4z",
  failed: "M0 0h10v10H0zM2 4h6v2H2z",
  degraded: "M.5.5h9v9h-9zM1 9L9 1v8z",
  dropping: "M.5.5h9v9h-9zM5 1h4v8H5z",
  "missing-hook": "M.5.5h9v9h-9zM3.5 3.5h3v3h-3z",
  different: "M.5.5h9v9h-9zM1 5h8v4H1z",
  outdated: "M.5.5h9v9h-9zM1 9L9 1",
  pending: "M0 5H2M4 5H6M8 5H10",
  stopped: "M0 5H10",
  healthy: "M.5.5h9v9h-9z",
};

/** An agent state icon. Each state has its own shape, so the icons don't rely on color. */
export function StateIcon({ state }: { state: AgentState }) {
  return (
    <svg class={`state-icon ${state}`} viewBox="0 0 10 10" aria-hidden="true">
      <path d={SHAPES[state]} />
    </svg>
  );
}
