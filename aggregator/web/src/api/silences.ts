/** Silences that last until they're removed. */

/** Alertmanager clients require an end time, so these silences end in the year 9999. */
export const NO_END = "9999-01-01T00:00:00.000Z";

/** Takes a silence's end time in milliseconds since 1970. */
export const isEndless = (end: number) => end >= Date.parse(NO_END);
