/** The interval at which each section of the overview loads its data again. */
export const REFRESH_MS = 15_000;
