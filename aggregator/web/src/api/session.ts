/** The user, and what the role permits. */
import { signal } from "@preact/signals";
import { get, isSessionExpired, RequestError, request, revision } from "./client";
import type { Session } from "./types";

export type Permission =
  | "silence"
  | "acknowledge"
  | "search_activity"
  | "manage_notifications"
  | "manage_agents"
  | "manage_members"
  | "manage_rules"
  | "backup";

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
  const role = ["silence", "acknowledge", "search_activity", "manage_notifications"].includes(
    permission,
  )
    ? "analyst"
    : "admin";
  return `Requires the role ${role}. You have the role ${session.value?.role ?? "viewer"}.`;
}
