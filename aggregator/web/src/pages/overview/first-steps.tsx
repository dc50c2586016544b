/** The steps that set up a new cluster. They replace the empty queue until the first incident. */
import { useData } from "../../api/data";
import type { Agents, Incidents, Receivers } from "../../api/types";
import { REFRESH_MS } from "./refresh";

/** `tiercelctl receiver add` sends an alert of its own, which doesn't test a host. */
const RECEIVER_TEST_RULE = "Test alert for receiver";
const TEST_INCIDENTS_MAX = 5;

export interface Step {
  title: string;
  instruction: string;
  command: string;
  isDone: boolean;
}

/** Returns the steps, or `null` if there has been an incident or the user isn't allowed to find out. */
export function useFirstSteps(): Step[] | null {
  const agents = useData<Agents>("/v1/agents?limit=1", REFRESH_MS).value;
  const receivers = useData<Receivers>("/v1/receivers", REFRESH_MS).value;
  const incidents = useData<Incidents>(
    `/v1/incidents?limit=${TEST_INCIDENTS_MAX}`,
    REFRESH_MS,
  ).value;
  if (!agents || !receivers || !incidents) return null;
  if (incidents.incidents.some(({ rules }) => !rules[0]?.name.startsWith(RECEIVER_TEST_RULE)))
    return null;

  return [
    {
      title: "Add a host",
      instruction: "This prints the command to run on the host:",
      command: "tiercelctl agents token create",
      isDone: agents.total > 0,
    },
    {
      title: "Add a receiver",
      instruction: "To be notified in Slack, run this and paste a webhook URL:",
      command: "tiercelctl receiver add chat slack --secret url",
      isDone: receivers.receivers.length > 0,
    },
    {
      title: "Trigger a test alert",
      instruction: "Run this as root on the host, and an incident will appear here:",
      command: "cat /etc/shadow >/dev/null",
      isDone: false,
    },
  ];
}

export function FirstSteps({ steps }: { steps: Step[] }) {
  const next = steps.find(({ isDone }) => !isDone);
  return (
    <ol class="first-steps" aria-label="First steps">
      {steps.map((step) => (
        <li key={step.title} aria-current={step === next && "step"}>
          {step.title} {step.isDone && <span class="good">done</span>}
          {step === next && (
            <p>
              {step.instruction} <code>{step.command}</code>
            </p>
          )}
        </li>
      ))}
    </ol>
  );
}
