/**
 * The subject of a decision: incidents as the user has seen them.
 *
 * A subject is a copy of what was on the screen when the user acted, and no refresh changes it. The
 * cluster compares its revisions with the current ones, so a decision never covers a finding that
 * its author has not seen.
 */
import { change } from "../../api/client";
import type { DecisionResult, Incident, IncidentGroup, NewDecision } from "../../api/types";
import { plural } from "../../format";

export type SeenIncident = Pick<Incident, "id" | "revision" | "last_seen">;

export interface Subject {
  name: string;
  incidents: SeenIncident[];
  /** The incident group, if the subject is one. A large group lists only some of its incidents. */
  group?: Pick<IncidentGroup, "key" | "total">;
}

export function subjectOfIncidents(incidents: Incident[]): Subject {
  const [first] = incidents;
  const name = first && incidents.length === 1 ? first.name : plural(incidents.length, "incident");
  return { name, incidents };
}

export function subjectOfGroup(group: IncidentGroup): Subject {
  return {
    name: group.name,
    incidents: group.incidents,
    group,
  };
}

export const DECISIONS_PATH = "/v1/incidents/decisions";

/** A decision without the incidents to which it applies. */
export type Decision = Pick<NewDecision, "action"> & Partial<Omit<NewDecision, "incidents">>;

/** Returns the body of the request for a decision. */
export function requestFor({ incidents }: Subject, decision: Decision) {
  return { ...decision, incidents: incidents.map(({ id, revision }) => ({ id, revision })) };
}

/** Sends a decision. Returns `null` if it failed; the page then shows the reason. */
export function decide(subject: Subject, decision: Decision): Promise<DecisionResult | null> {
  const verb = decision.action === "comment" ? "add the note to" : decision.action;
  const object = subject.incidents.length === 1 ? "the incident" : "the incidents";
  return change(`${verb} ${object}`, "POST", DECISIONS_PATH, requestFor(subject, decision));
}
