/** The user, and what the role permits. */
import { signal } from "@preact/signals";
import { get, isSessionExpired, RequestError, request, revision } from "./client";
import type { Session } from "./types";

/** Each permission with the lowest role that has it. */
const ROLES = {
  silence: "analyst",
  acknowledge: "analyst",
  search_activity: "analyst",
  manage_notifications: "analyst",
  respond: "responder",
  manage_agents: "admin",
  manage_members: "admin",
  manage_rules: "admin",
  backup: "admin",
};

export type Permission = keyof typeof ROLES;

/** `undefined` until the aggregator has responded, `null` if nobody is logged in. */
export const session = signal<Session | null | undefined>(undefined);

export async function loadSession(): Promise<void> {
  try {
    session.value = await get<Session>("/v1/session");
    if (isSessionExpired.value) revision.value++;
    isSessionExpired.value = false;
  } catch (error) {
    if (error instanceof RequestError && error.status !== 0) session.value = null;
  }
}

export async function logOut({ everywhere }: { everywhere: boolean }): Promise<void> {
  await request("DELETE", `/v1/session${everywhere ? "?everywhere=true" : ""}`);
  session.value = null;
}

export function may(permission: Permission): boolean {
  return session.value?.permissions.includes(permission) ?? false;
}

/** Returns the tooltip for an action that the user may not perform, or `undefined` if allowed. */
export function missingPermission(permission: Permission): string | undefined {
  if (may(permission)) return undefined;
  const role = ROLES[permission];
  return `Requires the role ${role}. You have the role ${session.value?.role ?? "viewer"}.`;
}
