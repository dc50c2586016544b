/** Short names for the REST API types that are generated from the aggregator's OpenAPI document. */
import type { components } from "./schema";

type Schemas = components["schemas"];

export type ActivityMatch = Schemas["ActivityMatch"];
export type ActivitySearch = Schemas["ActivitySearch"];
export type Advice = Schemas["Advice"];
export type Agent = Schemas["Agent"];
export type Agents = Schemas["Agents"];
export type Alert = Schemas["Alert"];
export type AlertNotification = Schemas["AlertNotification"];
export type AlertNotifications = Schemas["AlertNotifications"];
export type Alerts = Schemas["Alerts"];
export type Assessment = Schemas["Assessment"];
export type AuditLog = Schemas["AuditLog"];
export type Classification = Schemas["Classification"];
export type ClusterChange = Schemas["ClusterChange"];
export type Command = Schemas["Command"];
export type Container = Schemas["Container"];
export type ConditionCheck = Schemas["ConditionCheck"];
export type ConditionError = Schemas["ConditionError"];
export type ConfigVersions = Schemas["ConfigVersions"];
export type Counters = Schemas["Counters"];
export type DeadLetter = Schemas["DeadLetter"];
export type DeadLetters = Schemas["DeadLetters"];
export type DecisionResult = Schemas["DecisionResult"];
export type Effect = Schemas["Effect"];
export type ErrorResponse = Schemas["ErrorResponse"];
export type Facet = Schemas["Facet"];
export type Facets = Schemas["Facets"];
export type Field = Schemas["Field"];
export type Fields = Schemas["Fields"];
export type Finding = Schemas["Finding"];
export type Findings = Schemas["Findings"];
export type HealthReport = Schemas["HealthReport"];
export type FlaggedEntry = Schemas["FlaggedEntry"];
export type Histogram = Schemas["Histogram"];
export type Incident = Schemas["Incident"];
export type IncidentDetails = Schemas["IncidentDetails"];
export type IncidentGroup = Schemas["IncidentGroup"];
export type IncidentMatches = Schemas["IncidentMatches"];
export type Incidents = Schemas["Incidents"];
export type Indicator = Schemas["Indicator"];
export type JournalExcerpt = Schemas["JournalExcerpt"];
export type KillResult = Schemas["KillResult"];
export type LogEntry = Schemas["LogEntry"];
export type LoginOptions = Schemas["LoginOptions"];
export type MatchedRoute = Schemas["MatchedRoute"];
export type NewDecision = Schemas["NewDecision"];
export type MemberHealth = Schemas["MemberHealth"];
export type Notifications = Schemas["Notifications"];
export type PasswordLink = Schemas["PasswordLink"];
export type Preview = Schemas["Preview"];
export type Process = Schemas["Process"];
export type ProcessTree = Schemas["ProcessTree"];
export type Queue = Schemas["Queue"];
export type QueueIncident = Schemas["QueueIncident"];
export type Receiver = Schemas["Receiver"];
export type ReceiverTest = Schemas["ReceiverTest"];
export type Receivers = Schemas["Receivers"];
export type RelatedIncident = Schemas["RelatedIncident"];
export type RouteTest = Schemas["RouteTest"];
export type Routes = Schemas["Routes"];
export type Rule = Schemas["Rule"];
export type RuleBundle = Schemas["RuleBundle"];
export type RuleBundleDiff = Schemas["RuleBundleDiff"];
export type RuleBundles = Schemas["RuleBundles"];
export type RuleDefinition = Schemas["RuleDefinition"];
export type RuleDetails = Schemas["RuleDetails"];
export type Rules = Schemas["Rules"];
export type HostResponse = Schemas["HostResponse"];
export type NamedTarget = Schemas["NamedTarget"];
export type TargetProcess = Schemas["TargetProcess"];
export type ResponseAction = Schemas["ResponseAction"];
export type ResponseResult = Schemas["ResponseResult"];
export type ResponseTarget = Schemas["ResponseTarget"];
export type RunningProcess = Schemas["RunningProcess"];
export type Session = Schemas["Session"];
export type SilenceProposal = Schemas["SilenceProposal"];
export type Status = Schemas["Status"];
export type Step = Schemas["Step"];
export type TimelineEntry = Schemas["TimelineEntry"];
export type Token = Schemas["Token"];
export type TokenAdded = Schemas["TokenAdded"];
export type Tokens = Schemas["Tokens"];
export type User = Schemas["User"];
export type Users = Schemas["Users"];

/** Defined by hand, because the OpenAPI document doesn't cover the Alertmanager-compatible API. */
export interface Silence {
  id: string;
  status: { state: "pending" | "active" | "expired" };
  matchers: { text: string }[];
  /** A plain-English summary of the matchers. */
  description: string;
  startsAt: string;
  endsAt: string;
  createdBy: string;
  comment: string;
  /** Number of silenced alerts. */
  alerts: number;
  /** Both fields are durations, such as `1day` and `2h`. */
  recurrence?: { every: string; duration: string };
}
export type WatchCandidate = Schemas["WatchCandidate"];
export type WatchCandidates = Schemas["WatchCandidates"];
export type Watches = Schemas["Watches"];
