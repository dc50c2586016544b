/** The current user's session and permissions. */
import { signal } from "@preact/signals";
import { get, isSessionExpired, RequestError, refreshCount, request } from "./client";
import type { Session } from "./types";

/** The minimum role for each permission. */
const REQUIRED_ROLES = {
  silence: "analyst",
  acknowledge: "analyst",
  search_activity: "analyst",
  manage_notifications: "analyst",
  respond: "responder",
  manage_agents: "admin",
  create_join_tokens: "admin",
  manage_members: "admin",
  manage_rules: "admin",
  backup: "admin",
};

export type Permission = keyof typeof REQUIRED_ROLES;

/** The current session: `undefined` until the aggregator responds, and `null` when logged out. */
export const session = signal<Session | null | undefined>(undefined);

export async function loadSession(): Promise<void> {
  try {
    session.value = await get<Session>("/v1/session");
    if (isSessionExpired.value) refreshCount.value++;
    isSessionExpired.value = false;
  } catch (error) {
    if (error instanceof RequestError && error.status !== 0) session.value = null;
  }
}

export async function logOut({ everywhere }: { everywhere: boolean }): Promise<void> {
  await request("DELETE", `/v1/session${everywhere ? "?everywhere=true" : ""}`);
  session.value = null;
}

export function can(permission: Permission): boolean {
  return session.value?.permissions.includes(permission) ?? false;
}

/** Returns a tooltip that explains the missing permission, or `undefined` if the user has it. */
export function missingPermission(permission: Permission): string | undefined {
  if (can(permission)) return undefined;
  const role = REQUIRED_ROLES[permission];
  return `Requires the ${role} role. Your role is ${session.value?.role ?? "viewer"}.`;
}
