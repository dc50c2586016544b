/**
 * The subject of a decision: an immutable snapshot of the incidents that were on screen.
 *
 * The cluster compares the snapshot's revisions with the current ones, so a decision never covers a
 * finding that the user hasn't seen.
 */
import { change } from "../../api/client";
import type { DecisionResult, Incident, IncidentGroup, NewDecision } from "../../api/types";
import { plural } from "../../format";

export type IncidentSnapshot = Pick<Incident, "id" | "revision" | "last_seen">;

export interface Subject {
  name: string;
  incidents: IncidentSnapshot[];
  /** Set if the subject is an incident group. A large group lists only some of its incidents. */
  group?: Pick<IncidentGroup, "key" | "total">;
}

export function subjectFromIncidents(incidents: Incident[]): Subject {
  const [first] = incidents;
  const name = first && incidents.length === 1 ? first.name : plural(incidents.length, "incident");
  return { name, incidents };
}

export function subjectFromGroup(group: IncidentGroup): Subject {
  return {
    name: group.name,
    incidents: group.incidents,
    group,
  };
}

export const DECISIONS_PATH = "/v1/incidents/decisions";

/** A decision without its target incidents. */
export type Decision = Pick<NewDecision, "action"> & Partial<Omit<NewDecision, "incidents">>;

export function decisionRequest({ incidents }: Subject, decision: Decision) {
  return { ...decision, incidents: incidents.map(({ id, revision }) => ({ id, revision })) };
}

/** Sends a decision. On failure, displays the error and returns `null`. */
export function decide(subject: Subject, decision: Decision): Promise<DecisionResult | null> {
  const verb = decision.action === "comment" ? "add the note to" : decision.action;
  const object = subject.incidents.length === 1 ? "the incident" : "the incidents";
  return change(`${verb} ${object}`, "POST", DECISIONS_PATH, decisionRequest(subject, decision));
}
