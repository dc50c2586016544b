/** Helpers for silences that never expire. */

/** Alertmanager clients require an end time, so these silences end in the year 9999. */
export const NO_END = "9999-01-01T00:00:00.000Z";

/** Returns whether a silence never expires. `end` is a Unix timestamp in milliseconds. */
export const isIndefinite = (end: number) => end >= Date.parse(NO_END);
