/** The polling interval for all Overview sections. */
export const REFRESH_MS = 15_000;
